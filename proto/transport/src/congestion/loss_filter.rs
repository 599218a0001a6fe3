//! Tells loss caused by congestion from the random loss of a path.
//!
//! One of many senders cannot see whether steady loss is congestion. So, as in BBRv3
//! (draft-ietf-ccwg-bbr, `LossThresh`), loss above a fixed rate always counts. A leaky bucket
//! measures that rate, because one round of a small window has too few packets.

/// The tolerated loss, in percent of the delivered bytes.
pub(super) const TOLERATED_PERCENT: u64 = 4;
/// The same once congestion has made the window small. Many such senders cause the tolerated loss
/// plus that of their probes, and cubic starves beside them at about 8 %.
pub(super) const SMALL_WINDOW_PERCENT: u64 = 3;
/// The bucket holds this many packets, or this percentage of the window if that is more.
const BURST_PACKETS: u64 = 8;
const BURST_PERCENT: u64 = 3;
/// A round that delivers this many bytes without loss proves that earlier loss was a single burst.
const LOSS_FREE_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug, Default)]
pub(super) struct LossFilter {
    /// The lost bytes beyond the tolerated rate.
    excess: u64,
    /// The bytes of about the last eight rounds.
    delivered: u64,
    lost: u64,
}

impl LossFilter {
    pub(super) fn on_delivered(&mut self, bytes: u64, tolerated_percent: u64) {
        self.excess = self.excess.saturating_sub(bytes * tolerated_percent / 100);
    }

    pub(super) fn end_round(&mut self, delivered: u64, lost: u64) {
        self.delivered = self.delivered * 7 / 8 + delivered;
        let has_ended = lost == 0 && delivered >= LOSS_FREE_BYTES;
        self.lost = if has_ended { 0 } else { self.lost * 7 / 8 + lost };
    }

    /// Whether loss is above half of the tolerated rate, as when other senders fill the path too.
    pub(super) fn is_elevated(&self) -> bool {
        self.lost > self.delivered * TOLERATED_PERCENT / 200
    }

    /// Records lost bytes, and returns whether they indicate congestion at this `window`.
    pub(super) fn on_loss(&mut self, bytes: u64, window: u64, mtu: u64) -> bool {
        let capacity = (BURST_PACKETS * mtu).max(window * BURST_PERCENT / 100);
        self.excess = capacity.min(self.excess + bytes);
        self.excess == capacity
    }
}
