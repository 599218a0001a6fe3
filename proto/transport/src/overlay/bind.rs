//! Creates the overlay's UDP socket.

use crate::udp::{self, PortUse};
use std::io;
use std::net::{SocketAddr, UdpSocket};

/// Binds a non-blocking socket to `addr`; `[::]` is dual-stack.
pub(super) fn socket(addr: SocketAddr) -> io::Result<UdpSocket> {
    let socket = udp::bind(addr, PortUse::Exclusive)?;
    // on an error the default size stays
    if let Err(error) = udp::enlarge_buffers(&socket) {
        tracing::debug!(%error, "cannot enlarge the socket buffers");
    }
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unspecified_ipv6_address_is_dual_stack() {
        let socket = socket("[::]:0".parse().unwrap()).unwrap();
        let port = socket.local_addr().unwrap().port();
        let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
        sender.send_to(b"x", ("127.0.0.1", port)).unwrap();
        socket.set_nonblocking(false).unwrap();
        socket.set_read_timeout(Some(std::time::Duration::from_secs(5))).unwrap();
        let (len, from) = socket.recv_from(&mut [0; 8]).unwrap();
        assert_eq!((len, from.ip().to_canonical()), (1, sender.local_addr().unwrap().ip()));
    }
}
