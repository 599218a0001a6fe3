//! The halves of a stream between sidecars. Their data may be `compressed`, and then `striped`.

mod compressed;
mod striped;

use crate::compression::CompressionCounters;
use crate::flow_control::FlowControl;
use crate::frames::FrameSource;
use bytes::Bytes;
use compressed::{CompressingWriter, DecompressingReader};
use quinn::{
    ClosedStream, ReadError, RecvStream, ResetError, SendStream, StoppedError, StreamId, VarInt,
    WriteError,
};
use quinn_proto::Written;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use striped::{StripedRecv, StripedSend};

/// The sending half. Its methods behave like those of quinn's `SendStream`.
#[derive(Debug)]
pub struct DataSendStream {
    striped: StripedSend,
    blocks: Option<Box<CompressingWriter>>,
}

/// The receiving half. Its methods behave like those of quinn's `RecvStream`.
#[derive(Debug)]
pub struct DataRecvStream {
    striped: StripedRecv,
    blocks: Option<Box<DecompressingReader>>,
}

impl FlowControl {
    /// Wraps both halves of a new stream, before anything is read or written.
    pub fn wrap(
        self: &Arc<Self>,
        (send, recv): (SendStream, RecvStream),
    ) -> (DataSendStream, DataRecvStream) {
        (
            DataSendStream { striped: StripedSend::new(send, self), blocks: None },
            DataRecvStream { striped: StripedRecv::new(recv, self), blocks: None },
        )
    }
}

impl DataSendStream {
    /// The ID of the stream.
    pub fn id(&self) -> StreamId {
        self.striped.main.id()
    }

    /// Compresses all further data. `prefix` is sent unchanged before it.
    pub fn compress(&mut self, prefix: Option<Bytes>, counters: CompressionCounters) {
        self.blocks = Some(Box::new(CompressingWriter::new(prefix, counters)));
    }

    /// Writes as much of `chunks` as flow control allows, and removes that from them. Cancel safe,
    /// but a compressed stream may have sent part of them, so the next write must start with them.
    pub async fn write_chunks(&mut self, chunks: &mut [Bytes]) -> Result<Written, WriteError> {
        poll_fn(|cx| match &mut self.blocks {
            Some(blocks) => blocks.poll_write(cx, &mut self.striped, chunks),
            None => self.striped.poll_write(cx, chunks),
        })
        .await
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

    /// Ends the stream after the data written so far.
    pub fn finish(&mut self) -> Result<(), ClosedStream> {
        if let Some(long) = &mut self.striped.long {
            long.finish();
        }
        self.striped.main.finish()
    }

    /// Ends the stream at once, and discards unsent data.
    pub fn reset(&mut self, code: VarInt) -> Result<(), ClosedStream> {
        if let Some(long) = &mut self.striped.long {
            long.reset(code);
        }
        self.striped.main.reset(code)
    }

    /// Resolves with the peer's code when it stops reading, or with `None` when it has received all
    /// of a finished stream. Only covers the data written before the call.
    pub fn stopped(
        &self,
    ) -> impl Future<Output = Result<Option<VarInt>, StoppedError>> + Send + use<> {
        let main = self.striped.main.stopped();
        let stripes = self.striped.long.as_ref().and_then(|long| long.stopped());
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
    /// Decompresses all further data.
    pub fn decompress(&mut self) {
        self.blocks = Some(Box::default());
    }

    /// Reads the next chunks, and returns their number; `None` at the end. Cancel safe.
    pub async fn read_chunks(&mut self, chunks: &mut [Bytes]) -> Result<Option<usize>, ReadError> {
        poll_fn(|cx| match &mut self.blocks {
            Some(blocks) => blocks.poll_chunks(cx, &mut self.striped, chunks),
            None => self.striped.poll_chunks(cx, chunks),
        })
        .await
    }

    /// Reads the next chunk of at most `most` bytes; `None` at the end. Cancel safe.
    pub async fn read_chunk(&mut self, most: usize) -> Result<Option<Bytes>, ReadError> {
        if let Some(blocks) = &mut self.blocks {
            return poll_fn(|cx| blocks.poll_chunk(cx, &mut self.striped, most)).await;
        }
        let mut chunk = None;
        let mut read = |stream: &mut RecvStream, cx: &mut Context<'_>| {
            chunk = ready!(pin!(stream.read_chunk(most, true)).poll(cx))?.map(|chunk| chunk.bytes);
            Poll::Ready(Ok(chunk.as_ref().map(Bytes::len)))
        };
        let bytes = poll_fn(|cx| self.striped.poll_with(cx, &mut read)).await?;
        Ok(bytes.and(chunk))
    }

    /// Copies data into `buffer`, which must not be empty. Returns the number of bytes; 0 at the
    /// end.
    pub fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<Result<usize, ReadError>> {
        if let Some(blocks) = &mut self.blocks {
            return blocks.poll_read(cx, &mut self.striped, buffer);
        }
        let mut read = |stream: &mut RecvStream, cx: &mut Context<'_>| {
            stream.poll_read(cx, buffer).map_ok(|count| (count > 0).then_some(count))
        };
        self.striped.poll_with(cx, &mut read).map_ok(Option::unwrap_or_default)
    }

    /// Discards unread data and asks the peer to stop sending.
    pub fn stop(&mut self, code: VarInt) -> Result<(), ClosedStream> {
        let had_stripes = self.striped.long.as_mut().is_some_and(|long| long.stop(code));
        self.striped
            .main
            .stop(code)
            .or_else(|closed| if had_stripes { Ok(()) } else { Err(closed) })
    }

    /// Resolves with the peer's code when it resets the stream. Cancel safe.
    pub async fn received_reset(&mut self) -> Result<Option<VarInt>, ResetError> {
        let reset = self.striped.main.received_reset().await;
        match (&reset, &mut self.blocks) {
            (Err(ResetError::ConnectionLost(_)), Some(blocks)) => {
                let is_whole = poll_fn(|cx| blocks.poll_rest(cx, &mut self.striped)).await;
                if is_whole { Ok(None) } else { reset }
            }
            _ => reset,
        }
    }
}
