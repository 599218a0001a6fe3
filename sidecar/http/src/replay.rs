//! The body of a request that an application may refuse without having looked at it: its first bytes are kept, so that they can be sent again.

use bytes::Bytes;
use http::HeaderMap;
use hyper::body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

/// How many bytes are kept.
const MAX_BUFFERED_BYTES: usize = 64 << 10;
/// In how many parts they may have come, each of which takes memory of its own.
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

/// A body that can begin anew, as long as it is short.
#[derive(Debug)]
pub struct ReplayBody<B> {
    body: B,
    /// What was read so far; none if that is too much.
    buffered: Option<Vec<ReplayFrame>>,
    bytes: usize,
    /// What of it is read next.
    next: usize,
    /// What is known of its length before anything is read.
    hint: SizeHint,
    /// Held by whoever may want it again.
    interest: Weak<()>,
}

impl<B> ReplayBody<B> {
    /// Keeps what is read of `body`, as long as somebody holds `wanted`.
    pub fn new(body: B, interest: &Arc<()>) -> Self
    where
        B: Body,
    {
        let hint = body.size_hint();
        Self { body, buffered: Some(Vec::new()), bytes: 0, next: 0, hint, interest: Arc::downgrade(interest) }
    }

    /// The same body from its beginning; `None` if not all is kept that was read of it.
    pub fn rewind(self) -> Option<Self> {
        self.buffered.is_some().then_some(Self { next: 0, ..self })
    }

    /// What is to be read again.
    fn next_buffered(&self) -> Option<&ReplayFrame> {
        self.buffered.as_ref()?.get(self.next)
    }

    fn buffer(&mut self, frame: &Frame<Bytes>) {
        self.bytes += frame.data_ref().map_or(0, Bytes::len);
        let parts = self.buffered.as_ref().map_or(0, Vec::len);
        if self.bytes > MAX_BUFFERED_BYTES
            || parts >= MAX_BUFFERED_FRAMES
            || self.interest.strong_count() == 0
        {
            self.buffered = None;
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
    async fn one_that_is_long_or_wanted_no_more_cannot() {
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
