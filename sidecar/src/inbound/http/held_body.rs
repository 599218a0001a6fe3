//! Applies the [`SilenceHold`] to a request's body, which moves to a task of its own once the
//! response has begun.

use crate::inbound::call::InboundCall;
use crate::inbound::silence_hold::{CallPath, SilenceHold};
use hyper::body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

pub(super) struct HeldBody<B> {
    body: B,
    /// `None` if it is empty.
    hold: Option<(Arc<SilenceHold>, CallPath)>,
}

impl<B: Body> HeldBody<B> {
    pub(super) fn new(body: B, call: &InboundCall<'_>) -> Self {
        let hold =
            (!body.is_end_stream()).then(|| (Arc::clone(&call.inbound.silence_hold), call.path()));
        Self { body, hold }
    }
}

impl<B: Body + Unpin> Body for HeldBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        if let Some((hold, path)) = &self.hold {
            ready!(hold.poll_data_released(*path, cx));
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
