//! Ports reserved for the application's wildcard listeners (`0.0.0.0`, `::`).
//!
//! The application cannot start while a virtual address holds such a port, so the port stays
//! reserved even while the application is down.

use crate::host_ports::{has_wildcard_listener, is_listening, is_observable};
use causeway_model::Transport;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How long a port stays reserved after a program was seen on it. Kubernetes restarts a crashed
/// container within 5 minutes.
const RESERVATION_TTL: Duration = Duration::from_secs(600);

/// The address and transport of a listener.
pub(crate) type ListenAddr = (SocketAddr, Transport);

/// The ports reserved for the application.
#[derive(Debug, Default)]
pub(crate) struct ApplicationPorts {
    /// The addresses at which it is served.
    served: Vec<ListenAddr>,
    /// Ports with a wildcard listener, and when that was last seen.
    seen: Mutex<FxHashMap<(u16, Transport), Instant>>,
}

impl ApplicationPorts {
    /// `served` lists the application's upstream addresses.
    pub(crate) fn new(served: Vec<ListenAddr>) -> Self {
        Self { served, seen: Mutex::default() }
    }

    /// Checks whether a virtual address may bind the port of `listen_addr`. A name that was not
    /// `requested` since startup also waits for the application to listen on its served address.
    ///
    /// # Errors
    /// The port is reserved for the application.
    pub(super) fn check(
        &self,
        listen_addr: ListenAddr,
        requested: bool,
        now: Instant,
    ) -> io::Result<()> {
        let (addr, transport) = listen_addr;
        let key = (listen_addr.0.port(), listen_addr.1);
        let waits = |(at, transport): &&ListenAddr| {
            (at.port(), *transport) == key && is_observable(*at) && !is_listening(*at, *transport)
        };
        if !requested && let Some((at, _)) = self.served.iter().find(waits) {
            return Err(reserved_error(
                key,
                &format!("it should listen on {at}, but does not yet"),
            ));
        }
        let mut seen = self.seen.lock();
        let Some(last) = seen.get_mut(&key) else { return Ok(()) };
        if has_wildcard_listener(addr, transport) {
            *last = now;
        } else if now.saturating_duration_since(*last) >= RESERVATION_TTL {
            seen.remove(&key);
            return Ok(());
        }
        Err(reserved_error(key, "a program was listening on that port on all addresses"))
    }

    /// Called when a port is in use. Reserves it if a wildcard listener holds it.
    pub(super) fn record_conflict(&self, (addr, transport): ListenAddr, now: Instant) {
        if has_wildcard_listener(addr, transport) {
            self.seen.lock().insert((addr.port(), transport), now);
        }
    }
}

fn reserved_error((port, transport): (u16, Transport), why: &str) -> io::Error {
    let name = if transport == Transport::Udp { "udp" } else { "tcp" };
    io::Error::other(format!(
        "port {port}/{name} is reserved for the application: {why}; bind the application to a \
         single address, or use capture mode redirect"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{SocketAddr, TcpListener};

    #[test]
    fn a_served_port_is_reserved_until_the_application_listens() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let ports = ApplicationPorts::new(vec![(addr, Transport::Tcp)]);
        let vip = SocketAddr::from(([240, 0, 0, 9], addr.port()));
        let now = Instant::now();
        assert!(
            ports.check((vip, Transport::Tcp), false, now).is_ok(),
            "it listens on one address"
        );
        drop(listener);
        let error = ports.check((vip, Transport::Tcp), false, now).unwrap_err().to_string();
        assert!(error.contains(&addr.to_string()) && error.contains("redirect"), "{error}");
        assert!(ports.check((vip, Transport::Udp), false, now).is_ok());
        // The application may need the service before it can listen.
        assert!(ports.check((vip, Transport::Tcp), true, now).is_ok());
    }

    #[test]
    fn a_wildcard_port_stays_reserved_during_a_restart() {
        let ports = ApplicationPorts::default();
        let now = Instant::now();
        let listen_addr = ("240.0.0.9:9001".parse().unwrap(), Transport::Tcp);
        ports.seen.lock().insert((9001, Transport::Tcp), now);
        assert!(
            ports
                .check(listen_addr, true, now + RESERVATION_TTL / 2)
                .unwrap_err()
                .to_string()
                .contains("9001/tcp")
        );
        assert!(ports.check(listen_addr, true, now + RESERVATION_TTL).is_ok());
        assert!(ports.check(listen_addr, true, now).is_ok(), "it is forgotten");
    }
}
