//! Options for the TCP sockets between the sidecar and its application.

use socket2::Socket;
use std::io;
use std::net::SocketAddr;

/// The kernel would buffer megabytes for each slow reader, and count them against the memory limit.
const MAX_UNSENT: u32 = 32 << 10;

/// Configures a socket that connects to `addr`, or listens on it. Accepted connections inherit the
/// options.
///
/// # Errors
/// The system error.
pub(crate) fn set_tcp_options(socket: &Socket, addr: SocketAddr) -> io::Result<()> {
    if addr.ip().is_loopback() {
        // if the host's default is BBR, its pacing costs CPU time where nothing can be congested;
        // Reno is always allowed, except on some emulated kernels
        if let Err(error) = socket.set_tcp_congestion(b"reno") {
            tracing::debug!(%error, "keeping the default congestion control");
        }
    }
    if causeway_runtime::memory::limit().is_some()
        && let Err(error) = socket.set_tcp_notsent_lowat(MAX_UNSENT)
    {
        tracing::debug!(%error, "keeping the default send buffer");
    }
    // writes are already whole messages, so batching only adds delay
    socket.set_tcp_nodelay(true)
}

/// Sizes the buffers of the next connection of `socket`, for a peer on this host.
pub(crate) fn size_local_buffers(socket: &Socket) {
    let Some(bytes) = causeway_runtime::memory::local_socket_buffer() else { return };
    let unsent = MAX_UNSENT.min(u32::try_from(bytes / 4).unwrap_or(u32::MAX));
    // the kernel doubles the size
    let result = socket.set_recv_buffer_size(bytes / 2).and(socket.set_tcp_notsent_lowat(unsent));
    if let Err(error) = result {
        tracing::debug!(%error, "keeping the default socket buffers");
    }
}

/// Keeps the receive buffer of an accepted connection from growing, if memory is short.
pub(crate) fn size_remote_buffer(socket: &Socket) {
    if let Some(bytes) = causeway_runtime::memory::remote_socket_buffer()
        && let Err(error) = socket.set_recv_buffer_size(bytes / 2)
    {
        tracing::debug!(%error, "keeping the default socket buffers");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use socket2::{Domain, Type};

    #[test]
    fn only_loopback_replaces_the_congestion_control_of_the_host() {
        let new = || Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        let default = new().tcp_congestion().unwrap();
        for (addr, expected) in [("127.0.0.1:80", &b"reno\0"[..]), ("0.0.0.0:80", &default)] {
            let socket = new();
            set_tcp_options(&socket, addr.parse().unwrap()).unwrap();
            assert!(socket.tcp_congestion().unwrap().starts_with(expected), "{addr}");
        }
    }
}
