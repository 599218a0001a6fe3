//! Asks the peer about its application's TCP keepalives, which end at its sidecar.

use super::FlowControl;
use super::control::MAX_BACKLOG;
use causeway_wire::data::TcpKeepaliveQuery;
use quinn::{StreamId, VarInt};
use std::collections::{BTreeSet, VecDeque};
use tokio::sync::oneshot;

#[derive(Debug, Default)]
pub(super) struct TcpKeepalives {
    may_ask: bool,
    /// The streams whose application on this side sends keepalives.
    pub(super) own: BTreeSet<u64>,
    unanswered: VecDeque<oneshot::Sender<bool>>,
}

impl TcpKeepalives {
    pub(super) fn on_reply(&mut self, is_enabled: bool) {
        if let Some(waiter) = self.unanswered.pop_front() {
            // the stream may have ended
            let _ = waiter.send(is_enabled);
        }
    }

    pub(super) fn close(&mut self) {
        *self = Self::default();
    }
}

struct KeepaliveGuard<'a>(&'a FlowControl, u64);

impl Drop for KeepaliveGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().keepalives.own.remove(&self.1);
    }
}

impl FlowControl {
    /// Records that the peer replies to queries.
    pub fn enable_keepalive_queries(&self) {
        self.lock().keepalives.may_ask = true;
    }

    /// Replies that the application of `stream` sends keepalives, until the result is dropped.
    pub fn confirm_keepalives(&self, stream: StreamId) -> impl Send + '_ {
        let stream = VarInt::from(stream).into_inner();
        self.lock().keepalives.own.insert(stream);
        KeepaliveGuard(self, stream)
    }

    /// Whether the application at the other end of `stream` is known to send keepalives.
    pub async fn peer_has_keepalives(&self, stream: StreamId) -> bool {
        let Some(reply) = self.send_keepalive_query(stream) else { return false };
        reply.await == Ok(true)
    }

    fn send_keepalive_query(&self, stream: StreamId) -> Option<oneshot::Receiver<bool>> {
        let state = &mut *self.lock();
        if !state.keepalives.may_ask || state.keepalives.unanswered.len() >= MAX_BACKLOG {
            return None;
        }
        let (sender, reply) = oneshot::channel();
        state.keepalives.unanswered.push_back(sender);
        self.send(state, TcpKeepaliveQuery { stream: VarInt::from(stream).into_inner() });
        Some(reply)
    }
}
