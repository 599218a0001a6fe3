//! Inspects the first bytes of a TCP connection without consuming them.
//!
//! [`peek`] does all the reading and waiting. The submodules have the parsers.

mod client_hello;
mod http_start;
mod stated_name;

pub(crate) use client_hello::{peek_server_name, tls_fingerprint};
pub(crate) use http_start::{DetectedProtocol, is_http2, sniff, sniff_without_limit};
pub(crate) use stated_name::peek_stated_name;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::ioctl_fionread;
use rustix::net::{RecvFlags, recv};
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

/// The longest first message.
pub(crate) const MAX_BYTES: usize = 16 << 10;
/// Time between peeks at a partial message.
const PEEK_INTERVAL: Duration = Duration::from_millis(2);

/// How to wait for the rest of a message that has begun.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Patience {
    /// Until no byte has arrived for this long. It polls, so the socket stays readable for the next
    /// reader, even if the wait is cancelled.
    Pause(Duration),
    /// Without a limit or a timer. Close the connection if the wait is cancelled.
    Unlimited,
}

/// Why the first bytes have given no result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PeekError {
    #[error("the connection was closed before the end of its first message")]
    Closed,
    #[error("the rest of its first message did not arrive")]
    Paused,
    #[error("its first message exceeds 16 KiB")]
    TooLong,
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<PeekError> for io::Error {
    fn from(error: PeekError) -> Self {
        match error {
            PeekError::Io(error) => error,
            PeekError::Closed => Self::new(ErrorKind::UnexpectedEof, error),
            PeekError::Paused => Self::new(ErrorKind::TimedOut, error),
            PeekError::TooLong => Self::new(ErrorKind::InvalidData, error),
        }
    }
}

/// Waits for a first byte, then passes all unread bytes to `parse` whenever more have arrived,
/// until it has a result. The next reader still sees the bytes, the end or the reset.
pub(crate) async fn peek<T>(
    tcp: &TcpStream,
    patience: Patience,
    mut parse: impl FnMut(&[u8]) -> Option<T>,
) -> Result<T, PeekError> {
    let mut seen = 0;
    let mut paused_since = None;
    loop {
        let is_closed = tcp.ready(Interest::READABLE).await?.is_read_closed();
        let peeked = tcp.try_io(Interest::READABLE, || {
            let mut buffer = [MaybeUninit::uninit(); MAX_BYTES];
            let bytes = unread_bytes(tcp, &mut buffer)?;
            if bytes.len() > seen {
                seen = bytes.len();
                paused_since = None;
                if let Some(result) = parse(bytes) {
                    return Ok(Some(Ok(result)));
                }
            }
            if is_closed || bytes.is_empty() {
                return Ok(Some(Err(PeekError::Closed)));
            }
            if seen == MAX_BYTES {
                return Ok(Some(Err(PeekError::TooLong)));
            }
            match patience {
                Patience::Pause(limit) => {
                    let since = paused_since.get_or_insert_with(Instant::now);
                    Ok((since.elapsed() >= limit).then_some(Err(PeekError::Paused)))
                }
                // clears the readiness until further bytes arrive
                Patience::Unlimited => Err(ErrorKind::WouldBlock.into()),
            }
        });
        match peeked {
            Ok(Some(result)) => return result,
            Ok(None) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
            Err(error) => return Err(error.into()),
        }
        sleep(PEEK_INTERVAL).await;
    }
}

/// The unread bytes; none at the end. The system reports a reset only once, so this does not call
/// `recv` without data.
fn unread_bytes<'a>(tcp: &TcpStream, buffer: &'a mut [MaybeUninit<u8>]) -> io::Result<&'a [u8]> {
    if ioctl_fionread(tcp)? == 0 {
        let mut sockets = [PollFd::new(tcp, PollFlags::IN)];
        if poll(&mut sockets, Some(&Timespec::default()))? == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        // unless data has arrived in between, the connection has ended
        if ioctl_fionread(tcp)? == 0 {
            let is_reset = sockets[0].revents().contains(PollFlags::ERR);
            return if is_reset { Err(ErrorKind::ConnectionReset.into()) } else { Ok(&[]) };
        }
    }
    let ((bytes, _), _) = recv(tcp, buffer, RecvFlags::PEEK)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    async fn connected() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (client, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn the_next_reader_gets_an_incomplete_message() {
        let (mut client, mut tcp) = connected().await;
        client.write_all(b"G").await.unwrap();
        let peeked = peek(&tcp, Patience::Pause(PEEK_INTERVAL), |_| None::<()>).await;
        assert!(matches!(peeked, Err(PeekError::Paused)));
        assert_eq!(timeout(Duration::from_secs(30), tcp.read_u8()).await.unwrap().unwrap(), b'G');
    }

    #[tokio::test]
    async fn the_next_reader_gets_a_reset() {
        let (client, mut tcp) = connected().await;
        client.set_zero_linger().unwrap();
        drop(client);
        assert!(sniff(&tcp).await.is_err());
        assert_eq!(tcp.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    }

    #[tokio::test]
    async fn a_message_is_bounded() {
        let (mut client, tcp) = connected().await;
        client.write_all(&[0; MAX_BYTES + 1]).await.unwrap();
        let peeked = peek(&tcp, Patience::Unlimited, |_| None::<()>).await;
        assert!(matches!(peeked, Err(PeekError::TooLong)));
    }
}
