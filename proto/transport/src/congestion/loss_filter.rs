//! Tells loss caused by congestion from the random loss of a path.
//!
//! Random loss is steady, while congestion loss comes and goes with the window. The lowest loss of
//! the recent intervals is therefore taken as the path's own.

/// An interval is at least one round with this many packets.
const MIN_INTERVAL_PACKETS: u64 = 200;
/// Loss above twice the path's own plus this is congestion, in thousandths.
const TOLERATED: u64 = 30;
/// The path's own loss before it has been measured, in thousandths.
const INITIAL_BASELINE: u16 = 35;

#[derive(Clone, Debug)]
pub(super) struct LossFilter {
    /// The loss of recent intervals in thousandths, the newest last. They span a probing cycle.
    recent: [u16; 8],
    delivered: u64,
    lost: u64,
    /// Bytes lost in this interval since the window was last reduced.
    unanswered: u64,
}

impl LossFilter {
    pub(super) fn new() -> Self {
        let mut recent = [1000; 8];
        recent[0] = INITIAL_BASELINE;
        Self { recent, delivered: 0, lost: 0, unanswered: 0 }
    }

    /// Records lost bytes, and returns whether they indicate congestion at this `window`. Stale
    /// losses are of packets sent before the last reduction.
    pub(super) fn on_loss(&mut self, bytes: u64, is_stale: bool, window: u64, mtu: u64) -> bool {
        self.lost += bytes;
        if is_stale {
            return false;
        }
        self.unanswered += bytes;
        let baseline = self.recent.iter().min().map_or(0, |least| u64::from(*least));
        let interval = window.max(MIN_INTERVAL_PACKETS * mtu).max(self.delivered);
        let is_congested = self.unanswered > interval * (2 * baseline + TOLERATED) / 1000;
        if is_congested {
            self.unanswered = 0;
        }
        is_congested
    }

    /// Records the end of a round that delivered `bytes`.
    pub(super) fn end_round(&mut self, bytes: u64, mtu: u64) {
        self.delivered += bytes;
        let total = self.delivered + self.lost;
        if total >= MIN_INTERVAL_PACKETS * mtu {
            self.recent.rotate_left(1);
            self.recent[7] = u16::try_from(self.lost * 1000 / total).unwrap_or(1000);
            self.delivered = 0;
            self.lost = 0;
            self.unanswered = 0;
        }
    }
}
