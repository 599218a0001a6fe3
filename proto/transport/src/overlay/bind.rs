//! Creates the overlay's UDP socket.

use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{SocketAddr, UdpSocket};

/// Requested socket buffer size. The usual default of 208 KiB drops bursts.
const REQUESTED_BUFFER_SIZE: usize = 4 << 20;

/// The socket buffer sizes that the kernel granted, in bytes. If they are below 4 MiB, raise
/// `net.core.rmem_max` and `net.core.wmem_max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BufferSizes {
    /// The receive buffer size.
    pub receive: usize,
    /// The send buffer size.
    pub send: usize,
}

/// Binds a non-blocking socket to `addr`; `[::]` is dual-stack.
pub(super) fn socket(addr: SocketAddr) -> io::Result<(UdpSocket, BufferSizes)> {
    let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
    if addr.is_ipv6() {
        socket.set_only_v6(!addr.ip().is_unspecified())?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&addr.into())?;
    // the kernel silently caps the size; on an error the default stays and is reported
    let refused = [
        socket.set_recv_buffer_size(REQUESTED_BUFFER_SIZE),
        socket.set_send_buffer_size(REQUESTED_BUFFER_SIZE),
    ];
    if let Some(error) = refused.into_iter().find_map(Result::err) {
        tracing::debug!(%error, "cannot enlarge the socket buffers");
    }
    // Linux reports twice the granted size to account for its bookkeeping (socket(7))
    let granted = |size: usize| if cfg!(target_os = "linux") { size / 2 } else { size };
    let buffers = BufferSizes {
        receive: granted(socket.recv_buffer_size()?),
        send: granted(socket.send_buffer_size()?),
    };
    Ok((socket.into(), buffers))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unspecified_ipv6_address_takes_ipv4_as_well() {
        let (socket, buffers) = socket("[::]:0".parse().unwrap()).unwrap();
        assert!(buffers.receive > 0 && buffers.send > 0);
        let port = socket.local_addr().unwrap().port();
        let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
        sender.send_to(b"x", ("127.0.0.1", port)).unwrap();
        socket.set_nonblocking(false).unwrap();
        socket.set_read_timeout(Some(std::time::Duration::from_secs(5))).unwrap();
        let (len, from) = socket.recv_from(&mut [0; 8]).unwrap();
        assert_eq!((len, from.ip().to_canonical()), (1, sender.local_addr().unwrap().ip()));
    }
}
