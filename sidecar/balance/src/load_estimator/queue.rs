//! Detects a standing queue in front of an application.
//!
//! As in CoDel (RFC 8289), a queue only counts if it delays every call for a whole interval. Bursts
//! and long polls delay only some. Calls that need almost no work, such as cache hits, may bypass
//! it. Little's law then gives the delay per waiting call.

use crate::load_report::MAX_LATENCY;
use crate::pace::pace;
use std::time::{Duration, Instant};

/// A call is delayed if it takes this many times the baseline, plus [`NOISE`].
const DELAYED_RATIO: f64 = 1.5;
/// Scheduling delays, in seconds.
const NOISE: f64 = 0.005;
/// All calls must be delayed for this long, and at least [`MIN_DELAYED`] of them.
const INTERVAL: Duration = Duration::from_millis(100);
const MIN_DELAYED: u32 = 8;
/// A queue must add this many calls to those that usually wait.
const MIN_LENGTH: f64 = 6.0;
/// With few workers, callers give up before a queue is that long. Two delayed calls are enough if
/// the delay is this many seconds, and concurrency has doubled from under [`SMALL_CONCURRENCY`].
const LONG_DELAY: f64 = 0.3;
const SMALL_CONCURRENCY: f64 = 2.0;
/// Slower responses vary by that delay without a queue.
const MAX_SMALL_BASELINE: f64 = 2.0;
/// A queue that callers have drained is expected back for this long.
const HOLD: Duration = Duration::from_secs(3);
/// And for at least this many usual response times.
const HOLD_RESPONSES: f64 = 40.0;
/// The additional time while the endpoint has more calls than usual.
const BUSY_HOLD: Duration = Duration::from_secs(20);
/// The recent averages cover this many calls, or [`RECENT_SECONDS`] if that is less.
const RECENT_CALLS: f64 = 32.0;
const RECENT_SECONDS: f64 = 0.5;
/// The time constant of the baseline.
const BASELINE_SECONDS: f64 = 60.0;
/// A sample counts as at most this many times the average, which limits the effect of long polls.
const MAX_SAMPLE_RATIO: f64 = 3.0;
/// A long poll takes at least this many times the baseline.
const LONG_POLL_RATIO: f64 = 10.0;
/// From this many seconds, it is one even if no other call has overtaken it.
const LONG_POLL_SECONDS: f64 = 10.0;
/// A call that takes less than this share of the baseline says nothing about the queue.
const BYPASS_SHARE: f64 = 0.25;
/// The baseline is learned again once such calls exceed their allowance by [`MAX_BYPASSED`]. The
/// allowance is smaller for a slow baseline, which may come from long polls.
const BYPASSED_PER_CALL: f64 = 16.0;
const MAX_BYPASSED: f64 = 100.0;
/// The baseline ignores growing concurrency after this many calls in a row above it.
const MAX_ABOVE_BASELINE: u32 = 4;

/// Recent and long-term averages of latency, in seconds, and of concurrency.
#[derive(Debug, Default)]
pub(super) struct QueueDetector {
    pub(super) latency: f64,
    /// How many calls were waiting when a recent one arrived.
    pub(super) ahead: f64,
    pub(super) baseline: f64,
    pub(super) baseline_ahead: f64,
    baseline_samples: f64,
    above_baseline: u32,
    /// Calls that have bypassed the queue, beyond the allowance.
    bypassed: f64,
    /// Until then, a few more waiting calls are probably long polls.
    polled_until: Option<Instant>,
    /// When the newest of the recorded calls arrived.
    latest_arrival: Option<Instant>,
    /// Delayed calls in a row, and when the first of them ended.
    delayed: Option<(u32, Instant)>,
    standing_until: Option<Instant>,
    /// When a call was last answered without delay, like those before it.
    undelayed_at: Option<Instant>,
    updated: Option<Instant>,
}

impl QueueDetector {
    /// Records a call that took `latency` and had `ahead` calls before it.
    pub(super) fn record(&mut self, latency: f64, ahead: f64, now: Instant) {
        if self.is_long_poll(latency, now) {
            if let Some((count, _)) = &mut self.delayed {
                *count = 0;
            }
            self.polled_until = Some(now + BUSY_HOLD);
            return;
        }
        if self.baseline_samples >= RECENT_CALLS && latency < self.baseline * BYPASS_SHARE {
            return self.record_bypass(latency, ahead, now);
        }
        self.bypassed = (self.bypassed - BYPASSED_PER_CALL / pace(self.baseline)).max(0.0);
        self.latest_arrival =
            self.latest_arrival.max(now.checked_sub(Duration::from_secs_f64(latency)));
        let latency = latency.min(MAX_LATENCY.as_secs_f64());
        let Some(updated) = self.updated.replace(now) else {
            self.latency = latency;
            self.ahead = ahead;
            return self.update_baseline(latency, ahead, 0.0);
        };
        let gap = now.saturating_duration_since(updated).as_secs_f64() / pace(self.baseline);
        let weight = (gap / RECENT_SECONDS).clamp(1.0 / RECENT_CALLS, 1.0);
        let sample = latency.min(self.latency * MAX_SAMPLE_RATIO + NOISE);
        self.latency += (sample - self.latency) * weight;
        self.ahead += (ahead - self.ahead) * weight;

        let may_be_queued = self.is_standing(now) || self.above_baseline >= MAX_ABOVE_BASELINE;
        let is_short_queue =
            self.is_small() && latency - self.baseline >= LONG_DELAY && self.delayed.is_some();
        if !(may_be_queued || is_short_queue) || ahead <= self.baseline_ahead.max(1.0) {
            self.update_baseline(sample, ahead, gap);
        }
        self.above_baseline =
            if latency > self.baseline { self.above_baseline.saturating_add(1) } else { 0 };
        self.detect(latency, ahead, now);
    }

    /// Looks for a queue of few calls, after one that took `latency` has left `waiting` others.
    pub(super) fn detect_short(&mut self, latency: f64, waiting: f64, now: Instant) {
        if self.delayed.is_some_and(|(count, _)| count >= 2)
            && self.polled_until < Some(now)
            && latency - self.baseline >= LONG_DELAY
            && waiting >= self.baseline_ahead * 2.0 + 1.0
            && latency <= self.baseline * (waiting + 1.0).min(LONG_POLL_RATIO)
            && self.is_small()
        {
            self.hold(latency, now);
        }
    }

    /// Whether a call with `ahead` others before it is in a queue that callers can see.
    pub(super) fn is_long(&self, ahead: f64) -> bool {
        ahead >= self.baseline_ahead * 2.0 + MIN_LENGTH
    }

    fn is_small(&self) -> bool {
        self.baseline_ahead < SMALL_CONCURRENCY && self.baseline < MAX_SMALL_BASELINE
    }

    fn hold(&mut self, latency: f64, now: Instant) {
        let hold = HOLD.max(Duration::from_secs_f64(self.baseline * HOLD_RESPONSES));
        self.standing_until = Some(now + hold + Duration::from_secs_f64(latency));
    }

    /// The delay that each waiting call adds; 0 without a standing queue.
    pub(super) fn delay_per_call(&self, now: Instant) -> f64 {
        if self.is_standing(now) { self.latency / (self.ahead + 1.0) } else { 0.0 }
    }

    fn record_bypass(&mut self, latency: f64, ahead: f64, now: Instant) {
        self.bypassed += 1.0;
        if self.bypassed >= MAX_BYPASSED {
            *self = Self::default();
            self.record(latency, ahead, now);
        }
    }

    /// A slow call was not queued if others had no delay meanwhile, or have overtaken it by far.
    fn is_long_poll(&self, latency: f64, now: Instant) -> bool {
        let is_very_slow =
            latency >= LONG_POLL_SECONDS && self.updated.is_some() && !self.is_standing(now);
        let is_much_later = |at| now.saturating_duration_since(at).as_secs_f64() < latency / 2.0;
        let was_waiting = |at| now.saturating_duration_since(at).as_secs_f64() < latency;
        latency > self.baseline * LONG_POLL_RATIO + INTERVAL.as_secs_f64()
            && (is_very_slow
                || self.latest_arrival.is_some_and(is_much_later)
                || self.undelayed_at.is_some_and(was_waiting))
    }

    fn is_standing(&self, now: Instant) -> bool {
        let Some(until) = self.standing_until else { return false };
        let is_busy = self.ahead >= self.baseline_ahead + MIN_LENGTH;
        now < until || is_busy && now < until + BUSY_HOLD.mul_f64(pace(self.baseline))
    }

    fn update_baseline(&mut self, latency: f64, ahead: f64, gap: f64) {
        self.baseline_samples += 1.0;
        let weight = (gap / BASELINE_SECONDS).min(1.0 / RECENT_CALLS);
        let weight = weight.max(1.0 / self.baseline_samples);
        self.baseline += (latency - self.baseline) * weight;
        self.baseline_ahead += (ahead - self.baseline_ahead) * weight;
    }

    fn detect(&mut self, latency: f64, ahead: f64, now: Instant) {
        let target = self.baseline * DELAYED_RATIO + NOISE;
        if latency <= target {
            self.delayed = None;
            if self.latency <= target {
                self.undelayed_at = Some(now);
            }
            return;
        }
        let (count, since) = self.delayed.get_or_insert((0, now));
        *count = count.saturating_add(1);
        let begins = *count >= MIN_DELAYED
            && now.saturating_duration_since(*since) >= INTERVAL
            && ahead >= self.baseline_ahead + MIN_LENGTH;
        let continues = self.is_standing(now) && self.latency > target;
        if begins || continues {
            self.hold(latency, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_baseline_from_long_polls_is_replaced() {
        let mut queue = QueueDetector::default();
        let now = Instant::now();
        for latency in [[30.0; 4], [30.0, 0.01, 0.01, 0.01]] {
            latency.repeat(50).into_iter().for_each(|latency| queue.record(latency, 1.0, now));
        }
        assert!(queue.baseline < 0.02, "{queue:?}");
    }

    #[test]
    fn slow_calls_are_a_queue_unless_later_ones_have_overtaken_them() {
        for (ended_after, is_queue) in [(1, false), (5, true)] {
            let mut queue = QueueDetector::default();
            let mut now = Instant::now();
            (0..100).for_each(|_| queue.record(0.01, 1.0, now));
            now += Duration::from_secs(ended_after);
            for _ in 0..20 {
                now += Duration::from_millis(20);
                queue.record(3.0, 100.0, now);
            }
            assert_eq!(queue.is_standing(now), is_queue);
        }
    }
}
