//! Reads an HTTP message from the peer's half of a QUIC stream: the heads, then the body.

use crate::app_error::ResetCode;
use crate::frame::{HEADER, HttpFrameError, HttpFrameKind, MAX_HEAD};
use crate::head::{HeadCodec, HeadError, read_trailers};
use crate::headers::content_length;
use bytes::{Buf, Bytes, BytesMut};
use causeway_transport::{ReadError, RecvStream, close_reason};
use causeway_wire::CloseCode;
use http::HeaderMap;
use hyper::body::{Body, Frame, SizeHint};
use std::cell::RefCell;
use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// Maximum bytes per read. Data for a slow reader stays in the stream's flow control window.
const MAX_READ: usize = 64 << 10;

/// Why a message could not be read to its end.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The peer reset the stream with a [`CloseCode`], possibly from a newer release.
    #[error(
        "the peer reset the stream: {}",
        CloseCode::from_code(*.0).map_or("unknown code from a newer release", CloseCode::meaning)
    )]
    Reset(u64),
    /// The remote application reset the message with an HTTP/2 error code.
    #[error("the application reset the stream with HTTP/2 error code {0}")]
    ResetStream(u32),
    /// The connection was lost.
    #[error("connection lost: {}", CloseCode::from_reason(.0).map_or(*.0, CloseCode::meaning))]
    ConnectionLost(&'static str),
    /// A frame is invalid.
    #[error(transparent)]
    Frame(#[from] HttpFrameError),
    /// A head or the trailers are invalid.
    #[error("the peer sent an invalid message: {0}")]
    Head(#[from] HeadError),
    /// A frame arrived out of order.
    #[error("the peer sent an invalid message: {0}")]
    UnexpectedFrame(&'static str),
}

impl BodyError {
    /// The stable reason for logs, metrics and responses.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Reset(code) => {
                CloseCode::from_code(*code).map_or("stream-reset", CloseCode::reason)
            }
            Self::ResetStream(_) => "upstream-closed",
            Self::ConnectionLost(reason) => reason,
            Self::Frame(HttpFrameError::Truncated) => "stream-closed",
            Self::Frame(_) | Self::Head(_) | Self::UnexpectedFrame(_) => {
                CloseCode::ProtocolViolation.reason()
            }
        }
    }

    /// Whether the application certainly did not process the request (RFC 9113 section 8.7).
    pub fn is_unprocessed(&self) -> bool {
        *self == Self::ResetStream(h2::Reason::REFUSED_STREAM.into())
    }
}

impl ResetCode for BodyError {
    fn reset_code(&self) -> u32 {
        match self {
            Self::ResetStream(code) => *code,
            _ => h2::Reason::INTERNAL_ERROR.into(),
        }
    }
}

impl From<ReadError> for BodyError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Reset(code) => Self::Reset(code.into_inner()),
            ReadError::ConnectionLost(error) => Self::ConnectionLost(close_reason(&error)),
            _ => Self::ConnectionLost("stream-closed"),
        }
    }
}

/// A source of stream data.
pub trait ChunkSource: Send + 'static {
    /// The next chunk; `None` at the end.
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, BodyError>>;
}

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; MAX_READ]);
}

impl ChunkSource for RecvStream {
    /// quinn usually returns one chunk per packet, and each body piece costs a poll and part of a
    /// write. Copying them into one buffer is cheaper.
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, BodyError>> {
        BUFFER.with_borrow_mut(|buffer| {
            let count = ready!(self.poll_read(cx, buffer))?;
            Poll::Ready(Ok((count > 0).then(|| Bytes::copy_from_slice(&buffer[..count]))))
        })
    }
}

/// Reads the frames of a message.
#[derive(Debug)]
pub struct MessageReader<C> {
    chunks: C,
    decoder: HttpFrameDecoder,
    /// The stream has ended.
    eof: bool,
}

impl<C: ChunkSource> MessageReader<C> {
    /// Creates a reader for `chunks`.
    pub fn new(chunks: C) -> Self {
        Self { chunks, decoder: HttpFrameDecoder::default(), eof: false }
    }

    /// The next piece; `None` at the end.
    fn poll_piece(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<MessagePiece>, BodyError>> {
        loop {
            if let Some(piece) = self.decoder.next()? {
                return Poll::Ready(Ok(Some(piece)));
            }
            if self.eof {
                let whole = if self.decoder.is_at_boundary() {
                    Ok(None)
                } else {
                    Err(HttpFrameError::Truncated.into())
                };
                return Poll::Ready(whole);
            }
            match ready!(self.chunks.poll_chunk(cx))? {
                Some(chunk) => self.decoder.push(chunk),
                None => self.eof = true,
            }
        }
    }

    /// Checks without waiting whether the stream has ended, which saves the caller another poll.
    fn check_eof(&mut self, cx: &mut Context<'_>) -> Result<(), BodyError> {
        if !self.eof && self.decoder.is_at_boundary() {
            match self.chunks.poll_chunk(cx)? {
                Poll::Ready(Some(chunk)) => self.decoder.push(chunk),
                Poll::Ready(None) => self.eof = true,
                Poll::Pending => {}
            }
        }
        Ok(())
    }

    /// Reads the next head. Cancel safe.
    ///
    /// # Errors
    /// The stream ended, or the peer sent something else.
    pub async fn head<H: HeadCodec>(&mut self) -> Result<H, BodyError> {
        match poll_fn(|cx| self.poll_piece(cx)).await? {
            Some(MessagePiece::Head(bytes)) => Ok(H::read(bytes)?),
            Some(MessagePiece::Reset(code)) => Err(BodyError::ResetStream(code)),
            Some(_) => Err(BodyError::UnexpectedFrame("a body without a head")),
            None => Err(HttpFrameError::Truncated.into()),
        }
    }

    /// Converts into the body that follows a head with `headers`. There is no body if `empty`.
    pub fn body(self, headers: &HeaderMap, empty: bool) -> PeerBody<C> {
        let length = content_length(headers);
        PeerBody { reader: self, length, ended: empty, deferred_error: None }
    }
}

/// The body of a message, and its trailers.
#[derive(Debug)]
pub struct PeerBody<C> {
    reader: MessageReader<C>,
    /// The Content-Length of the head.
    length: Option<u64>,
    /// Nothing follows.
    ended: bool,
    /// An error found while reading ahead, returned by the next poll.
    deferred_error: Option<BodyError>,
}

impl<C: ChunkSource + Unpin> PeerBody<C> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, BodyError>> {
        if let Some(error) = self.deferred_error.take() {
            self.ended = true;
            return Poll::Ready(Err(error));
        }
        if self.ended {
            return Poll::Ready(Ok(None));
        }
        let frame = match ready!(self.reader.poll_piece(cx))? {
            Some(MessagePiece::Data(data)) => Some(Frame::data(data)),
            Some(MessagePiece::Trailers(bytes)) => Some(Frame::trailers(read_trailers(bytes)?)),
            Some(MessagePiece::Reset(code)) => {
                return Poll::Ready(Err(BodyError::ResetStream(code)));
            }
            Some(MessagePiece::Head(_)) => {
                return Poll::Ready(Err(BodyError::UnexpectedFrame("a head within a body")));
            }
            None => None,
        };
        self.deferred_error = self.reader.check_eof(cx).err();
        self.ended = frame.is_none() || (self.reader.eof && self.reader.decoder.is_at_boundary());
        Poll::Ready(Ok(frame))
    }
}

impl<C: ChunkSource + Unpin> Body for PeerBody<C> {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let polled = ready!(self.poll(cx));
        if polled.is_err() {
            self.ended = true;
        }
        Poll::Ready(polled.transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.ended && self.deferred_error.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        match self.length {
            _ if self.ended => SizeHint::with_exact(0),
            Some(length) => SizeHint::with_exact(length),
            None => SizeHint::default(),
        }
    }
}

/// A decoded piece of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
enum MessagePiece {
    /// A complete head.
    Head(Bytes),
    /// Part of the body. One data frame may yield several pieces.
    Data(Bytes),
    /// The complete trailers.
    Trailers(Bytes),
    /// The HTTP/2 error code with which the application reset the message.
    Reset(u32),
}

#[derive(Debug)]
enum HttpDecoderState {
    /// Reading a frame header, with the number of bytes received.
    Header([u8; HEADER], usize),
    /// Passing through a data frame, with the number of bytes left.
    Data(usize),
    /// Buffering a frame, with the number of bytes left.
    Buffered(HttpFrameKind, BytesMut, usize),
    /// Skipping a frame of unknown kind, with the number of bytes left.
    Skip(usize),
}

/// Decodes stream chunks into pieces. Buffers at most one head besides the current chunk.
#[derive(Debug)]
struct HttpFrameDecoder {
    chunk: Bytes,
    state: HttpDecoderState,
}

impl Default for HttpFrameDecoder {
    fn default() -> Self {
        Self { chunk: Bytes::new(), state: HttpDecoderState::Header([0; HEADER], 0) }
    }
}

impl HttpFrameDecoder {
    /// Adds the next chunk. Call it when [`next`](Self::next) returns `None`.
    fn push(&mut self, chunk: Bytes) {
        if self.chunk.is_empty() {
            self.chunk = chunk;
        } else {
            self.chunk = [mem::take(&mut self.chunk), chunk].concat().into();
        }
    }

    /// Whether the decoder is between frames, where the stream may end.
    fn is_at_boundary(&self) -> bool {
        self.chunk.is_empty() && matches!(self.state, HttpDecoderState::Header(_, 0))
    }

    /// Decodes the next piece; `None` if more data is needed.
    ///
    /// # Errors
    /// A frame is too long.
    fn next(&mut self) -> Result<Option<MessagePiece>, HttpFrameError> {
        while !self.chunk.is_empty() {
            if let Some(piece) = self.step()? {
                return Ok(Some(piece));
            }
        }
        Ok(None)
    }

    fn step(&mut self) -> Result<Option<MessagePiece>, HttpFrameError> {
        match &mut self.state {
            HttpDecoderState::Header(bytes, filled) => {
                let count = self.chunk.len().min(HEADER - *filled);
                self.chunk.copy_to_slice(&mut bytes[*filled..*filled + count]);
                *filled += count;
                if *filled == HEADER {
                    let bytes = *bytes;
                    return self.begin_frame(bytes);
                }
            }
            HttpDecoderState::Data(left) => {
                let piece = self.chunk.split_to(self.chunk.len().min(*left));
                *left -= piece.len();
                if *left == 0 {
                    self.state = HttpDecoderState::Header([0; HEADER], 0);
                }
                return Ok(Some(MessagePiece::Data(piece)));
            }
            HttpDecoderState::Buffered(kind, so_far, left) => {
                let more = self.chunk.split_to(self.chunk.len().min(*left));
                *left -= more.len();
                so_far.extend_from_slice(&more);
                if *left == 0 {
                    let (kind, payload) = (*kind, mem::take(so_far).freeze());
                    return Ok(Some(self.complete_frame(kind, payload)));
                }
            }
            HttpDecoderState::Skip(left) => {
                let count = self.chunk.len().min(*left);
                self.chunk.advance(count);
                *left -= count;
                if *left == 0 {
                    self.state = HttpDecoderState::Header([0; HEADER], 0);
                }
            }
        }
        Ok(None)
    }

    fn begin_frame(
        &mut self,
        [kind, a, b, c]: [u8; HEADER],
    ) -> Result<Option<MessagePiece>, HttpFrameError> {
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        let kind = HttpFrameKind::from_byte(kind);
        self.state = match kind {
            _ if length == 0
                && !matches!(
                    kind,
                    Some(HttpFrameKind::Head | HttpFrameKind::Trailers | HttpFrameKind::Reset)
                ) =>
            {
                HttpDecoderState::Header([0; HEADER], 0)
            }
            None => HttpDecoderState::Skip(length),
            Some(HttpFrameKind::Data) => HttpDecoderState::Data(length),
            Some(_) if length > MAX_HEAD => {
                return Err(HttpFrameError::Length { length, max: MAX_HEAD });
            }
            Some(kind) if length <= self.chunk.len() => {
                let payload = self.chunk.split_to(length);
                return Ok(Some(self.complete_frame(kind, payload)));
            }
            // Grow the buffer as bytes arrive instead of trusting the declared length.
            Some(kind) => HttpDecoderState::Buffered(kind, BytesMut::new(), length),
        };
        Ok(None)
    }

    fn complete_frame(&mut self, kind: HttpFrameKind, bytes: Bytes) -> MessagePiece {
        self.state = HttpDecoderState::Header([0; HEADER], 0);
        match kind {
            HttpFrameKind::Trailers => MessagePiece::Trailers(bytes),
            // Treat a payload of the wrong length as an unknown code.
            HttpFrameKind::Reset => {
                MessagePiece::Reset(bytes[..].try_into().map_or(u32::MAX, u32::from_be_bytes))
            }
            HttpFrameKind::Head | HttpFrameKind::Data => MessagePiece::Head(bytes),
        }
    }
}

#[cfg(test)]
mod tests;
