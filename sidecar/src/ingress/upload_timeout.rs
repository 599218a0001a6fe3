//! Fails a request body whose client has stopped sending.

use bytes::Bytes;
use causeway_http::{AppBody, AppError};
use causeway_runtime::memory::was_pacing_within;
use causeway_wire::view::MAX_SILENT_WAIT;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Sleep, sleep};

pub(super) struct UploadTimeout {
    body: AppBody,
    limit: Duration,
    /// Runs only while the body is awaited, so a slow server does not count.
    timer: Option<Pin<Box<Sleep>>>,
    /// By how much the timer was extended, because reads were slow for lack of memory.
    extension: Duration,
}

impl UploadTimeout {
    pub(super) fn wrap(body: AppBody, limit: Duration) -> AppBody {
        Self { body, limit, timer: None, extension: Duration::ZERO }.boxed()
    }
}

impl Body for UploadTimeout {
    type Data = Bytes;
    type Error = AppError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, AppError>>> {
        let Self { body, limit, timer, extension } = &mut *self;
        if let Poll::Ready(frame) = Pin::new(body).poll_frame(cx) {
            *timer = None;
            *extension = Duration::ZERO;
            return Poll::Ready(frame);
        }
        ready!(timer.get_or_insert_with(|| Box::pin(sleep(*limit))).as_mut().poll(cx));
        if *extension < MAX_SILENT_WAIT && was_pacing_within(*limit) {
            *extension += *limit;
            *timer = None;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let text = format!("the client sent nothing for {limit:?}, which is client-timeout");
        Poll::Ready(Some(Err(io::Error::new(ErrorKind::TimedOut, text).into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
