//! Per-connection progress in sending exports.

use causeway_model::{Epoch, Revision};
use std::time::{Duration, Instant};

/// Minimum time between requested snapshots on one connection. A snapshot costs much more to build
/// and send than to request.
pub const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);

/// One connection's position in an [`super::Exporter`]. Created when the peer's hello arrives.
#[derive(Clone, Debug)]
pub struct ExportCursor {
    sent: Option<(Epoch, Revision)>,
    /// Whether frames up to `sent` were sent, or the peer is known to be at that position.
    in_sync: bool,
    snapshot_requested: bool,
    snapshot_at: Option<Instant>,
}

impl ExportCursor {
    /// A cursor for a peer whose hello reported the position `have`.
    pub fn new(have: Option<(Epoch, Revision)>) -> Self {
        Self { sent: have, in_sync: false, snapshot_requested: false, snapshot_at: None }
    }

    /// Records a snapshot request. The next poll sends it, at least [`SNAPSHOT_INTERVAL`] after the
    /// previous one.
    pub fn handle_send_snapshot(&mut self) {
        self.snapshot_requested = true;
    }

    /// Records that the peer's copy matches the digest at position `at`, and returns whether the
    /// cursor moved. Once frames have been sent, it only moves forward.
    pub fn handle_have(&mut self, at: (Epoch, Revision)) -> bool {
        let beyond = |sent: (Epoch, Revision)| at.0 == sent.0 && at.1 > sent.1;
        let advanced = self.sent.is_none_or(|sent| beyond(sent) || (!self.in_sync && at != sent));
        if advanced {
            self.sent = Some(at);
        }
        advanced
    }

    /// When to poll again even if nothing changes.
    pub fn poll_timeout(&self) -> Option<Instant> {
        if !self.snapshot_requested {
            return None;
        }
        self.snapshot_at.map(|at| at + SNAPSHOT_INTERVAL)
    }

    /// The position sent so far.
    pub fn sent(&self) -> Option<(Epoch, Revision)> {
        self.sent
    }

    pub(super) fn take_snapshot_due(&mut self, now: Instant) -> bool {
        let due = self.snapshot_requested && self.poll_timeout().is_none_or(|at| now >= at);
        if due {
            self.snapshot_requested = false;
            self.snapshot_at = Some(now);
        }
        due
    }

    pub(super) fn advance(&mut self, position: (Epoch, Revision)) {
        self.sent = Some(position);
        self.in_sync = true;
    }
}
