//! Reads slowly while memory is exhausted, because HTTP/2 cannot take back credit that is in use.

use causeway_runtime::memory::{AdmissionClass, MemoryReserveSlot, ReadPacer};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::sleep;

/// A client that sends this much in that time is uploading.
const UPLOAD_BYTES: usize = 4 << 10;
const CLASSIFICATION_DELAY: Duration = Duration::from_millis(20);

/// The socket of an HTTP/2 connection.
pub(super) struct PacedReads<S, U> {
    socket: S,
    /// Returns the bytes that wait in the kernel.
    unread_bytes: U,
    pacer: ReadPacer,
}

impl<S, U: Fn(&S) -> usize> PacedReads<S, U> {
    pub(super) fn new(socket: S, unread_bytes: U) -> Self {
        Self { socket, unread_bytes, pacer: ReadPacer::default() }
    }

    /// Waits for a reserve slot. Clients that begin with much data have their own class.
    pub(super) async fn reserve_slot(&mut self) -> MemoryReserveSlot {
        sleep(CLASSIFICATION_DELAY).await;
        let is_upload = (self.unread_bytes)(&self.socket) >= UPLOAD_BYTES;
        AdmissionClass::for_connection(is_upload).reserve().await
    }
}

impl<S: AsyncRead + Unpin, U: Fn(&S) -> usize + Unpin> AsyncRead for PacedReads<S, U> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { socket, unread_bytes, pacer } = &mut *self;
        ready!(pacer.poll_turn(cx, || unread_bytes(socket)));
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        self.pacer.on_read(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin, U: Unpin> AsyncWrite for PacedReads<S, U> {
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
