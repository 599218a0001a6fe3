//! UDP sockets toward applications: kernel buffer sizes and the shared read buffer.

use causeway_wire::datagram::{FLOW_PREFIX, MAX_PAYLOAD};
use socket2::{Domain, SockRef, Socket, Type};
use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::sync::Once;

/// The requested buffer size: over 100 ms of 5,000 payloads of 1,400 bytes per second, including
/// kernel overhead.
const REQUESTED_BUFFER_BYTES: usize = 2 << 20;
/// A smaller granted size causes a warning.
const MIN_BUFFER_BYTES: usize = 1 << 20;

/// Yield after this many datagrams.
pub(crate) const DATAGRAMS_PER_YIELD: usize = 64;

/// Binds a non-blocking socket on `addr` for applications to send to.
///
/// # Errors
/// The system error.
pub(crate) fn bind(addr: SocketAddr) -> io::Result<UdpSocket> {
    let socket = open(addr)?;
    if addr.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&addr.into())?;
    Ok(socket.into())
}

/// Opens a non-blocking socket from `from`, connected to the application at `addr`.
///
/// # Errors
/// The system error.
pub(crate) fn connect(addr: SocketAddr, from: Option<IpAddr>) -> io::Result<UdpSocket> {
    let socket = open(addr)?;
    if let Some(ip) = from {
        socket.bind(&SocketAddr::new(ip, 0).into())?;
    }
    socket.connect(&addr.into())?;
    Ok(socket.into())
}

fn open(addr: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(socket2::Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    enlarge_buffers(&socket);
    Ok(socket)
}

/// Requests buffers large enough for bursts that arrive while this thread is busy.
pub(super) fn enlarge_buffers(socket: &Socket) {
    static WARNED: Once = Once::new();
    // the system silently caps the size, which is checked below
    let _ = (
        socket.set_recv_buffer_size(REQUESTED_BUFFER_BYTES),
        socket.set_send_buffer_size(REQUESTED_BUFFER_BYTES),
    );
    // Linux reports twice what was granted, half of it for its own bookkeeping (socket(7))
    let granted = socket
        .recv_buffer_size()
        .map_or(0, |size| if cfg!(target_os = "linux") { size / 2 } else { size });
    if granted < MIN_BUFFER_BYTES {
        WARNED.call_once(|| {
            tracing::warn!(
                granted,
                "UDP socket buffers are limited to less than {MIN_BUFFER_BYTES} bytes, so bursts \
                 may be dropped: raise net.core.rmem_max and net.core.wmem_max"
            );
        });
    }
}

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; FLOW_PREFIX + MAX_PAYLOAD + 1]);
}

/// Runs `work` with the thread-local buffer, which fits a flow id and any payload.
pub(crate) fn with_scratch<T>(work: impl FnOnce(&mut [u8]) -> T) -> T {
    SCRATCH.with_borrow_mut(|scratch| work(scratch))
}

/// Sends a payload without checking the runtime's readiness, which is set only after a wait.
///
/// # Errors
/// The system error; [`ErrorKind::WouldBlock`] if the buffer is full.
pub(crate) fn send(socket: &impl AsFd, payload: &[u8], to: Option<SocketAddr>) -> io::Result<()> {
    let socket = SockRef::from(socket);
    loop {
        let sent = match to {
            Some(to) => socket.send_to(payload, &to.into()),
            None => socket.send(payload),
        };
        match sent {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            sent => return sent.map(|_| ()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_payload_passes_and_a_closed_port_is_noticed() {
        let application = bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let addr = application.local_addr().unwrap();
        let near = connect(addr, Some("127.0.0.6".parse().unwrap())).unwrap();
        send(&near, &[7; 65_507], None).unwrap();
        let (length, from) = with_scratch(|scratch| application.recv_from(scratch)).unwrap();
        assert_eq!((length, from), (65_507, near.local_addr().unwrap()));
        assert_eq!(from.ip().to_string(), "127.0.0.6");
        send(&application, b"answer", Some(from)).unwrap();
        assert_eq!(near.recv(&mut [0; 10]).unwrap(), 6);
        assert!(send(&near, &vec![0; 65_508], None).is_err());
        drop(application);
        send(&near, b"gone?", None).unwrap();
        assert_eq!(near.recv(&mut [0; 1]).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    }
}
