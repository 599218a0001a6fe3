//! Reads a message body over HTTP/2.

use super::connection::Http2StreamPermit;
use super::limits::SMALLEST_WINDOW;
use super::window_tuner::RecvWindowUsage;
use crate::app_error::AppError;
use crate::headers::content_length;
use bytes::Bytes;
use causeway_runtime::memory;
use h2::{Reason, RecvStream};
use http::HeaderMap;
use hyper::body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

const LARGE_BODY: u64 = SMALLEST_WINDOW as u64 / 2;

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
    /// Bytes that were read, and for which the sender has no new credit yet.
    unreleased: usize,
    read: u64,
    bodies: Arc<RecvWindowUsage>,
    /// Counts the stream against the connection's limit.
    _permit: Option<Arc<Http2StreamPermit>>,
}

impl Http2Body {
    /// Wraps the body of a message with `headers`, holding its stream `permit`.
    pub(super) fn new(
        stream: RecvStream,
        headers: &HeaderMap,
        bodies: &Arc<RecvWindowUsage>,
        permit: Option<Arc<Http2StreamPermit>>,
    ) -> Self {
        let length = content_length(headers);
        let bodies = Arc::clone(bodies);
        bodies.on_open();
        Self {
            stream,
            length,
            next: Http2BodyState::Data,
            unreleased: 0,
            read: 0,
            bodies,
            _permit: permit,
        }
    }

    fn count_read(&mut self, bytes: u64) {
        self.bodies.read_bytes.fetch_add(bytes, Relaxed);
        if self.read < LARGE_BODY && self.read + bytes >= LARGE_BODY {
            let flow = self.stream.flow_control().clone();
            self.bodies.large.lock().insert(flow.stream_id(), flow);
        }
        self.read += bytes;
    }

    fn release_credit(&mut self) {
        let bytes = std::mem::take(&mut self.unreleased);
        // Fails only if more is released than was received.
        let _ = self.stream.flow_control().release_capacity(bytes);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, h2::Error>> {
        if self.next == Http2BodyState::Data {
            if self.unreleased > 0 {
                self.release_credit();
            }
            match ready!(self.stream.poll_data(cx)) {
                Some(Ok(data)) => {
                    self.unreleased += data.len();
                    self.count_read(data.len() as u64);
                    // otherwise, the data counts against the window until it has been passed on
                    if !memory::is_short() {
                        self.release_credit();
                    }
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

impl Drop for Http2Body {
    fn drop(&mut self) {
        self.bodies.on_close();
        if self.read >= LARGE_BODY {
            self.bodies.large.lock().remove(&self.stream.stream_id());
        }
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
