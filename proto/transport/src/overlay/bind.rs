//! Creates the overlay's UDP socket.

use crate::udp::{self, PortUse};
use std::io;
use std::net::{SocketAddr, UdpSocket};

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
    let socket = udp::bind(addr, PortUse::Exclusive)?;
    // on an error the default size stays and is reported
    if let Err(error) = udp::enlarge_buffers(&socket) {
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
    fn the_unspecified_ipv6_address_is_dual_stack() {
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
