//! Tells an application's rate limit from errors that do not depend on the load.
//!
//! A rate limit rejects calls that arrive in bursts, and other errors hit all calls alike. A
//! cumulative sum (Page, 1954) adds up the log-likelihood ratios of the rejected calls.

use std::time::{Duration, Instant};

/// The weights of one call in the usual gap and in the recent one.
const USUAL_WEIGHT: f32 = 0.02;
const RECENT_WEIGHT: f32 = 0.3;
/// The share of calls in bursts covers this many, which must include several bursts.
const BURST_SHARE_CALLS: f32 = 1000.0;
const MIN_CALLS: f32 = 100.0;
/// In a burst, the recent gaps between calls are below this share of the usual one.
const SHORT_GAP: f32 = 0.85;
/// The share of a rate limit's rejections that happen in bursts.
const REJECTED_IN_BURSTS: f32 = 0.9;
/// Limits the weight of one rejection among evenly spaced calls.
const MIN_BURST_SHARE: f32 = 0.3;
/// The evidence that is needed, and the most that is kept.
const THRESHOLD: f32 = 5.0;
const MAX_EVIDENCE: f32 = 8.0;
/// Per rejection, so that evidence fades if nearly all calls are in bursts and none tells anything.
const EVIDENCE_KEPT: f32 = 0.97;
/// How long a limit is reported after a rejection.
const HOLD: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct RateLimitDetector {
    arrived_at: Option<Instant>,
    /// In seconds.
    usual_gap: f32,
    recent_gap: f32,
    /// The share of all calls that arrive in bursts.
    burst_share: f32,
    calls: f32,
    evidence: f32,
    detected_until: Option<Instant>,
}

impl RateLimitDetector {
    /// Returns whether the call is part of a burst.
    pub(super) fn record_arrival(&mut self, now: Instant) -> bool {
        let Some(before) = self.arrived_at.replace(now) else { return false };
        let gap = now.saturating_duration_since(before).as_secs_f32();
        self.usual_gap += (gap - self.usual_gap) * USUAL_WEIGHT;
        self.recent_gap += (gap - self.recent_gap) * RECENT_WEIGHT;
        let is_in_burst = self.recent_gap < self.usual_gap * SHORT_GAP;
        self.calls = (self.calls + 1.0).min(BURST_SHARE_CALLS);
        self.burst_share += (f32::from(is_in_burst) - self.burst_share) / self.calls;
        is_in_burst
    }

    pub(super) fn record_rejection(&mut self, is_in_burst: bool, now: Instant) {
        if self.calls < MIN_CALLS {
            return;
        }
        let by_chance = self.burst_share.clamp(MIN_BURST_SHARE, REJECTED_IN_BURSTS);
        let ratio = if is_in_burst {
            REJECTED_IN_BURSTS / by_chance
        } else {
            (1.0 - REJECTED_IN_BURSTS) / (1.0 - by_chance)
        };
        self.evidence = (self.evidence * EVIDENCE_KEPT + ratio.ln()).clamp(0.0, MAX_EVIDENCE);
        self.detected_until = (self.evidence >= THRESHOLD).then(|| now + HOLD);
    }

    pub(super) fn is_detected(&self, now: Instant) -> bool {
        self.detected_until > Some(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rejections_that_depend_on_bursts_are_a_limit() {
        for (burst, is_limit) in [(10, true), (10, false), (30, false), (100, false)] {
            let mut detector = RateLimitDetector::default();
            let mut now = Instant::now();
            let mut was_detected = false;
            for call in 0..5000 {
                now += Duration::from_millis(if call % burst == 0 { 500 } else { 1 });
                let is_in_burst = detector.record_arrival(now);
                let is_rejected = if is_limit { call % burst >= 7 } else { call % 17 == 0 };
                if is_rejected {
                    detector.record_rejection(is_in_burst, now);
                }
                // the first bursts are more than usual, whatever is rejected
                was_detected |= call > 1000 && detector.is_detected(now);
            }
            assert_eq!(was_detected, is_limit, "bursts of {burst}");
        }
    }
}
