//! Accepts late replies to append-entries calls.
//!
//! A call is abandoned and repeated within a heartbeat interval, so that a lost one does not cause
//! an election. If replies always took longer, nothing would be committed. The oldest call
//! therefore stays open, and its reply also answers the repetitions. This makes openraft's record
//! of the last acknowledgment too recent, so reads must not rely on it: see `leadership_check`.

use super::{RaftCallFuture, RaftTransport};
use crate::call_error::RaftCallError;
use crate::format::{EntryId, StoredVote};
use crate::message::{AppendOutcome, AppendReply, AppendRequest, decode, encode};
use causeway_model::NodeId;
use causeway_wire::peer::RegistryMethod;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

const APPEND_TIMEOUT: Duration = Duration::from_secs(1);

/// The oldest unanswered call to one member. The mutex only makes the type `Sync`.
#[derive(Default)]
pub(super) struct PendingAppend(Mutex<Option<AppendCall>>);

struct AppendCall {
    ballot: StoredVote,
    previous: Option<EntryId>,
    /// The last entry; `None` for a heartbeat.
    last: Option<EntryId>,
    sent_at: Instant,
    reply: RaftCallFuture,
}

impl AppendCall {
    /// Whether `later` repeats this call, possibly with further entries.
    fn is_repeated_by(&self, later: &Self) -> bool {
        let is_prefix = match (self.last, later.last) {
            (Some(own), Some(other)) => own.index <= other.index,
            (own, other) => own == other,
        };
        is_prefix
            && (self.ballot, self.previous) == (later.ballot, later.previous)
            && later.sent_at < self.sent_at + APPEND_TIMEOUT
    }
}

impl PendingAppend {
    /// Sends `request`, whose entries end at `last`. The call may outlive the returned future.
    pub(super) async fn send(
        &mut self,
        peers: &dyn RaftTransport,
        to: NodeId,
        request: &AppendRequest,
        last: Option<EntryId>,
    ) -> Result<AppendReply, RaftCallError> {
        let call = AppendCall {
            ballot: request.ballot,
            previous: request.previous,
            last,
            sent_at: Instant::now(),
            reply: peers.call(to, RegistryMethod::Append, encode(request)?, APPEND_TIMEOUT),
        };
        let pending = self.0.get_mut();
        let (body, acknowledged) = match pending {
            Some(oldest) if oldest.is_repeated_by(&call) => tokio::select! {
                body = call.reply => (body, last),
                body = &mut oldest.reply => (body, oldest.last),
            },
            _ => (pending.insert(call).reply.as_mut().await, last),
        };
        *pending = None;
        let mut reply: AppendReply = decode(&body?)?;
        if reply.appended == AppendOutcome::All && acknowledged != last {
            reply.appended = AppendOutcome::UpTo(acknowledged);
        }
        Ok(reply)
    }
}
