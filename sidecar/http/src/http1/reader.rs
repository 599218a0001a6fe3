//! Reading a connection: what came and was not taken yet.

use bytes::BytesMut;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::net::TcpStream;

/// How many bytes are read at once.
const READ_SIZE: usize = 16 << 10;

/// The reading half of a connection. It holds no memory while nothing comes.
#[derive(Debug)]
pub(super) struct Http1Reader {
    pub(super) tcp: Arc<TcpStream>,
    /// What was read and not taken.
    pub(super) buffer: BytesMut,
    /// Some of a message was read, and its rest is on its way.
    pub(super) mid_message: bool,
}

impl Http1Reader {
    pub(super) fn new(tcp: Arc<TcpStream>) -> Self {
        Self { tcp, buffer: BytesMut::new(), mid_message: false }
    }

    /// Reads more; returns how many bytes came, which is none at the end.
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

    /// Nothing is there yet.
    fn on_would_block(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
        if self.mid_message {
            // an application that writes a message in parts has its system hold the next one back until this is acknowledged, which would
            // take another 40 ms
            let _ = self.tcp.set_quickack(true);
        }
    }

    /// The same. Cancel safe.
    pub(super) async fn fill(&mut self) -> io::Result<usize> {
        poll_fn(|cx| self.poll_fill(cx)).await
    }
}
