//! Reads slowly while memory is exhausted, because HTTP/2 cannot take back credit that is in use.
//!
//! Not reading at all would also hold back the window updates and resets that free memory.

use causeway_runtime::memory::is_exhausted;
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// All connections share this rate, which is 250 kB/s.
const TIME_PER_BYTE: Duration = Duration::from_micros(4);
/// A smaller read has little but control frames.
const MIN_PACED_BYTES: u32 = 1024;
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// When the next paced read may happen.
static NEXT_READ: Mutex<Option<Instant>> = Mutex::new(None);

/// The socket of an HTTP/2 connection.
pub(super) struct PacedReads<S> {
    socket: S,
    /// The size of the last read, if it was large, and the timer while the next one waits.
    last_bytes: Option<u32>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S> PacedReads<S> {
    pub(super) fn new(socket: S) -> Self {
        Self { socket, last_bytes: None, timer: None }
    }

    fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.last_bytes.is_some_and(|bytes| is_exhausted() && !try_take_turn(bytes)) {
            let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(CHECK_INTERVAL)));
            ready!(timer.as_mut().poll(cx));
            self.timer = None;
        }
        self.last_bytes = None;
        self.timer = None;
        Poll::Ready(())
    }
}

fn try_take_turn(bytes: u32) -> bool {
    let now = Instant::now();
    let mut next = NEXT_READ.lock();
    let is_due = next.is_none_or(|next| next <= now);
    if is_due {
        *next = Some(now + TIME_PER_BYTE * bytes);
    }
    is_due
}

impl<S: AsyncRead + Unpin> AsyncRead for PacedReads<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_turn(cx));
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        let bytes = u32::try_from(buffer.filled().len() - before).unwrap_or(u32::MAX);
        self.last_bytes = (bytes >= MIN_PACED_BYTES).then_some(bytes);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PacedReads<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
