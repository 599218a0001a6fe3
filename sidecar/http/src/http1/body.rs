//! Reads a message body over HTTP/1.1.

use super::head::Http1ParseError;
use super::reader::Http1Reader;
use super::{BodyFraming, chunk};
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::sync::oneshot;

/// What the parser expects next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Http1BodyState {
    /// This many bytes, then the end.
    Length(u64),
    /// A chunk size line.
    Chunk,
    /// This many bytes of a chunk.
    InChunk(u64),
    /// The CRLF after a chunk.
    ChunkEnd,
    /// The trailers.
    Trailers,
    /// Bytes until the connection closes.
    UntilClose,
    /// Nothing.
    Done,
}

/// The body of a message that an application sends over HTTP/1.1.
#[derive(Debug)]
pub struct Http1Body {
    reader: Option<Http1Reader>,
    state: Http1BodyState,
    length: Option<u64>,
    /// Returns the reader to the connection at the end of the body.
    return_reader: Option<oneshot::Sender<Http1Reader>>,
}

impl Http1Body {
    /// Reads a body from `reader`, then sends the reader to `return_reader`.
    pub(super) fn new(
        reader: Http1Reader,
        framing: BodyFraming,
        return_reader: oneshot::Sender<Http1Reader>,
    ) -> Self {
        let (state, length) = match framing {
            BodyFraming::Empty | BodyFraming::Length(0) => (Http1BodyState::Done, Some(0)),
            BodyFraming::Length(length) => (Http1BodyState::Length(length), Some(length)),
            BodyFraming::Chunked => (Http1BodyState::Chunk, None),
            BodyFraming::UntilClose => (Http1BodyState::UntilClose, None),
        };
        let mut this =
            Self { reader: Some(reader), state, length, return_reader: Some(return_reader) };
        this.release_if_done();
        this
    }

    /// An empty body.
    pub(crate) fn empty() -> Self {
        Self { reader: None, state: Http1BodyState::Done, length: Some(0), return_reader: None }
    }

    /// Parses the next frame from the buffered data, if possible.
    fn step(&mut self) -> Result<Option<Frame<Bytes>>, Http1ParseError> {
        let Some(reader) = &mut self.reader else { return Ok(None) };
        let buffer = &mut reader.buffer;
        loop {
            match self.state {
                Http1BodyState::Chunk => match chunk::length(buffer)? {
                    Some(0) => self.state = Http1BodyState::Trailers,
                    Some(length) => self.state = Http1BodyState::InChunk(length),
                    None => return Ok(None),
                },
                Http1BodyState::ChunkEnd if chunk::end(buffer)? => {
                    self.state = Http1BodyState::Chunk
                }
                Http1BodyState::Trailers => {
                    let Some(trailers) = chunk::trailers(buffer)? else { return Ok(None) };
                    self.state = Http1BodyState::Done;
                    return Ok((!trailers.is_empty()).then(|| Frame::trailers(trailers)));
                }
                Http1BodyState::Length(left) | Http1BodyState::InChunk(left)
                    if !buffer.is_empty() =>
                {
                    let count =
                        usize::try_from(left).map_or(buffer.len(), |left| left.min(buffer.len()));
                    let data = buffer.split_to(count).freeze();
                    self.state = match (self.state, left - count as u64) {
                        (Http1BodyState::Length(_), 0) => Http1BodyState::Done,
                        (Http1BodyState::Length(_), left) => Http1BodyState::Length(left),
                        (_, 0) => Http1BodyState::ChunkEnd,
                        (_, left) => Http1BodyState::InChunk(left),
                    };
                    return Ok(Some(Frame::data(data)));
                }
                Http1BodyState::UntilClose if !buffer.is_empty() => {
                    return Ok(Some(Frame::data(buffer.split().freeze())));
                }
                _ => return Ok(None),
            }
        }
    }

    /// Detects an end of body that is already buffered and returns the reader, which saves the
    /// caller another poll.
    fn release_if_done(&mut self) {
        let end: &[u8] = match self.state {
            Http1BodyState::ChunkEnd => b"\r\n0\r\n\r\n",
            Http1BodyState::Chunk => b"0\r\n\r\n",
            _ => b"",
        };
        if let Some(reader) =
            self.reader.as_mut().filter(|reader| !end.is_empty() && reader.buffer == end)
        {
            reader.buffer.clear();
            self.state = Http1BodyState::Done;
        }
        if self.state == Http1BodyState::Done
            && let (Some(mut reader), Some(return_reader)) =
                (self.reader.take(), self.return_reader.take())
        {
            reader.mid_message = false;
            // The connection may be gone.
            let _ = return_reader.send(reader);
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Frame<Bytes>>>> {
        loop {
            if let Some(frame) = self.step().map_err(io::Error::other)? {
                self.release_if_done();
                return Poll::Ready(Ok(Some(frame)));
            }
            self.release_if_done();
            let Some(reader) = &mut self.reader else { return Poll::Ready(Ok(None)) };
            if ready!(reader.poll_fill(cx))? == 0 {
                if self.state != Http1BodyState::UntilClose {
                    return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
                }
                self.state = Http1BodyState::Done;
            }
        }
    }
}

impl Body for Http1Body {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let polled = ready!(self.poll(cx));
        if polled.is_err() {
            // The connection is unusable after an error.
            self.reader = None;
        }
        Poll::Ready(polled.transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.state == Http1BodyState::Done
    }

    fn size_hint(&self) -> SizeHint {
        match self.length {
            _ if self.is_end_stream() => SizeHint::with_exact(0),
            Some(length) => SizeHint::with_exact(length),
            None => SizeHint::default(),
        }
    }
}
