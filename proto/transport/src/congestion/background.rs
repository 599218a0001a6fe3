//! The window of background traffic, which yields to queueing delay. Pure: no I/O or clock.
//!
//! It follows LEDBAT (RFC 6817), with the RTT and the multiplicative decrease of LEDBAT++. All
//! senders see the same queue and empty it together, so a late one finds the true base delay.

use std::time::{Duration, Instant};

/// More queueing delay than this reduces the window.
const TARGET_DELAY: Duration = Duration::from_millis(4);
/// The base delay is the minimum of the last one to two periods of this length.
const BASE_PERIOD: Duration = Duration::from_secs(60);
const INITIAL_PACKETS: u64 = 4;

#[derive(Clone, Debug)]
pub(super) struct BackgroundWindow {
    pub(super) bytes: u64,
    base_rtts: [Duration; 2],
    period_began: Instant,
    /// The rounds since the last reduction; `None` during the slow start.
    rounds: Option<u64>,
}

impl BackgroundWindow {
    pub(super) fn new(now: Instant, min_rtt: Duration, mtu: u64) -> Self {
        let bytes = INITIAL_PACKETS * mtu;
        Self { bytes, base_rtts: [min_rtt; 2], period_began: now, rounds: None }
    }

    /// Ends a round whose lowest RTT was `rtt`, and which has `delivered` and `lost` bytes.
    pub(super) fn end_round(
        &mut self,
        now: Instant,
        rtt: Duration,
        delivered: u64,
        lost: u64,
        mtu: u64,
    ) {
        let queueing = rtt - self.base_rtt(now, rtt);
        // the round after a reduction still reports the earlier window
        let is_stale = self.rounds == Some(0);
        self.rounds = self.rounds.map(|rounds| rounds + 1);
        if is_stale {
            return;
        }
        if queueing > TARGET_DELAY || lost > 0 {
            let percent = if queueing > TARGET_DELAY * 3 || lost > 0 { 50 } else { 80 };
            // the ACK of a single packet would be delayed
            self.bytes = (2 * mtu + 1).max(self.bytes * percent / 100);
            self.rounds = Some(0);
        } else if delivered + 2 * mtu >= self.bytes * 7 / 8 {
            let step = self.rounds.map_or(u64::MAX, |rounds| mtu * rounds / 64);
            self.bytes += step.min(self.bytes / 4);
        }
    }

    fn base_rtt(&mut self, now: Instant, rtt: Duration) -> Duration {
        if now > self.period_began + BASE_PERIOD {
            self.period_began = now;
            self.base_rtts = [self.base_rtts[1], rtt];
        }
        self.base_rtts[1] = self.base_rtts[1].min(rtt);
        self.base_rtts[0].min(self.base_rtts[1])
    }
}
