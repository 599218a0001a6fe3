//! Decides which share of an endpoint's calls should be spread over all localities.
//!
//! A call is lost if it is shed or times out in a queue. Overload loses the calls that arrive at a
//! high load, and a fault hits all calls alike. A cumulative sum (Page, 1954) tells them apart. An
//! integral controller then raises the share with each loss, and lowers it with time.

use crate::pace::pace;
use std::time::Instant;

/// The usual load covers this many calls.
const WINDOW: f64 = 100.0;
/// The weight of one call in the recent gap between calls.
const RECENT_WEIGHT: f64 = 0.25;
const MIN_GAP: f64 = 1e-6;
/// Keeps jitter among evenly spaced calls from counting as load.
const MIN_VARIANCE: f64 = 0.02;
/// The first calls say little about the variance. This is added, divided by their number squared.
const PRIOR_VARIANCE: f64 = 16.0;
const MAX_SCORE: f64 = 2.5;
/// A loss at this score is evidence neither for overload nor for a fault.
pub(super) const NEUTRAL_SCORE: f64 = 0.5;
/// The evidence that is needed, and the range that is kept.
const THRESHOLD: f64 = 1.0;
const MIN_EVIDENCE: f64 = -10.0;
const MAX_EVIDENCE: f64 = 6.0;
/// The time constant of the evidence, in return times.
const EVIDENCE_MEMORY: f64 = 7.0;
/// The controller settles at one loss in this many calls, or fewer.
const CALLS_PER_LOSS: f64 = 500.0;
/// The limits of [`return_time`].
const MIN_RETURN_TIME: f64 = 45.0;
const MAX_RETURN_TIME: f64 = 3600.0;
/// Above 1, so that all calls stay spread between frequent losses.
const MAX_SPREAD: f64 = 1.2;
const MOSTLY_SPREAD: f64 = 0.7;

/// The seconds in which the spread falls from 1 to 0, if a result takes `time_scale` seconds.
pub(crate) fn return_time(time_scale: f64) -> f64 {
    (time_scale * CALLS_PER_LOSS).clamp(MIN_RETURN_TIME, MAX_RETURN_TIME)
}

#[derive(Debug, Default)]
pub(super) struct OverloadDetector {
    arrived_at: Option<Instant>,
    calls: f64,
    /// In seconds.
    usual_gap: f64,
    recent_gap: f64,
    /// Of the load: the logarithm of the arrival rate times the concurrency.
    mean: f64,
    variance: f64,
    /// Positive for overload, negative for a fault.
    evidence: f64,
    spread: f64,
    /// How much `spread` falls per second.
    return_rate: f64,
    /// The usual response time at the latest loss, in seconds.
    baseline: f64,
}

impl OverloadDetector {
    /// Records a call that finds `ahead` others. Returns the standard score of the load.
    pub(super) fn record_arrival(&mut self, ahead: u32, now: Instant) -> f64 {
        let Some(before) = self.arrived_at.replace(now) else { return 0.0 };
        let gap = now.saturating_duration_since(before).as_secs_f64();
        self.spread = (self.spread - gap * self.return_rate).max(0.0);
        self.evidence *= (1.0 - gap * self.return_rate / EVIDENCE_MEMORY).max(0.0);

        self.calls = (self.calls + 1.0).min(WINDOW);
        let weight = 1.0 / self.calls;
        self.usual_gap += (gap - self.usual_gap) * weight;
        self.recent_gap += (gap - self.recent_gap) * weight.max(RECENT_WEIGHT);
        if self.spread > 0.0 {
            // the usual gap at the loss may have included an idle time
            self.return_rate = self.return_rate.max(self.current_return_rate());
        }
        let load = ((f64::from(ahead) + 1.0) / self.recent_gap.max(MIN_GAP)).ln();
        if self.calls < 2.0 {
            self.mean = load;
        }
        let deviation = load - self.mean;
        let unknown = (PRIOR_VARIANCE / self.calls.powi(2)).max(MIN_VARIANCE);
        let score = deviation / (self.variance + unknown).sqrt();
        self.mean += deviation * weight;
        self.variance += (deviation * deviation - self.variance) * weight;
        score.clamp(-MAX_SCORE, MAX_SCORE)
    }

    /// Records the loss of a call that arrived at `score`, as `weight` calls. Responses usually
    /// take `baseline` seconds.
    pub(super) fn record_loss(&mut self, score: f64, weight: f64, baseline: f64) {
        self.evidence = (self.evidence + score - NEUTRAL_SCORE).clamp(MIN_EVIDENCE, MAX_EVIDENCE);
        self.baseline = baseline;
        self.return_rate = self.current_return_rate();
        if self.evidence < 0.0 {
            self.spread = 0.0;
        } else if self.evidence >= THRESHOLD {
            let step = CALLS_PER_LOSS * self.usual_gap / (MIN_RETURN_TIME * pace(baseline));
            self.spread = (self.spread + weight * step).min(MAX_SPREAD);
        }
    }

    /// The score for a loss at a load of which little was `measured`. Overload is assumed, until
    /// calls are lost although most are spread.
    pub(super) fn assumed_score(&self, measured: f64) -> f64 {
        let is_untested = self.evidence > -NEUTRAL_SCORE && self.spread < MOSTLY_SPREAD;
        if is_untested { MAX_SCORE } else { measured }
    }

    fn current_return_rate(&self) -> f64 {
        1.0 / return_time(self.baseline.max(self.usual_gap))
    }

    /// Records that the latest losses have turned out to have another cause.
    pub(super) fn retract(&mut self) {
        self.evidence = self.evidence.min(0.0);
        self.spread = 0.0;
    }

    /// From 0 to 1.
    pub(super) fn spread(&self) -> f64 {
        self.spread.min(1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn one_loss_among_the_first_calls_spreads_nothing() {
        let mut detector = OverloadDetector::default();
        let start = Instant::now();
        let arrivals = [0, 400, 500, 520].map(|millis| start + Duration::from_millis(millis));
        let [.., score] = arrivals.map(|now| detector.record_arrival(0, now));
        detector.record_loss(score, 1.0, 0.01);
        assert!(detector.spread() <= 0.0, "{detector:?}");
    }

    #[test]
    fn only_losses_that_depend_on_bursts_spread_calls_and_not_for_long() {
        for (burst, is_limit) in [(10, true), (10, false), (30, false), (100, false)] {
            let mut detector = OverloadDetector::default();
            let mut now = Instant::now();
            let mut was_spread = false;
            for call in 0..5000 {
                now += Duration::from_millis(if call % burst == 0 { 500 } else { 1 });
                let score = detector.record_arrival(0, now);
                let is_rejected = if is_limit { call % burst >= 7 } else { call % 17 == 0 };
                if is_rejected {
                    detector.record_loss(score, 1.0, 0.01);
                }
                // the first bursts are more than usual, whatever is rejected
                was_spread |= call > 1000 && detector.spread() > 0.0;
            }
            assert_eq!(was_spread, is_limit, "bursts of {burst}");
            detector.record_arrival(0, now + Duration::from_secs(60));
            assert!(detector.spread() <= 0.0);
        }
    }
}
