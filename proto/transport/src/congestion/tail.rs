//! Chooses what a loss probe repeats: the part of the last small write that no ACK has reported.

use super::{MAX_ACK_DELAY, MAX_SMALL_WRITE};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// The transmits of the last small write. A paced connection needs one for each packet.
#[derive(Clone, Copy)]
pub(super) struct TailLossProbe {
    /// The transmits before this time have arrived, or QUIC repairs them.
    first_sent: Instant,
    last_sent: Instant,
    bytes: u64,
    /// The last packet was full, so the write probably continues in the next one.
    is_incomplete: bool,
}

impl TailLossProbe {
    pub(super) fn new(now: Instant) -> Self {
        Self { first_sent: now, last_sent: now, bytes: 0, is_incomplete: true }
    }

    /// Adds a transmit, unless the write has ended. Returns whether it did.
    pub(super) fn extend(&mut self, now: Instant, bytes: u64, mtu: u64) -> bool {
        if !self.is_incomplete {
            return false;
        }
        self.last_sent = now;
        self.bytes += bytes;
        self.is_incomplete = bytes.is_multiple_of(mtu) && self.bytes < MAX_SMALL_WRITE as u64;
        true
    }

    /// What remains after the ACK of a packet from the time `sent`.
    pub(super) fn after_ack(mut self, sent: Instant) -> Option<Self> {
        if sent > self.last_sent {
            return None;
        }
        // other packets of the last transmit may still be missing
        if sent < self.last_sent {
            self.first_sent = self.first_sent.max(sent + Duration::from_nanos(1));
        }
        Some(self)
    }

    pub(super) fn is_overdue(&self, now: Instant, rtt: Duration) -> bool {
        now.saturating_duration_since(self.last_sent + MAX_ACK_DELAY) >= rtt
    }

    /// When the transmits that may be lost were sent.
    pub(super) fn unacknowledged(&self) -> RangeInclusive<Instant> {
        self.first_sent..=self.last_sent
    }
}
