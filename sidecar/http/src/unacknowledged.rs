//! How much of what was written on a connection the system at the other end has not acknowledged. The standard library and `socket2` cannot
//! ask for that.

#![allow(unsafe_code)]

use std::os::fd::AsRawFd;
use tokio::net::TcpStream;

/// Bytes that were written on `tcp` and not acknowledged. After the connection has ended, these are the ones that never arrived; 0 if that cannot
/// be told.
pub(crate) fn bytes(tcp: &TcpStream) -> usize {
    let mut count: libc::c_int = 0;
    // SAFETY: the descriptor is open as long as `tcp` lives, and TIOCOUTQ writes one c_int to the address that it gets, which is that of one.
    let result = unsafe { libc::ioctl(tcp.as_raw_fd(), libc::TIOCOUTQ, &raw mut count) };
    if result == 0 { usize::try_from(count).unwrap_or_default() } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn what_comes_after_the_end_is_never_acknowledged() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (other, _) = listener.accept().await.unwrap();
        tcp.write_all(b"one").await.unwrap();
        let began = Instant::now();
        while bytes(&tcp) > 0 {
            assert!(began.elapsed() < Duration::from_secs(10));
            tokio::task::yield_now().await;
        }
        assert_eq!(other.try_read(&mut [0; 3]).unwrap_or(3), 3);
        drop(other);
        tcp.write_all(b"two").await.unwrap();
        assert_eq!(bytes(&tcp), 3);
    }
}
