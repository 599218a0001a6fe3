//! Reads slowly while memory is exhausted, because HTTP/2 cannot take back credit that is in use.

use bytes::BytesMut;
use causeway_runtime::memory::{AdmissionClass, ReadPacer, ReserveSlot};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::timeout;

const READ_AHEAD_BYTES: usize = 4 << 10;
const READ_AHEAD_TIME: Duration = Duration::from_millis(20);

/// The socket of an HTTP/2 connection.
pub(super) struct PacedReads<S> {
    socket: S,
    pacer: ReadPacer,
    read_ahead: BytesMut,
}

impl<S> PacedReads<S> {
    pub(super) fn new(socket: S) -> Self {
        Self { socket, pacer: ReadPacer::default(), read_ahead: BytesMut::new() }
    }
}

impl<S: AsyncRead + Unpin> PacedReads<S> {
    /// Waits for a reserve slot. Clients that begin with much data have their own class.
    pub(super) async fn reserve_slot(&mut self) -> ReserveSlot {
        self.read_ahead.reserve(READ_AHEAD_BYTES);
        let read = async {
            // the handshake finds an error again
            while self.read_ahead.len() < READ_AHEAD_BYTES
                && matches!(self.socket.read_buf(&mut self.read_ahead).await, Ok(1..))
            {}
        };
        let is_upload = timeout(READ_AHEAD_TIME, read).await.is_ok();
        AdmissionClass::for_connection(is_upload).reserve().await
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PacedReads<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.read_ahead.is_empty() {
            let count = self.read_ahead.len().min(buffer.remaining());
            buffer.put_slice(&self.read_ahead.split_to(count));
            return Poll::Ready(Ok(()));
        }
        ready!(self.pacer.poll_turn(cx));
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        self.pacer.on_read(buffer.filled().len() - before);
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
