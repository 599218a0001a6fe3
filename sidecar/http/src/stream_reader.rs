//! Reads an HTTP message from the peer's half of a QUIC stream: the heads, then the body.

use crate::frame::{HttpFrameDecoder, HttpFrameError, MessagePiece};
use crate::head::{HeadCodec, HeadError, read_trailers};
use crate::http2::ResetCode;
use bytes::Bytes;
use causeway_transport::{ReadError, RecvStream, close_reason};
use causeway_wire::CloseCode;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, HeaderValue};
use hyper::body::{Body, Frame, SizeHint};
use std::cell::RefCell;
use std::future::poll_fn;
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
}

impl BodyError {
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
        let length = headers.get(CONTENT_LENGTH).map(HeaderValue::to_str);
        let length = length.and_then(|length| length.ok()?.parse().ok());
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::head::ResponseHead;
    use crate::stream_writer::{data, frame, trailers};
    use http::StatusCode;
    use http_body_util::BodyExt;
    use std::collections::VecDeque;

    struct Script(VecDeque<Result<Bytes, BodyError>>);

    impl ChunkSource for Script {
        fn poll_chunk(&mut self, _: &mut Context<'_>) -> Poll<Result<Option<Bytes>, BodyError>> {
            Poll::Ready(self.0.pop_front().transpose())
        }
    }

    fn script(chunks: impl IntoIterator<Item = Result<Bytes, BodyError>>) -> MessageReader<Script> {
        MessageReader::new(Script(chunks.into_iter().collect()))
    }

    fn head(empty: bool) -> Bytes {
        let mut headers = HeaderMap::new();
        headers.insert("content-length", 5.into());
        frame(&ResponseHead::new(StatusCode::OK, headers, empty)).unwrap()
    }

    #[tokio::test]
    async fn a_body_is_heard_to_its_trailers() {
        let mut headers = HeaderMap::new();
        headers.insert("grpc-status", 0.into());
        let said = [
            vec![head(false)],
            data(b"hel".to_vec().into()),
            data(b"lo".to_vec().into()),
            vec![trailers(&headers).unwrap()],
        ];
        let mut reader = script(said.concat().into_iter().map(Ok));
        let head: ResponseHead = reader.head().await.unwrap();
        let body = reader.body(&head.headers, head.empty);
        assert_eq!(body.size_hint().exact(), Some(5));
        let all = body.collect().await.unwrap();
        assert_eq!(all.trailers(), Some(&headers));
        assert_eq!(all.to_bytes(), "hello");
    }

    #[tokio::test]
    async fn the_end_is_known_with_the_last_bytes() {
        let mut body = script(data(b"hello".to_vec().into()).into_iter().map(Ok))
            .body(&HeaderMap::new(), false);
        assert!(!body.is_end_stream());
        body.frame().await.unwrap().unwrap();
        assert!(body.is_end_stream());
    }

    #[tokio::test]
    async fn what_is_cut_short_is_an_error() {
        let cut = data(b"hello".to_vec().into()).concat();
        for (last, reason) in [
            (None, "stream-closed"),
            (Some(BodyError::Reset(32)), "tcp-reset"),
            (Some(BodyError::ConnectionLost("timed-out")), "timed-out"),
        ] {
            let chunks = [Ok(Bytes::from(cut.clone()).slice(..6))].into_iter().chain(last.map(Err));
            let error = script(chunks).body(&HeaderMap::new(), false).collect().await.unwrap_err();
            assert_eq!(error.reason(), reason);
        }
        let twice = [head(false), head(false)].map(Ok);
        let mut reader = script(twice);
        let _first: ResponseHead = reader.head().await.unwrap();
        let error = reader.body(&HeaderMap::new(), false).collect().await.unwrap_err();
        assert_eq!(error.reason(), "protocol-violation");
    }
}
