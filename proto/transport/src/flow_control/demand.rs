//! Estimates the window that a transfer needs from its recent rate. Pure: no I/O or clock.

use std::time::{Duration, Instant};

/// The window covers this many round trips: one for the data, up to three while a lost packet and
/// its retransmissions hold back everything after it, and one for queues. In startup, it leaves
/// room to double.
const ROUND_TRIPS: u64 = 5;
/// The shortest interval between samples.
const MIN_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(super) struct WindowDemand {
    since: Instant,
    /// The byte count at `since`.
    total: u64,
    /// The length of the last sample, and the RTT then.
    elapsed: Duration,
    rtt: Duration,
    window: u64,
}

impl WindowDemand {
    pub(super) fn new(now: Instant) -> Self {
        Self::starting_at(now, 0)
    }

    pub(super) fn starting_at(now: Instant, total: u64) -> Self {
        Self { since: now, total, elapsed: MIN_INTERVAL, rtt: Duration::ZERO, window: 0 }
    }

    /// Returns the bytes per round trip since the last sample, once a round trip has passed.
    /// `total` is a running byte count.
    pub(super) fn sample(&mut self, now: Instant, total: u64, rtt: Duration) -> Option<u64> {
        let elapsed = now.saturating_duration_since(self.since);
        if elapsed < rtt.max(MIN_INTERVAL) {
            return None;
        }
        let bytes = total.saturating_sub(self.total);
        self.since = now;
        self.total = total;
        self.elapsed = elapsed;
        self.rtt = rtt;
        Some(self.per_round_trip(bytes))
    }

    /// Scales `bytes`, counted during the last sample, to one round trip.
    pub(super) fn per_round_trip(&self, bytes: u64) -> u64 {
        u64::try_from(u128::from(bytes) * self.rtt.as_micros() / self.elapsed.as_micros())
            .unwrap_or(bytes)
    }

    /// Adds a sample and returns the window in bytes. It grows at once, and shrinks slowly.
    pub(super) fn update(&mut self, bytes_per_round_trip: u64) -> u64 {
        let rounds = self.elapsed.as_micros() / self.rtt.max(MIN_INTERVAL).as_micros();
        let kept = (0..rounds.min(128)).fold(self.window, |window, _| window - window / 16);
        self.window = kept.max(bytes_per_round_trip.saturating_mul(ROUND_TRIPS));
        self.window
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_the_rate_and_survives_a_short_stall() {
        let start = Instant::now();
        let rtt = Duration::from_millis(80);
        let mut demand = WindowDemand::new(start);
        assert_eq!(demand.sample(start + rtt / 2, 5_000, rtt), None);
        let mut at = |rounds, total| {
            let sample = demand.sample(start + rtt * rounds, total, rtt).unwrap();
            demand.update(sample)
        };
        assert_eq!(at(2, 20_000), 50_000);
        assert!((40_000..50_000).contains(&at(5, 20_000)));
        assert!(at(200, 20_000) < 100);
    }
}
