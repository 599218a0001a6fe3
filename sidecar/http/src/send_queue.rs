//! Queries the send queue of a TCP connection, which neither the standard library nor `socket2`
//! exposes.

#![allow(unsafe_code)]

use std::os::fd::AsRawFd;
use tokio::net::TcpStream;

/// The number of bytes written to `tcp` but not acknowledged, or 0 if unknown. After the connection
/// has closed, these never arrived.
pub(crate) fn unacknowledged_bytes(tcp: &TcpStream) -> usize {
    query(tcp, libc::TIOCOUTQ)
}

/// The number of bytes written to `tcp` but not sent, or 0 if unknown. A FIN counts as one.
pub fn unsent_bytes(tcp: &TcpStream) -> usize {
    query(tcp, libc::SIOCOUTQNSD as libc::Ioctl)
}

fn query(tcp: &TcpStream, request: libc::Ioctl) -> usize {
    let mut count: libc::c_int = 0;
    // SAFETY: the descriptor is open while `tcp` lives, and both requests write one c_int to the
    // pointer, which points to a c_int.
    let result = unsafe { libc::ioctl(tcp.as_raw_fd(), request, &raw mut count) };
    if result == 0 { usize::try_from(count).unwrap_or_default() } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn bytes_sent_after_a_close_stay_unacknowledged() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (other, _) = listener.accept().await.unwrap();
        tcp.write_all(b"one").await.unwrap();
        let began = Instant::now();
        while unacknowledged_bytes(&tcp) > 0 {
            assert!(began.elapsed() < Duration::from_secs(10));
            tokio::task::yield_now().await;
        }
        assert_eq!(other.try_read(&mut [0; 3]).unwrap_or(3), 3);
        drop(other);
        tcp.write_all(b"two").await.unwrap();
        assert_eq!(unacknowledged_bytes(&tcp), 3);
    }
}
