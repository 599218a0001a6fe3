//! Passes a stream's data to and from quinn, and continues on [stripes](crate::flow_control) once
//! it is long.

use crate::flow_control::{FlowControl, STRIPING_THRESHOLD, StripeReader, StripeWriter};
use bytes::Bytes;
use quinn::{ReadError, RecvStream, SendStream, WriteError};
use quinn_proto::Written;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// One half of a stream, with the state `L` that it has once it is long.
#[derive(Debug)]
pub(super) struct StripedHalf<S, L> {
    pub(super) long: Option<Box<L>>,
    pub(super) main: S,
    offset: u64,
    flow_control: Arc<FlowControl>,
}

pub(super) type StripedSend = StripedHalf<SendStream, StripeWriter>;
pub(super) type StripedRecv = StripedHalf<RecvStream, StripeReader>;

impl<S, L> StripedHalf<S, L> {
    pub(super) fn new(main: S, flow_control: &Arc<FlowControl>) -> Self {
        Self { long: None, main, offset: 0, flow_control: Arc::clone(flow_control) }
    }
}

impl StripedSend {
    /// Writes as much of `chunks` as flow control allows, and removes that from them.
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Result<Written, WriteError>> {
        let written = match &mut self.long {
            Some(long) => ready!(long.poll_write(cx, &mut self.main, self.offset, chunks))?,
            None => ready!(pin!(self.main.write_chunks(chunks)).poll(cx))?,
        };
        self.offset += written.bytes as u64;
        if written.chunks == chunks.len() {
            self.flow_control.on_whole_write(written.bytes);
        }
        if self.long.is_none() {
            self.flow_control.count_written(written.bytes);
            if self.offset >= STRIPING_THRESHOLD {
                self.long = Some(Box::new(StripeWriter::new(&self.flow_control, self.main.id())));
            }
        }
        Poll::Ready(Ok(written))
    }
}

impl StripedRecv {
    /// Reads the next chunks, and returns their number; `None` at the end.
    pub(super) fn poll_chunks(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Result<Option<usize>, ReadError>> {
        let mut count = 0;
        let mut read = |stream: &mut RecvStream, cx: &mut Context<'_>| {
            let read = ready!(pin!(stream.read_chunks(chunks)).poll(cx))?;
            count = read.unwrap_or(0);
            Poll::Ready(Ok(read.map(|count| chunks[..count].iter().map(Bytes::len).sum())))
        };
        self.poll_with(cx, &mut read).map_ok(|bytes| bytes.map(|_| count))
    }

    /// Calls `read` on the QUIC stream that has the next bytes. It returns their number.
    pub(super) fn poll_with(
        &mut self,
        cx: &mut Context<'_>,
        read: &mut impl FnMut(
            &mut RecvStream,
            &mut Context<'_>,
        ) -> Poll<Result<Option<usize>, ReadError>>,
    ) -> Poll<Result<Option<usize>, ReadError>> {
        let bytes = match &mut self.long {
            Some(long) => ready!(long.poll_read(cx, &mut self.main, self.offset, read))?,
            None => ready!(read(&mut self.main, cx))?,
        };
        self.offset += bytes.unwrap_or(0) as u64;
        if self.long.is_none() {
            self.flow_control.count_read(bytes.unwrap_or(0));
            if self.offset >= STRIPING_THRESHOLD {
                self.long = Some(Box::new(StripeReader::new(&self.flow_control, self.main.id())));
            }
        }
        Poll::Ready(Ok(bytes))
    }
}
