//! The halves of a stream between sidecars. They pass data to quinn unchanged, and continue on
//! [stripes](crate::flow_control) once the stream's window limits a transfer.

use crate::flow_control::{FlowControl, STRIPING_THRESHOLD, StripeReader, StripeWriter};
use crate::frames::FrameSource;
use bytes::Bytes;
use quinn::{
    ClosedStream, ReadError, RecvStream, ResetError, SendStream, StoppedError, StreamId, VarInt,
    WriteError,
};
use quinn_proto::Written;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// The sending half. Its methods behave like those of quinn's `SendStream`.
#[derive(Debug)]
pub struct DataSendStream {
    long: Option<Box<StripeWriter>>,
    main: SendStream,
    offset: u64,
    flow_control: Arc<FlowControl>,
}

/// The receiving half. Its methods behave like those of quinn's `RecvStream`.
#[derive(Debug)]
pub struct DataRecvStream {
    long: Option<Box<StripeReader>>,
    main: RecvStream,
    offset: u64,
    flow_control: Arc<FlowControl>,
}

impl FlowControl {
    /// Wraps both halves of a new stream, before anything is read or written.
    pub fn wrap(
        self: &Arc<Self>,
        (send, recv): (SendStream, RecvStream),
    ) -> (DataSendStream, DataRecvStream) {
        (
            DataSendStream { long: None, main: send, offset: 0, flow_control: Arc::clone(self) },
            DataRecvStream { long: None, main: recv, offset: 0, flow_control: Arc::clone(self) },
        )
    }
}

impl DataSendStream {
    /// The ID of the stream.
    pub fn id(&self) -> StreamId {
        self.main.id()
    }

    /// Writes as much of `chunks` as flow control allows, and removes that from them. Cancel safe.
    pub async fn write_chunks(&mut self, chunks: &mut [Bytes]) -> Result<Written, WriteError> {
        poll_fn(|cx| self.poll_write(cx, chunks)).await
    }

    /// Writes all of `chunks`.
    pub async fn write_all_chunks(&mut self, mut chunks: &mut [Bytes]) -> Result<(), WriteError> {
        while !chunks.is_empty() {
            let written = self.write_chunks(chunks).await?;
            chunks = &mut chunks[written.chunks..];
        }
        Ok(())
    }

    /// Writes all of `chunk`.
    pub async fn write_chunk(&mut self, chunk: Bytes) -> Result<(), WriteError> {
        self.write_all_chunks(&mut [chunk]).await
    }

    fn poll_write(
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

    /// Ends the stream after the data written so far.
    pub fn finish(&mut self) -> Result<(), ClosedStream> {
        if let Some(long) = &mut self.long {
            long.finish();
        }
        self.main.finish()
    }

    /// Ends the stream at once, and discards unsent data.
    pub fn reset(&mut self, code: VarInt) -> Result<(), ClosedStream> {
        if let Some(long) = &mut self.long {
            long.reset(code);
        }
        self.main.reset(code)
    }

    /// Resolves with the peer's code when it stops reading, or with `None` when it has received all
    /// of a finished stream. Only covers the data written before the call.
    pub fn stopped(
        &self,
    ) -> impl Future<Output = Result<Option<VarInt>, StoppedError>> + Send + use<> {
        let (main, stripes) =
            (self.main.stopped(), self.long.as_ref().and_then(|long| long.stopped()));
        async move {
            match (main.await, stripes) {
                (Ok(None), Some(stripes)) => stripes.await,
                (outcome, _) => outcome,
            }
        }
    }
}

impl FrameSource for DataRecvStream {
    fn poll_bytes(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<Result<usize, ReadError>> {
        self.poll_read(cx, buffer)
    }
}

impl DataRecvStream {
    /// Reads the next chunks, and returns their number; `None` at the end. Cancel safe.
    pub async fn read_chunks(&mut self, chunks: &mut [Bytes]) -> Result<Option<usize>, ReadError> {
        let mut count = 0;
        let mut read = |stream: &mut RecvStream, cx: &mut Context<'_>| {
            let read = ready!(pin!(stream.read_chunks(chunks)).poll(cx))?;
            count = read.unwrap_or(0);
            Poll::Ready(Ok(read.map(|count| chunks[..count].iter().map(Bytes::len).sum())))
        };
        let bytes = poll_fn(|cx| self.poll_with(cx, &mut read)).await?;
        Ok(bytes.map(|_| count))
    }

    /// Reads the next chunk of at most `most` bytes; `None` at the end. Cancel safe.
    pub async fn read_chunk(&mut self, most: usize) -> Result<Option<Bytes>, ReadError> {
        let mut chunk = None;
        let mut read = |stream: &mut RecvStream, cx: &mut Context<'_>| {
            chunk = ready!(pin!(stream.read_chunk(most, true)).poll(cx))?.map(|chunk| chunk.bytes);
            Poll::Ready(Ok(chunk.as_ref().map(Bytes::len)))
        };
        let bytes = poll_fn(|cx| self.poll_with(cx, &mut read)).await?;
        Ok(bytes.and(chunk))
    }

    /// Copies data into `buffer`, which must not be empty. Returns the number of bytes; 0 at the
    /// end.
    pub fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<Result<usize, ReadError>> {
        let mut read = |stream: &mut RecvStream, cx: &mut Context<'_>| {
            stream.poll_read(cx, buffer).map_ok(|count| (count > 0).then_some(count))
        };
        self.poll_with(cx, &mut read).map_ok(Option::unwrap_or_default)
    }

    /// Calls `read` on the QUIC stream that has the next bytes. It returns their number.
    fn poll_with(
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

    /// Discards unread data and asks the peer to stop sending.
    pub fn stop(&mut self, code: VarInt) -> Result<(), ClosedStream> {
        let had_stripes = self.long.as_mut().is_some_and(|long| long.stop(code));
        self.main.stop(code).or_else(|closed| if had_stripes { Ok(()) } else { Err(closed) })
    }

    /// Resolves with the peer's code when it resets the stream. Cancel safe.
    pub async fn received_reset(&mut self) -> Result<Option<VarInt>, ResetError> {
        self.main.received_reset().await
    }
}
