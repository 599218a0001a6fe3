//! The TCP side of a relay.

use super::{SMALL_MESSAGE_BYTES, slab};
use bytes::{Buf, Bytes};
use libc::MSG_MORE;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::SockRef;
use std::io::{self, ErrorKind, IoSlice};
use std::net::Shutdown;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::sleep;

/// Maximum chunks per `writev`.
pub(super) const MAX_IO_SLICES: usize = 64;

/// Maximum interval between checks for an empty send queue.
const MAX_FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Reads the next bytes; empty at EOF. Cancel safe, and holds no buffer while waiting.
pub(super) async fn read(tcp: &TcpStream) -> io::Result<Bytes> {
    read_up_to(tcp, usize::MAX).await
}

/// Like [`read`], limited to `most` bytes.
pub(crate) async fn read_up_to(tcp: &TcpStream, most: usize) -> io::Result<Bytes> {
    let read = loop {
        tcp.readable().await?;
        match slab::try_read(tcp, most) {
            Err(error) if should_retry(&error) => {}
            result => break result?,
        }
    };
    if (1..=SMALL_MESSAGE_BYTES).contains(&read.len()) {
        // if the application writes a message in parts, Nagle's algorithm holds the next part until
        // this ACK, which would be delayed by 40 ms
        let _ = tcp.set_quickack(true);
    }
    Ok(read)
}

/// What follows a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteHint {
    /// Unknown, so send immediately.
    SendNow,
    /// [`finish`] follows immediately and should share the last segment.
    FinFollows,
}

/// Writes all `chunks`, leaving them empty. The first write skips the readiness check: the socket
/// is usually writable, and a new one has no readiness event yet.
pub(super) async fn write_all(
    tcp: &TcpStream,
    chunks: &mut [Bytes],
    hint: WriteHint,
) -> io::Result<()> {
    let (mut rest, mut waited) = (chunks, false);
    loop {
        let done = rest.iter().take_while(|chunk| chunk.is_empty()).count();
        rest = &mut rest[done..];
        if rest.is_empty() {
            return Ok(());
        }
        let written = if waited {
            tcp.try_io(Interest::WRITABLE, || write(tcp, rest, hint))
        } else {
            write(tcp, rest, hint)
        };
        match written {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(count) => advance(rest, count),
            Err(error) if should_retry(&error) => {
                waited = true;
                tcp.writable().await?;
            }
            Err(error) => return Err(error),
        }
    }
}

fn write(tcp: &TcpStream, chunks: &[Bytes], hint: WriteHint) -> io::Result<usize> {
    let mut slices = [IoSlice::new(&[]); MAX_IO_SLICES];
    let mut count = 0;
    for (slice, chunk) in slices.iter_mut().zip(chunks) {
        *slice = IoSlice::new(chunk);
        count += 1;
    }
    let flags = if hint == WriteHint::FinFollows { MSG_MORE } else { 0 };
    SockRef::from(tcp).send_vectored_with_flags(&slices[..count], flags)
}

/// Removes the first `count` bytes from `chunks`.
fn advance(chunks: &mut [Bytes], mut count: usize) {
    for chunk in chunks {
        let part = count.min(chunk.len());
        if part == chunk.len() {
            *chunk = Bytes::new();
        } else {
            chunk.advance(part);
        }
        count -= part;
        if count == 0 {
            return;
        }
    }
}

fn should_retry(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

/// Resolves when the kernel has sent all written data, or the connection is gone.
pub(super) async fn wait_flushed(tcp: &TcpStream) {
    // with this setting the socket is writable only when nothing is unsent
    if SockRef::from(tcp).set_tcp_notsent_lowat(1).is_err() {
        return;
    }
    let mut pause = Duration::from_millis(1);
    while !is_writable(tcp) {
        sleep(pause).await;
        pause = (pause * 2).min(MAX_FLUSH_POLL_INTERVAL);
    }
}

/// Polls directly whether `tcp` is writable or failed. The runtime refreshes readiness only after a
/// write would block.
fn is_writable(tcp: &TcpStream) -> bool {
    let mut fds = [PollFd::new(tcp, PollFlags::OUT)];
    // after an error there is nothing to wait for
    poll(&mut fds, Some(&Timespec::default())).map_or(true, |ready| ready > 0)
}

/// Sends a FIN.
pub(super) fn finish(tcp: &TcpStream) {
    // an error means the connection is gone, which the reading half notices
    let _ = SockRef::from(tcp).shutdown(Shutdown::Write);
}

/// Makes the connection send a reset when dropped.
pub(crate) fn reset(tcp: &TcpStream) {
    // an error means the connection is already gone
    let _ = tcp.set_zero_linger();
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn what_an_application_writes_in_parts_is_not_held_back() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let far = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (near, _) = listener.accept().await.unwrap();
        let mut at_once = 0;
        for _ in 0..50 {
            // after an exchange systems wait for something that an acknowledgement can go with
            near.try_write(b"question").unwrap();
            assert_eq!(&read(&far).await.unwrap()[..], b"question");
            far.try_write(b"head").unwrap();
            far.try_write(b"body").unwrap();
            let mut answer = read(&near).await.unwrap().to_vec();
            let mut fds = [PollFd::new(&near, PollFlags::IN)];
            let hint = poll(&mut fds, Some(&Timespec::default())).unwrap() > 0;
            at_once += usize::from(hint || answer.len() == 8);
            while answer.len() < 8 {
                answer.extend(read(&near).await.unwrap());
            }
        }
        // a busy system may take a moment now and then
        assert!(at_once > 25, "{at_once}");
    }

    proptest! {
        #[test]
        fn advancing_takes_bytes_off_the_front(
            chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..20), 0..10),
            cut in 0.0f64..=1.0
        ) {
            let all = chunks.concat();
            #[
                expect(
                    clippy::cast_possible_truncation, clippy::cast_sign_loss,
                    reason = "a share of a short length"
                )
            ]
            let count = (all.len() as f64 * cut) as usize;
            let mut parts: Vec<Bytes> = chunks.into_iter().map(Bytes::from).collect();
            advance(&mut parts, count);
            prop_assert_eq!(parts.concat(), &all[count..]);
        }
    }
}
