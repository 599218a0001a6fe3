//! Buffered reading from a connection.

use bytes::BytesMut;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::net::TcpStream;

/// Bytes to reserve for each read.
const READ_SIZE: usize = 16 << 10;

/// The read half of a connection. It frees its buffer while idle.
#[derive(Debug)]
pub(super) struct Http1Reader {
    pub(super) tcp: Arc<TcpStream>,
    /// Data that was read but not consumed.
    pub(super) buffer: BytesMut,
    /// Whether a message is partly read.
    pub(super) mid_message: bool,
}

impl Http1Reader {
    pub(super) fn new(tcp: Arc<TcpStream>) -> Self {
        Self { tcp, buffer: BytesMut::new(), mid_message: false }
    }

    /// Reads more data. Returns the number of bytes, or 0 at the end.
    pub(super) fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.tcp.poll_read_ready(cx))?;
            self.buffer.reserve(READ_SIZE);
            match self.tcp.try_read_buf(&mut self.buffer) {
                Ok(count) => {
                    self.mid_message |= count > 0;
                    return Poll::Ready(Ok(count));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.on_would_block(),
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }

    /// Prepares to wait for more data.
    fn on_would_block(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
        if self.mid_message {
            // With Nagle's algorithm, the sender holds the next part of a message until this one is
            // acknowledged. A delayed ACK would add 40 ms.
            let _ = self.tcp.set_quickack(true);
        }
    }

    /// Async form of [`Self::poll_fill`]. Cancel safe.
    pub(super) async fn fill(&mut self) -> io::Result<usize> {
        poll_fn(|cx| self.poll_fill(cx)).await
    }
}
