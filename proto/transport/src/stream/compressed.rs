//! Writes and reads a stream in [compression](crate::compression) blocks.

use super::striped::{StripedRecv, StripedSend};
use crate::compression::{CompressionCounters, Compressor, Decompressor, InvalidBlock, MAX_BLOCK};
use bytes::{Buf, Bytes};
use causeway_wire::CloseCode;
use quinn::{ReadError, WriteError};
use quinn_proto::Written;
use std::task::{Context, Poll, ready};

/// The most chunks taken from quinn at once. Headers split some, and the relay reads 64.
const READ_CHUNKS: usize = 60;

#[derive(Debug)]
pub(super) struct CompressingWriter {
    compressor: Compressor,
    /// The data of the current block. The caller keeps it until the block is written, because
    /// nothing else would write the rest.
    input: Vec<Bytes>,
    unwritten: Vec<Bytes>,
}

impl CompressingWriter {
    pub(super) fn new(prefix: Option<Bytes>, counters: CompressionCounters) -> Self {
        let compressor = Compressor::new(counters);
        let unwritten = Vec::from_iter(prefix);
        Self { compressor, input: Vec::new(), unwritten }
    }

    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut StripedSend,
        chunks: &mut [Bytes],
    ) -> Poll<Result<Written, WriteError>> {
        if chunks.iter().all(Bytes::is_empty) {
            return stream.poll_write(cx, chunks);
        }
        if self.input.is_empty() {
            self.begin_block(chunks);
        }
        while !self.unwritten.is_empty() {
            let written = ready!(stream.poll_write(cx, &mut self.unwritten))?;
            self.unwritten.drain(..written.chunks);
        }
        let mut written = Written::default();
        for (part, chunk) in self.input.drain(..).zip(chunks) {
            // other data follows a write that was given up
            let is_same = chunk.as_ptr() == part.as_ptr() && chunk.len() >= part.len();
            if !is_same && !chunk.starts_with(&part) {
                break;
            }
            written.bytes += part.len();
            if chunk.len() > part.len() {
                chunk.advance(part.len());
                break;
            }
            *chunk = Bytes::new();
            written.chunks += 1;
        }
        Poll::Ready(Ok(written))
    }

    fn begin_block(&mut self, chunks: &[Bytes]) {
        let mut room = MAX_BLOCK;
        self.input.extend(chunks.iter().map_while(|chunk| {
            let part = (room > 0).then(|| chunk.slice(..chunk.len().min(room)))?;
            room -= part.len();
            Some(part)
        }));
        self.compressor.encode(&self.input, &mut self.unwritten);
    }
}

#[derive(Debug, Default)]
pub(super) struct DecompressingReader {
    decompressor: Decompressor,
    /// Decoded data that was not read yet.
    decoded: Bytes,
    /// How the stream has ended, after the decompressor's input.
    end: Option<Result<(), ReadError>>,
}

impl DecompressingReader {
    /// Reads at most `most` bytes; `None` at the end.
    pub(super) fn poll_chunk(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut StripedRecv,
        most: usize,
    ) -> Poll<Result<Option<Bytes>, ReadError>> {
        loop {
            if let Some(chunk) = self.take(most) {
                return Poll::Ready(Ok(Some(chunk)));
            }
            match &self.end {
                None => ready!(self.poll_fill(cx, stream)),
                Some(Ok(())) if !self.decompressor.is_at_boundary() => self.reject(),
                Some(end) => return Poll::Ready(end.clone().map(|()| None)),
            }
        }
    }

    /// Reads chunks, and returns their number; `None` at the end. They are at most one block
    /// larger than what was received.
    pub(super) fn poll_chunks(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut StripedRecv,
        chunks: &mut [Bytes],
    ) -> Poll<Result<Option<usize>, ReadError>> {
        let mut first = ready!(self.poll_chunk(cx, stream, MAX_BLOCK))?;
        let mut room = MAX_BLOCK + self.decompressor.buffered();
        let fill = |slot: &mut Bytes| {
            *slot = first.take().or_else(|| self.take(room))?;
            room -= slot.len();
            Some(())
        };
        Poll::Ready(Ok(Some(chunks.iter_mut().map_while(fill).count()).filter(|count| *count > 0)))
    }

    /// Copies data into `buffer`. Returns the number of bytes; 0 at the end.
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut StripedRecv,
        buffer: &mut [u8],
    ) -> Poll<Result<usize, ReadError>> {
        let mut next = ready!(self.poll_chunk(cx, stream, buffer.len()))?;
        let mut count = 0;
        while let Some(chunk) = next {
            buffer[count..][..chunk.len()].copy_from_slice(&chunk);
            count += chunk.len();
            next = self.take(buffer.len() - count);
        }
        Poll::Ready(Ok(count))
    }

    /// Takes what has arrived on a closed connection, and returns whether that is the whole stream.
    /// If not, it is discarded. A caller that read ahead to find out would decompress all of it.
    pub(super) fn poll_rest(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut StripedRecv,
    ) -> Poll<bool> {
        while self.end.is_none() {
            ready!(self.poll_fill(cx, stream));
        }
        let is_whole = self.end == Some(Ok(()));
        if !is_whole {
            self.decompressor = Decompressor::default();
        }
        Poll::Ready(is_whole)
    }

    /// Up to `most` bytes that need no more input.
    fn take(&mut self, most: usize) -> Option<Bytes> {
        if self.decoded.is_empty() && most > 0 {
            self.decoded = self.decompressor.decode().map_err(|_| self.reject()).ok()??;
        }
        (most > 0).then(|| match self.decoded.len() > most {
            true => self.decoded.split_to(most),
            false => std::mem::take(&mut self.decoded),
        })
    }

    fn poll_fill(&mut self, cx: &mut Context<'_>, stream: &mut StripedRecv) -> Poll<()> {
        let mut chunks = [const { Bytes::new() }; READ_CHUNKS];
        match ready!(stream.poll_chunks(cx, &mut chunks)) {
            Ok(Some(count)) => {
                for chunk in &mut chunks[..count] {
                    self.decompressor.push(std::mem::take(chunk));
                }
            }
            ended => self.end = Some(ended.map(drop)),
        }
        Poll::Ready(())
    }

    /// Fails the stream after an invalid or truncated block.
    fn reject(&mut self) {
        tracing::debug!(error = %InvalidBlock, "stream reset");
        let error = ReadError::Reset(CloseCode::ProtocolViolation.code().into());
        *self = Self { end: Some(Err(error)), ..Self::default() };
    }
}
