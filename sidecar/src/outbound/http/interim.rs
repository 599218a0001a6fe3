//! Forwards interim (1xx) responses to the application (RFC 9110 section 15.2).

use causeway_http::{InterimSender, ResponseHead};
use http::{HeaderMap, StatusCode};

/// Forwards interim responses to a client that accepts them. Clones share the channel.
#[derive(Clone, Debug, Default)]
pub(super) struct InterimForwarder {
    interim: Option<InterimSender>,
    /// Forward only `100 Continue`.
    only_continue: bool,
}

impl InterimForwarder {
    /// Forwards to `interim`.
    pub(super) fn new(interim: InterimSender) -> Self {
        Self { interim: Some(interim), only_continue: false }
    }

    /// Restricts forwarding to `100 Continue`.
    pub(super) fn only_continue(self) -> Self {
        Self { only_continue: true, ..self }
    }

    /// Sends `100 Continue`.
    pub(super) fn send_continue(&self) {
        let status = StatusCode::CONTINUE;
        let headers = HeaderMap::new();
        self.forward(ResponseHead::new(status, headers, false));
    }

    /// Forwards `head`, or drops it if the queue is full.
    pub(super) fn forward(&self, head: ResponseHead) {
        let allowed = !self.only_continue || head.status == StatusCode::CONTINUE;
        if let Some(interim) = self.interim.as_ref()
            && allowed
        {
            interim.send(head);
        }
    }
}
