//! Reads a message body over HTTP/2.

use super::connection::Http2StreamPermit;
use crate::app_error::AppError;
use crate::headers::content_length;
use bytes::Bytes;
use h2::{Reason, RecvStream};
use http::HeaderMap;
use hyper::body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// What may come next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Http2BodyState {
    Data,
    Trailers,
    Nothing,
}

/// The body of a message that an application sends over HTTP/2.
#[derive(Debug)]
pub(super) struct Http2Body {
    stream: RecvStream,
    /// The Content-Length of the message.
    length: Option<u64>,
    next: Http2BodyState,
    /// Counts the stream against the connection's limit.
    _permit: Option<Arc<Http2StreamPermit>>,
}

impl Http2Body {
    /// Wraps the body of a message with `headers`, holding its stream `permit`.
    pub(super) fn new(
        stream: RecvStream,
        headers: &HeaderMap,
        permit: Option<Arc<Http2StreamPermit>>,
    ) -> Self {
        let length = content_length(headers);
        Self { stream, length, next: Http2BodyState::Data, _permit: permit }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, h2::Error>> {
        if self.next == Http2BodyState::Data {
            match ready!(self.stream.poll_data(cx)) {
                Some(Ok(data)) => {
                    // Fails only if more is released than was received.
                    let _ = self.stream.flow_control().release_capacity(data.len());
                    return Poll::Ready(Ok(Some(Frame::data(data))));
                }
                Some(Err(error)) => return Poll::Ready(end_on_no_error(error)),
                None => self.next = Http2BodyState::Trailers,
            }
        }
        if self.next == Http2BodyState::Nothing {
            return Poll::Ready(Ok(None));
        }
        let trailers = ready!(self.stream.poll_trailers(cx));
        Poll::Ready(trailers.map(|trailers| trailers.map(Frame::trailers)).or_else(end_on_no_error))
    }
}

/// Treats a NO_ERROR reset as the end of the body. A server may send it after a complete response
/// (RFC 9113 section 8.1).
fn end_on_no_error(error: h2::Error) -> Result<Option<Frame<Bytes>>, h2::Error> {
    if error.is_reset() && error.reason() == Some(Reason::NO_ERROR) { Ok(None) } else { Err(error) }
}

impl Body for Http2Body {
    type Data = Bytes;
    type Error = AppError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, AppError>>> {
        let frame = ready!(self.poll(cx));
        if !matches!(&frame, Ok(Some(frame)) if frame.is_data()) {
            self.next = Http2BodyState::Nothing;
        }
        Poll::Ready(frame.map_err(AppError::Http2).transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.next == Http2BodyState::Nothing || self.stream.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        match self.length {
            _ if self.is_end_stream() => SizeHint::with_exact(0),
            Some(length) => SizeHint::with_exact(length),
            None => SizeHint::default(),
        }
    }
}
