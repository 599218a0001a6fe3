//! Buffers the start of a request body, so that it can be resent if the application refuses the
//! request unprocessed.

mod budget;

use bytes::Bytes;
use http::HeaderMap;
use hyper::body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use tokio::sync::SemaphorePermit;

/// Maximum number of buffered bytes.
const MAX_BUFFERED_BYTES: usize = 64 << 10;
/// Maximum number of buffered frames, since each has its own memory overhead.
const MAX_BUFFERED_FRAMES: usize = 256;

#[derive(Clone, Debug)]
enum ReplayFrame {
    Data(Bytes),
    Trailers(HeaderMap),
}

impl From<ReplayFrame> for Frame<Bytes> {
    fn from(part: ReplayFrame) -> Self {
        match part {
            ReplayFrame::Data(data) => Self::data(data),
            ReplayFrame::Trailers(fields) => Self::trailers(fields),
        }
    }
}

/// A body that can be rewound while it is short.
#[derive(Debug)]
pub struct ReplayBody<B> {
    body: B,
    /// The frames read so far; `None` once a limit is exceeded.
    buffered: Option<Vec<ReplayFrame>>,
    bytes: usize,
    reservation: Option<SemaphorePermit<'static>>,
    /// The index of the next frame to replay.
    next: usize,
    /// The size hint from before the first read.
    hint: SizeHint,
    /// Alive as long as a replay may be needed.
    interest: Weak<()>,
}

impl<B> ReplayBody<B> {
    /// Buffers `body` as it is read, as long as `interest` is alive.
    pub fn new(body: B, interest: &Arc<()>) -> Self
    where
        B: Body,
    {
        let hint = body.size_hint();
        Self {
            body,
            buffered: Some(Vec::new()),
            bytes: 0,
            reservation: None,
            next: 0,
            hint,
            interest: Arc::downgrade(interest),
        }
    }

    /// Rewinds the body; `None` if it was not fully buffered.
    pub fn rewind(self) -> Option<Self> {
        self.buffered.is_some().then_some(Self { next: 0, ..self })
    }

    /// The next frame to replay.
    fn next_buffered(&self) -> Option<&ReplayFrame> {
        self.buffered.as_ref()?.get(self.next)
    }

    /// Returns whether the budget has room for the bytes so far.
    fn reserve(&mut self) -> bool {
        if self.bytes <= budget::FREE_BYTES {
            return true;
        }
        self.reservation = self.reservation.take().or_else(budget::reserve);
        self.reservation.is_some()
    }

    fn buffer(&mut self, frame: &Frame<Bytes>) {
        self.bytes += frame.data_ref().map_or(0, Bytes::len);
        let parts = self.buffered.as_ref().map_or(0, Vec::len);
        if self.bytes > MAX_BUFFERED_BYTES
            || parts >= MAX_BUFFERED_FRAMES
            || self.interest.strong_count() == 0
            || self.buffered.is_some() && !self.reserve()
        {
            self.buffered = None;
            self.reservation = None;
        }
        let part = match (frame.data_ref(), frame.trailers_ref()) {
            (Some(data), _) => ReplayFrame::Data(data.clone()),
            (_, Some(fields)) => ReplayFrame::Trailers(fields.clone()),
            _ => return,
        };
        if let Some(buffered) = &mut self.buffered {
            buffered.push(part);
            self.next = buffered.len();
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for ReplayBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if let Some(part) = self.next_buffered().cloned() {
            self.next += 1;
            return Poll::Ready(Some(Ok(part.into())));
        }
        let next = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &next {
            self.buffer(frame);
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.next_buffered().is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.hint
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::{BodyExt, Full};

    fn body(length: usize, interest: &Arc<()>) -> ReplayBody<Full<Bytes>> {
        ReplayBody::new(Full::new(vec![7; length].into()), interest)
    }

    #[tokio::test]
    async fn a_short_body_can_be_read_again() {
        let interest = Arc::default();
        let mut first = body(MAX_BUFFERED_BYTES, &interest);
        while first.frame().await.is_some() {}
        assert!(first.is_end_stream());
        let rewind = first.rewind().unwrap();
        assert!(!rewind.is_end_stream());
        assert_eq!(rewind.collect().await.unwrap().to_bytes().len(), MAX_BUFFERED_BYTES);
    }

    #[tokio::test]
    async fn a_long_or_released_body_cannot_be_replayed() {
        let interest = Arc::default();
        let unwanted = body(5, &Arc::default());
        for (length, mut first) in
            [(MAX_BUFFERED_BYTES + 1, body(MAX_BUFFERED_BYTES + 1, &interest)), (5, unwanted)]
        {
            assert_eq!(first.frame().await.unwrap().unwrap().into_data().unwrap().len(), length);
            assert!(first.rewind().is_none());
        }
    }
}
