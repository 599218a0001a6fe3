//! Sockets on virtual addresses: inherited from the previous process or newly bound, and offered to
//! the next process.

use super::application_ports::{ApplicationPorts, ListenAddr};
use causeway_capture::{CaptureSocketError, any_ip};
use causeway_model::Transport;
use causeway_runtime::{HandoverSet, HandoverSocket};
use parking_lot::Mutex;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::time::Instant;
use tokio_util::sync::CancellationToken;

/// Prefix of these sockets' names in a handover.
pub(crate) const VIP_SOCKET_PREFIX: &str = "vip ";

/// Unclaimed sockets of the previous process. Clones share state.
#[derive(Clone, Debug, Default)]
pub(crate) struct InheritedVipSockets {
    sockets: Arc<Mutex<Vec<(SocketAddr, HandoverSocket)>>>,
    all_received: CancellationToken,
}

impl InheritedVipSockets {
    /// `sockets` are those received at the start of the handover.
    pub(crate) fn new(sockets: Vec<(SocketAddr, HandoverSocket)>) -> Self {
        Self { sockets: Arc::new(Mutex::new(sockets)), all_received: CancellationToken::new() }
    }

    /// Adds the virtual address sockets among `late`, which the previous process opened during the
    /// handover. No more follow.
    pub(crate) fn complete(&self, late: Vec<(String, HandoverSocket)>) {
        let of_vips = late.into_iter().filter(|(name, _)| name.starts_with(VIP_SOCKET_PREFIX));
        self.sockets
            .lock()
            .extend(of_vips.filter_map(|(_, socket)| Some((socket.local_addr()?, socket))));
        self.all_received.cancel();
    }

    /// Resolves once all sockets have been received.
    pub(super) async fn completed(&self) {
        self.all_received.cancelled().await;
    }

    /// The addresses of the unclaimed sockets.
    pub(super) fn unclaimed(&self) -> Vec<SocketAddr> {
        self.sockets.lock().iter().map(|(addr, _)| *addr).collect()
    }

    /// Closes the unclaimed sockets.
    pub(super) fn close(&self) {
        self.sockets.lock().clear();
    }

    fn claim(&self, addr: SocketAddr, transport: Transport) -> Option<HandoverSocket> {
        let mut sockets = self.sockets.lock();
        let fits = |(bound, socket): &(SocketAddr, HandoverSocket)| {
            *bound == addr
                && matches!(socket, HandoverSocket::Udp(_)) == (transport == Transport::Udp)
        };
        let at = sockets.iter().position(fits)?;
        Some(sockets.swap_remove(at).1)
    }
}

/// Provides sockets on virtual addresses and registers them for handover.
#[derive(Debug, Default)]
pub(crate) struct VipSockets {
    inherited: InheritedVipSockets,
    handover_set: Option<HandoverSet>,
    application: ApplicationPorts,
}

/// A socket duplicate held for the next process. Dropping this closes it.
#[derive(Debug)]
pub(super) struct HandoverRegistration {
    handover_set: HandoverSet,
    name: String,
}

impl Drop for HandoverRegistration {
    fn drop(&mut self) {
        self.handover_set.remove(&self.name);
    }
}

impl VipSockets {
    /// All sockets are added to `handover_set`. Ports reserved for the `application` are never
    /// bound.
    pub(crate) fn new(
        inherited: InheritedVipSockets,
        handover_set: Option<HandoverSet>,
        application: ApplicationPorts,
    ) -> Self {
        Self { inherited, handover_set, application }
    }

    /// Calls `bind` unless the port is reserved.
    fn bind<T>(
        &self,
        listen_addr: ListenAddr,
        requested: bool,
        bind: impl FnOnce(SocketAddr) -> Result<T, CaptureSocketError>,
    ) -> io::Result<T> {
        self.application.check(listen_addr, requested, Instant::now())?;
        bind(listen_addr.0).map_err(|error| {
            if matches!(error, CaptureSocketError::InUse { .. }) {
                self.application.record_conflict(listen_addr, Instant::now());
            }
            io::Error::other(error)
        })
    }

    /// The sockets of the previous process.
    pub(super) fn inherited(&self) -> &InheritedVipSockets {
        &self.inherited
    }

    /// Descriptors per port: the listener, a reply socket for UDP, and the duplicate for handover.
    pub(super) fn descriptors(&self, transport: Transport) -> u32 {
        1 + u32::from(transport == Transport::Udp) + u32::from(self.handover_set.is_some())
    }

    /// A TCP listener on `addr`. `requested` is whether its name was queried since startup.
    pub(super) fn tcp(
        &self,
        addr: SocketAddr,
        requested: bool,
    ) -> io::Result<(TcpListener, Option<HandoverRegistration>)> {
        let listener = match self.inherited.claim(addr, Transport::Tcp) {
            Some(HandoverSocket::Tcp(listener)) => listener,
            _ => self.bind((addr, Transport::Tcp), requested, any_ip::bind_tcp)?,
        };
        let registration = self
            .register_for_handover(format!("{VIP_SOCKET_PREFIX}{addr}"), || {
                Ok(HandoverSocket::Tcp(listener.try_clone()?))
            })?;
        Ok((listener, registration))
    }

    /// Like [`tcp`](Self::tcp), for UDP.
    pub(super) fn udp(
        &self,
        addr: SocketAddr,
        requested: bool,
    ) -> io::Result<(UdpSocket, Option<HandoverRegistration>)> {
        let socket = match self.inherited.claim(addr, Transport::Udp) {
            Some(HandoverSocket::Udp(socket)) => socket,
            _ => self.bind((addr, Transport::Udp), requested, any_ip::bind_udp)?,
        };
        let registration = self
            .register_for_handover(format!("{VIP_SOCKET_PREFIX}{addr}/udp"), || {
                Ok(HandoverSocket::Udp(socket.try_clone()?))
            })?;
        Ok((socket, registration))
    }

    fn register_for_handover(
        &self,
        name: String,
        socket: impl FnOnce() -> io::Result<HandoverSocket>,
    ) -> io::Result<Option<HandoverRegistration>> {
        let Some(handover_set) = self.handover_set.clone() else { return Ok(None) };
        handover_set.add(name.clone(), socket()?).map_err(io::Error::other)?;
        Ok(Some(HandoverRegistration { handover_set, name }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_runtime::files::lock_dir;
    use std::net::TcpStream;

    #[test]
    fn inherited_sockets_are_used_first_and_handed_over() {
        let dir = tempfile::tempdir().unwrap();
        let handover_set = HandoverSet::new(Arc::new(lock_dir(dir.path()).unwrap()));
        let of_before = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = of_before.local_addr().unwrap();
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        let unused = other.local_addr().unwrap();
        // Simulates the old process still holding the socket.
        let still = of_before.try_clone().unwrap();
        let inherited = InheritedVipSockets::new(vec![(addr, HandoverSocket::Tcp(of_before))]);
        let sockets = VipSockets::new(
            inherited.clone(),
            Some(handover_set.clone()),
            ApplicationPorts::default(),
        );
        // This socket arrives at the end of the handover, together with a non-VIP socket.
        let dns = HandoverSocket::Tcp(TcpListener::bind("127.0.0.1:0").unwrap());
        inherited.complete(vec![
            (format!("{VIP_SOCKET_PREFIX}{unused}"), HandoverSocket::Tcp(other)),
            ("dns".to_owned(), dns),
        ]);
        let (listener, registration) = sockets.tcp(addr, true).unwrap();
        assert_eq!(listener.local_addr().unwrap(), addr);
        assert_eq!(inherited.unclaimed(), [unused]);
        inherited.close();
        assert!(TcpStream::connect(unused).is_err());
        // The address is in use, so a second bind fails and the error names it.
        assert!(sockets.tcp(addr, true).unwrap_err().to_string().contains(&addr.to_string()));
        drop((still, listener));
        assert!(TcpStream::connect(addr).is_ok(), "the next process has it");
        drop(registration);
        assert!(TcpStream::connect(addr).is_err());
    }
}
