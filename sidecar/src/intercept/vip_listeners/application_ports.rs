//! Ports that the application may want of all addresses of this host (`0.0.0.0`, `::`). It could not start while a virtual address has one,
//! so they are left to it, whether or not it runs just now.

use super::ListenAddr;
use crate::host_ports::{has_wildcard_listener, is_listening, is_observable};
use rustc_hash::FxHashMap;
use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long a port is left to a program that was seen on it. Kubernetes starts one that crashes again after 5 minutes at the latest.
const RESERVATION_TTL: Duration = Duration::from_secs(600);

/// The ports of the application.
#[derive(Debug, Default)]
pub(crate) struct ApplicationPorts {
    /// Where it listens for what is delivered to it.
    served: Vec<ListenAddr>,
    /// Those on which a program was seen that listens on all addresses, and when that was last.
    seen: Mutex<FxHashMap<(u16, bool), Instant>>,
}

impl ApplicationPorts {
    /// Of an application that is reached at `served`.
    pub(crate) fn new(served: Vec<ListenAddr>) -> Self {
        Self { served, seen: Mutex::default() }
    }

    /// Whether a virtual address may have the port of `place` now. One that nobody has `asked` for since the start also waits until the
    /// application listens where it serves.
    ///
    /// # Errors
    /// It is left to the application.
    pub(super) fn check(&self, listen_addr: ListenAddr, requested: bool, now: Instant) -> io::Result<()> {
        let ((addr, udp), key) = (listen_addr, (listen_addr.0.port(), listen_addr.1));
        let waits = |(at, udp): &&ListenAddr| {
            (at.port(), *udp) == key && is_observable(*at) && !is_listening(*at, *udp)
        };
        if !requested && let Some((at, _)) = self.served.iter().find(waits) {
            return Err(reserved_error(key, &format!("it is to listen at {at}, and does not yet")));
        }
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(last) = seen.get_mut(&key) else { return Ok(()) };
        if has_wildcard_listener(addr.port(), udp, addr.is_ipv4()) {
            *last = now;
        } else if now.saturating_duration_since(*last) >= RESERVATION_TTL {
            seen.remove(&key);
            return Ok(());
        }
        Err(reserved_error(key, "a program listened on that port of all addresses"))
    }

    /// Somebody has the port of `place`: looks whether that is a program that listens on all addresses.
    pub(super) fn record_conflict(&self, (addr, udp): ListenAddr, now: Instant) {
        if has_wildcard_listener(addr.port(), udp, addr.is_ipv4()) {
            self.seen.lock().unwrap_or_else(PoisonError::into_inner).insert((addr.port(), udp), now);
        }
    }
}

fn reserved_error((port, udp): (u16, bool), why: &str) -> io::Error {
    let transport = if udp { "udp" } else { "tcp" };
    io::Error::other(format!(
        "port {port}/{transport} is left to the application: {why}; let it listen on one address only, or capture with redirect"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{SocketAddr, TcpListener};

    #[test]
    fn a_port_is_left_to_the_application_that_serves_on_it_until_it_listens() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let ports = ApplicationPorts::new(vec![(addr, false)]);
        let (vip, now) = (SocketAddr::from(([240, 0, 0, 9], addr.port())), Instant::now());
        assert!(ports.check((vip, false), false, now).is_ok(), "it listens on one address");
        drop(listener);
        let error = ports.check((vip, false), false, now).unwrap_err().to_string();
        assert!(error.contains(&addr.to_string()) && error.contains("redirect"), "{error}");
        assert!(ports.check((vip, true), false, now).is_ok());
        // it may need the service before it can listen
        assert!(ports.check((vip, false), true, now).is_ok());
    }

    #[test]
    fn a_port_on_which_a_program_was_seen_is_left_to_it_while_it_restarts() {
        let (ports, now) = (ApplicationPorts::default(), Instant::now());
        let listen_addr = ("240.0.0.9:9001".parse().unwrap(), false);
        ports.seen.lock().unwrap().insert((9001, false), now);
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
