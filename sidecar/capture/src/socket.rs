//! Opens and binds sockets on virtual addresses, and classifies the errors.

use crate::error::CaptureSocketError;
use socket2::{Domain, Protocol, Socket, Type};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

/// UDP receive buffer in bytes: 100 ms at 300 Mbit/s. The kernel caps it at `net.core.rmem_max`.
pub(crate) const RECEIVE_BUFFER: usize = 4 << 20;
/// A smaller buffer loses datagrams in bursts.
const MIN_RECEIVE_BUFFER: usize = 1 << 20;

/// Opens an unbound, non-blocking socket.
pub(crate) fn open(addr: SocketAddr, kind: Type) -> Result<Socket, CaptureSocketError> {
    let protocol = if kind == Type::STREAM { Protocol::TCP } else { Protocol::UDP };
    let failed = |what| CaptureSocketError::system(what, addr);
    let socket = Socket::new(Domain::for_address(addr), kind.nonblocking(), Some(protocol))
        .map_err(failed("open"))?;
    if addr.is_ipv6() {
        socket.set_only_v6(true).map_err(failed("set up"))?;
    }
    // A previous process may have connections still closing or, during a hot restart, still hold
    // its UDP socket.
    socket.set_reuse_address(true).map_err(failed("set up"))?;
    Ok(socket)
}

/// Binds the socket and classifies any error.
pub(crate) fn bind(socket: &Socket, addr: SocketAddr) -> Result<(), CaptureSocketError> {
    socket.bind(&addr.into()).map_err(|source| bind_error(addr, source))
}

/// Binds the socket to a virtual address.
pub(crate) fn bind_virtual(socket: &Socket, addr: SocketAddr) -> Result<(), CaptureSocketError> {
    // Unlike IPv4, a local IPv6 route does not make the address bindable, so use freebind.
    if addr.is_ipv6() && !addr.ip().is_loopback() {
        if !has_local_route(addr) {
            return Err(CaptureSocketError::NoRoute { addr });
        }
        socket.set_freebind_v6(true).map_err(CaptureSocketError::system("set up", addr))?;
    }
    bind(socket, addr)
}

/// Whether the route to `addr` has a loopback source, as the local route does. Sends nothing.
pub fn has_local_route(addr: SocketAddr) -> bool {
    let source = || {
        let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
        socket.connect(&SocketAddr::new(addr.ip(), 9).into())?;
        socket.local_addr()
    };
    source()
        .ok()
        .and_then(|source| source.as_socket())
        .is_some_and(|source| source.ip().is_loopback())
}

fn bind_error(addr: SocketAddr, source: io::Error) -> CaptureSocketError {
    match source.kind() {
        ErrorKind::AddrNotAvailable => CaptureSocketError::NoRoute { addr },
        ErrorKind::PermissionDenied => CaptureSocketError::PortDenied { addr },
        ErrorKind::AddrInUse => CaptureSocketError::InUse { addr },
        _ => CaptureSocketError::System { what: "bind", addr, source },
    }
}

/// Enlarges the receive buffer for bursts, as far as the system allows.
pub(crate) fn grow_receive_buffer(socket: &Socket, addr: SocketAddr) {
    let _ = socket.set_recv_buffer_size(RECEIVE_BUFFER);
    // The kernel reports twice the requested size, to cover its bookkeeping.
    let got = socket.recv_buffer_size().unwrap_or_default() / 2;
    if got < MIN_RECEIVE_BUFFER {
        tracing::warn!(
            %addr,
            bytes = got,
            wanted = MIN_RECEIVE_BUFFER,
            "the UDP receive buffer is small, so bursts may be lost: raise net.core.rmem_max"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_refusal_has_a_reason_code() {
        let addr: SocketAddr = "240.0.0.1:80".parse().unwrap();
        for (errno, reason) in [
            (libc::EADDRNOTAVAIL, "route_missing"),
            (libc::EACCES, "address_denied"),
            (libc::EADDRINUSE, "address_in_use"),
            (libc::EMFILE, "socket_error"),
        ] {
            assert_eq!(bind_error(addr, io::Error::from_raw_os_error(errno)).reason(), reason);
        }
    }
}
