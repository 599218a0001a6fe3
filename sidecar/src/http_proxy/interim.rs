//! Answers that come before the last one (RFC 9110 section 15.2), for the application that made the request.

use causeway_http::ResponseHead;
use http::{HeaderMap, StatusCode};
use tokio::sync::mpsc;

/// Tells the application answers before the last one to the request that it waits for, if it may be told any. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct InterimForwarder {
    interim: Option<mpsc::Sender<ResponseHead>>,
    /// It is told to go on with the body of its request, and nothing else.
    only_continue: bool,
}

impl InterimForwarder {
    /// Tells them to whoever takes them from `interim`.
    pub(super) fn new(interim: mpsc::Sender<ResponseHead>) -> Self {
        Self { interim: Some(interim), only_continue: false }
    }

    /// Tells it to go on with the body of its request, and nothing else.
    pub(super) fn only_continue(self) -> Self {
        Self { only_continue: true, ..self }
    }

    /// Tells it to go on with the body of its request.
    pub(super) fn send_continue(&self) {
        let (status, fields) = (StatusCode::CONTINUE, HeaderMap::new());
        self.forward(ResponseHead::new(status, fields, false));
    }

    /// Tells it `head`, or nothing if too many wait already.
    pub(super) fn forward(&self, head: ResponseHead) {
        let allowed = !self.only_continue || head.status == StatusCode::CONTINUE;
        if let Some(interim) = self.interim.as_ref().filter(|_| allowed) {
            let _ = interim.try_send(head);
        }
    }
}
