//! The halves of a data stream: over QUIC between sidecars, or in memory within one.

mod compressed;
mod memory;
mod quic;
mod striped;

use crate::compression::CompressionCounters;
use crate::flow_control::FlowControl;
use crate::frames::FrameSource;
use bytes::Bytes;
use memory::{MemoryRecv, MemorySend};
use quic::{QuicRecv, QuicSend};
use quinn::{
    ClosedStream, ReadError, RecvStream, ResetError, SendStream, StoppedError, StreamId, VarInt,
    WriteError,
};
use quinn_proto::Written;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio_util::either::Either;

/// The sending half. Its methods behave like those of quinn's `SendStream`.
#[derive(Debug)]
pub struct DataSendStream(SendHalf);

#[derive(Debug)]
enum SendHalf {
    Quic(QuicSend),
    Memory(MemorySend),
}

/// The receiving half. Its methods behave like those of quinn's `RecvStream`.
#[derive(Debug)]
pub struct DataRecvStream(RecvHalf);

#[derive(Debug)]
enum RecvHalf {
    Quic(QuicRecv),
    Memory(MemoryRecv),
}

/// Creates both ends of a stream within this process. Its ID is derived from `index`. It is never
/// compressed.
pub fn memory_stream(index: u64) -> [(DataSendStream, DataRecvStream); 2] {
    let id = StreamId::new(quinn::Side::Client, quinn::Dir::Bi, index);
    let (client_send, server_recv) = memory::pipe(id);
    let (server_send, client_recv) = memory::pipe(id);
    [(client_send, client_recv), (server_send, server_recv)].map(|(send, recv)| {
        (DataSendStream(SendHalf::Memory(send)), DataRecvStream(RecvHalf::Memory(recv)))
    })
}

impl FlowControl {
    /// Wraps both halves of a new stream, before anything is read or written.
    pub fn wrap(
        self: &Arc<Self>,
        (send, recv): (SendStream, RecvStream),
    ) -> (DataSendStream, DataRecvStream) {
        (
            DataSendStream(SendHalf::Quic(QuicSend::new(send, self))),
            DataRecvStream(RecvHalf::Quic(QuicRecv::new(recv, self))),
        )
    }
}

impl DataSendStream {
    /// The ID of the stream.
    pub fn id(&self) -> StreamId {
        match &self.0 {
            SendHalf::Quic(quic) => quic.id(),
            SendHalf::Memory(memory) => memory.id,
        }
    }

    /// The bytes that the reader's credit allows now. More would wait in the caller's memory.
    pub fn room(&self) -> usize {
        match &self.0 {
            SendHalf::Quic(quic) => quic.room().try_into().unwrap_or(usize::MAX),
            SendHalf::Memory(_) => usize::MAX,
        }
    }

    /// Lets last data, which cannot wait for the reader, use all of the stream's QUIC window.
    pub fn ignore_credit(&mut self) {
        if let SendHalf::Quic(quic) = &mut self.0 {
            quic.ignore_credit();
        }
    }

    /// Compresses all further data. `prefix` is sent unchanged before it.
    pub fn compress(&mut self, prefix: Option<Bytes>, counters: CompressionCounters) {
        if let SendHalf::Quic(quic) = &mut self.0 {
            quic.compress(prefix, counters);
        }
    }

    /// Writes as much of `chunks` as flow control allows, and removes that from them. Cancel safe,
    /// but a compressed stream may have sent part of them, so the next write must start with them.
    pub async fn write_chunks(&mut self, chunks: &mut [Bytes]) -> Result<Written, WriteError> {
        poll_fn(|cx| match &mut self.0 {
            SendHalf::Quic(quic) => quic.poll_write(cx, chunks),
            SendHalf::Memory(memory) => memory.poll_write(cx, chunks),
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
        match &mut self.0 {
            SendHalf::Quic(quic) => quic.finish(),
            SendHalf::Memory(memory) => memory.finish(),
        }
    }

    /// Ends the stream at once, and discards unsent data.
    pub fn reset(&mut self, code: VarInt) -> Result<(), ClosedStream> {
        match &mut self.0 {
            SendHalf::Quic(quic) => quic.reset(code),
            SendHalf::Memory(memory) => memory.reset(code),
        }
    }

    /// Resolves with the peer's code when it stops reading, or with `None` when it has received all
    /// of a finished stream. Only covers the data written before the call.
    pub fn stopped(
        &self,
    ) -> impl Future<Output = Result<Option<VarInt>, StoppedError>> + Send + use<> {
        match &self.0 {
            SendHalf::Quic(quic) => Either::Left(quic.stopped()),
            SendHalf::Memory(memory) => Either::Right(Box::pin(memory.stopped())),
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
        if let RecvHalf::Quic(quic) = &mut self.0 {
            quic.decompress();
        }
    }

    /// Reads the next chunks, and returns their number; `None` at the end. Cancel safe.
    pub async fn read_chunks(&mut self, chunks: &mut [Bytes]) -> Result<Option<usize>, ReadError> {
        poll_fn(|cx| match &mut self.0 {
            RecvHalf::Quic(quic) => quic.poll_chunks(cx, chunks),
            RecvHalf::Memory(memory) => memory.poll_chunks(cx, chunks),
        })
        .await
    }

    /// Reads the next chunk of at most `most` bytes; `None` at the end. Cancel safe.
    pub async fn read_chunk(&mut self, most: usize) -> Result<Option<Bytes>, ReadError> {
        match &mut self.0 {
            RecvHalf::Quic(quic) => quic.read_chunk(most).await,
            RecvHalf::Memory(memory) => poll_fn(|cx| memory.poll_chunk(cx, most)).await,
        }
    }

    /// Copies data into `buffer`, which must not be empty. Returns the number of bytes; 0 at the
    /// end.
    pub fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<Result<usize, ReadError>> {
        match &mut self.0 {
            RecvHalf::Quic(quic) => quic.poll_read(cx, buffer),
            RecvHalf::Memory(memory) => memory.poll_read(cx, buffer),
        }
    }

    /// Discards unread data and asks the peer to stop sending.
    pub fn stop(&mut self, code: VarInt) -> Result<(), ClosedStream> {
        match &mut self.0 {
            RecvHalf::Quic(quic) => quic.stop(code),
            RecvHalf::Memory(memory) => memory.stop(code),
        }
    }

    /// Resolves with the peer's code when it resets the stream. Cancel safe.
    pub async fn received_reset(&mut self) -> Result<Option<VarInt>, ResetError> {
        match &mut self.0 {
            RecvHalf::Quic(quic) => quic.received_reset().await,
            RecvHalf::Memory(memory) => Ok(poll_fn(|cx| memory.poll_reset(cx)).await),
        }
    }
}
