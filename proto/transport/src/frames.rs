//! Reads and writes framed messages on QUIC streams.
//!
//! `causeway-wire` defines the frame layout and the 1 MiB limit.

use crate::error::FrameError;
use bytes::{Bytes, BytesMut};
use causeway_wire::codec::{FRAME_HEADER, MAX_FRAME};
use causeway_wire::{CodecError, Frame, FrameDecoder, Message};
use quinn::{ReadError, RecvStream, SendStream};
use std::future::poll_fn;
use std::task::{Context, Poll};

/// Maximum bytes read from quinn at once.
const READ_SIZE: usize = 64 << 10;
/// Maximum number of unknown frames skipped before giving up.
const MAX_SKIPPED_FRAMES: usize = 8;

/// The receiving half of a stream.
pub trait FrameSource {
    /// Copies data into `buffer`. Returns the number of bytes; 0 at the end.
    fn poll_bytes(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<Result<usize, ReadError>>;
}

impl FrameSource for RecvStream {
    fn poll_bytes(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<Result<usize, ReadError>> {
        self.poll_read(cx, buffer)
    }
}

/// Reads exactly one message of at most `most` bytes, including its header, and leaves the rest of
/// the stream unread. Not cancel safe.
///
/// # Errors
/// The stream ended or failed, or the frame is invalid.
pub async fn read_frame<M: Message>(
    recv: &mut impl FrameSource,
    most: usize,
) -> Result<M, FrameError> {
    for _ in 0..MAX_SKIPPED_FRAMES {
        let mut head = [0; 4];
        read_exact(recv, &mut head).await?;
        let rest = u32::from_be_bytes(head);
        let length = usize::try_from(rest)
            .ok()
            .filter(|rest| (FRAME_HEADER - 4..=most.saturating_sub(4)).contains(rest));
        let length = length.ok_or(CodecError::Length(u64::from(rest) + 4))?;
        let mut body = vec![0; length];
        read_exact(recv, &mut body).await?;
        if let Some(message) = M::from_frame(&Frame::parse(body.into())?)? {
            return Ok(message);
        }
    }
    Err(FrameError::Truncated)
}

async fn read_exact(recv: &mut impl FrameSource, mut buffer: &mut [u8]) -> Result<(), FrameError> {
    while !buffer.is_empty() {
        match poll_fn(|cx| recv.poll_bytes(cx, buffer)).await? {
            0 => return Err(FrameError::Truncated),
            count => buffer = &mut buffer[count..],
        }
    }
    Ok(())
}

/// Reads messages from a stream. Buffers at most one frame plus 64 KiB.
#[derive(Debug)]
pub struct FrameReader {
    stream: RecvStream,
    buffer: BytesMut,
    decoder: FrameDecoder,
    skipped: u64,
}

impl FrameReader {
    /// Creates a reader at the start of `stream`.
    pub fn new(stream: RecvStream) -> Self {
        Self { stream, buffer: BytesMut::new(), decoder: FrameDecoder::new(), skipped: 0 }
    }

    /// Reads the next message, or `None` if the peer finished the stream at a frame boundary. Skips
    /// frames of unknown kinds and versions. Cancel safe.
    ///
    /// # Errors
    /// The stream is unusable after any error.
    pub async fn next<M: Message>(&mut self) -> Result<Option<M>, FrameError> {
        loop {
            while let Some(frame) = self.take_frame()? {
                if let Some(message) = M::from_frame(&frame)? {
                    return Ok(Some(message));
                }
                self.skipped += 1;
                tracing::debug!(
                    kind = frame.kind,
                    version = frame.version,
                    "skipped an unknown message"
                );
            }
            match self.stream.read_chunk(READ_SIZE, true).await? {
                Some(chunk) => self.buffer.extend_from_slice(&chunk.bytes),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(FrameError::Truncated),
            }
        }
    }

    /// Removes the next frame from the buffer, if it is complete.
    fn take_frame(&mut self) -> Result<Option<Frame>, CodecError> {
        let Some(head) = self.buffer.first_chunk::<4>() else { return Ok(None) };
        let whole = 4 + u64::from(u32::from_be_bytes(*head));
        // pass an invalid length straight to the decoder, which reports the error
        let take = usize::try_from(whole).ok().filter(|&whole| whole <= MAX_FRAME).unwrap_or(4);
        if self.buffer.len() < take {
            return Ok(None);
        }
        self.decoder.push(&self.buffer.split_to(take));
        self.decoder.next_frame()
    }

    /// The number of skipped frames.
    pub fn skipped(&self) -> u64 {
        self.skipped
    }

    /// Returns the stream and the bytes already read past the last message.
    pub fn into_inner(self) -> (RecvStream, Bytes) {
        (self.stream, self.buffer.freeze())
    }
}

/// Writes messages to a stream.
#[derive(Debug)]
pub struct FrameWriter {
    stream: SendStream,
}

impl FrameWriter {
    /// Creates a writer on `stream`.
    pub fn new(stream: SendStream) -> Self {
        Self { stream }
    }

    /// Writes `message` and returns once quinn has buffered it. Not cancel safe: cancellation may
    /// leave a partial frame, after which the stream must be reset.
    ///
    /// # Errors
    /// [`FrameError::Codec`] leaves the stream intact. It is unusable after any other error.
    pub async fn send<M: Message>(&mut self, message: &M) -> Result<(), FrameError> {
        Ok(self.stream.write_chunk(message.to_frame()?).await?)
    }

    /// Like [`Self::send`], without the fields that are newer than the format version `newest`.
    pub async fn send_in<M: Message>(
        &mut self,
        newest: u16,
        message: &M,
    ) -> Result<(), FrameError> {
        Ok(self.stream.write_chunk(message.to_frame_in(newest)?).await?)
    }

    /// Finishes the stream.
    ///
    /// # Errors
    /// [`FrameError::Closed`] if it was already finished.
    pub fn finish(&mut self) -> Result<(), FrameError> {
        Ok(self.stream.finish()?)
    }

    /// The underlying stream, for resets or raw writes.
    pub fn get_mut(&mut self) -> &mut SendStream {
        &mut self.stream
    }

    /// Returns the underlying stream.
    pub fn into_inner(self) -> SendStream {
        self.stream
    }
}
