//! Adaptive concurrency limit: as many requests as a backend can handle without queueing.
//!
//! Requests beyond a server's capacity queue up, which shows as latency. As in Netflix's
//! `concurrency-limits`, the limit follows the gradient: the recent minimum latency divided by the
//! current latency. AIMD needs errors, which a server with a long queue returns too late. Vegas
//! adjusts by one at a time, which is too slow for limits in the hundreds.

use std::time::{Duration, Instant};

const INITIAL_LIMIT: f64 = 20.0;
/// The limit needs some concurrency to learn whether more is possible.
const MIN_LIMIT: f64 = 4.0;
/// Caps growth, so that the limit comes down quickly after a backend was idle.
const MAX_LIMIT: f64 = 10_000.0;
/// A round lasts at least this long and at least the mean latency. It also needs
/// `MIN_ROUND_SAMPLES` samples, since the mean of fewer is noise.
const MIN_ROUND_DURATION: Duration = Duration::from_millis(100);
const MIN_ROUND_SAMPLES: u32 = 10;
/// Latency up to this multiple of the baseline does not count as queueing.
const TOLERANCE: f64 = 1.2;
/// The strongest decrease per round. `SHRINK_ON_LOSS` applies when requests are refused or time
/// out.
const MIN_GRADIENT: f64 = 0.5;
const SHRINK_ON_LOSS: f64 = 0.9;
/// How often the baseline is measured again, since it can change.
const BASELINE_INTERVAL: Duration = Duration::from_secs(10);
/// The weight of a round that is faster than the baseline.
const BASELINE_SMOOTHING: f64 = 0.1;
/// The fraction of the limit that is admitted while measuring the baseline of a saturated backend.
const MEASURE_FRACTION: f64 = 0.25;

/// A self-adjusting concurrency limit for one backend.
#[derive(Clone, Debug)]
pub struct AdaptiveLimit {
    limit: f64,
    in_flight: u32,
    /// The mean latency without queueing, in seconds.
    baseline: Option<f64>,
    measured_at: Instant,
    phase: LimitPhase,
    round: SampleRound,
}

/// The baseline of a saturated backend is only visible once its queue is gone. The limit is
/// therefore lowered for one round to drain the queue and one to measure. A backend that is not
/// saturated skips this, so measuring never causes refusals there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LimitPhase {
    Track,
    Drain,
    Measure,
}

#[derive(Clone, Copy, Debug)]
struct SampleRound {
    since: Instant,
    samples: u32,
    seconds: f64,
    lost: bool,
    /// Whether a request was refused.
    saturated: bool,
    /// The peak number of in-flight requests.
    peak: u32,
}

impl SampleRound {
    fn new(since: Instant) -> Self {
        Self { since, samples: 0, seconds: 0.0, lost: false, saturated: false, peak: 0 }
    }
}

impl AdaptiveLimit {
    /// Creates a limit without any measurements.
    pub fn new(now: Instant) -> Self {
        Self {
            limit: INITIAL_LIMIT,
            in_flight: 0,
            baseline: None,
            measured_at: now,
            phase: LimitPhase::Track,
            round: SampleRound::new(now),
        }
    }

    /// Admits a request if it is within the limit. Report its end exactly once, with
    /// [`record_response`](Self::record_response), [`record_loss`](Self::record_loss) or
    /// [`record_cancel`](Self::record_cancel).
    pub fn admit(&mut self) -> bool {
        let allowed = self.in_flight < self.limit();
        if allowed {
            self.in_flight += 1;
            self.round.peak = self.round.peak.max(self.in_flight);
        }
        self.round.saturated |= !allowed;
        allowed
    }

    /// Records a response that took `latency`.
    pub fn record_response(&mut self, latency: Duration, now: Instant) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.round.samples += 1;
        self.round.seconds += latency.as_secs_f64();
        self.finish_round(now);
    }

    /// Records a request that was refused due to overload or timed out.
    pub fn record_loss(&mut self, now: Instant) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.round.samples += 1;
        self.round.lost = true;
        self.finish_round(now);
    }

    /// Records that the caller canceled a request, which does not affect the limit.
    pub fn record_cancel(&mut self) {
        self.in_flight = self.in_flight.saturating_sub(1);
    }

    /// The current limit on in-flight requests.
    pub fn limit(&self) -> u32 {
        let part = if self.phase == LimitPhase::Track { 1.0 } else { MEASURE_FRACTION };
        #[expect(clippy::cast_possible_truncation, reason = "at most MAX_LIMIT")]
        let limit = (self.limit * part).max(MIN_LIMIT) as u32;
        limit
    }

    fn finish_round(&mut self, now: Instant) {
        let round = self.round;
        let mean = round.seconds / f64::from(round.samples.max(1));
        let passed = now.saturating_duration_since(round.since);
        if round.samples < MIN_ROUND_SAMPLES
            || passed < MIN_ROUND_DURATION
            || passed.as_secs_f64() < mean
        {
            return;
        }
        self.round = SampleRound::new(now);
        self.round.peak = self.in_flight;
        if round.lost {
            self.limit = (self.limit * SHRINK_ON_LOSS).max(MIN_LIMIT);
            self.phase = LimitPhase::Track;
            return;
        }
        let is_due = self.baseline.is_none()
            || now.saturating_duration_since(self.measured_at) >= BASELINE_INTERVAL;
        match self.phase {
            LimitPhase::Drain => self.phase = LimitPhase::Measure,
            LimitPhase::Track if is_due && round.saturated => self.phase = LimitPhase::Drain,
            LimitPhase::Track if !is_due => self.adjust_limit(mean, round.peak),
            LimitPhase::Measure | LimitPhase::Track => {
                self.baseline = Some(mean);
                self.measured_at = now;
                self.phase = LimitPhase::Track;
            }
        }
    }

    fn adjust_limit(&mut self, mean: f64, peak: u32) {
        // Lower the baseline slowly: the minimum of many means is also noise.
        let baseline = self
            .baseline
            .map_or(mean, |baseline| baseline + (mean - baseline).min(0.0) * BASELINE_SMOOTHING);
        self.baseline = Some(baseline);
        let gradient =
            if mean > 0.0 { (TOLERANCE * baseline / mean).clamp(MIN_GRADIENT, 1.0) } else { 1.0 };
        // Allow a small queue, so that the server stays busy and the limit can grow.
        let next = (self.limit * gradient + self.limit.sqrt()).clamp(MIN_LIMIT, MAX_LIMIT);
        let needed = f64::from(peak) * 2.0 >= self.limit;
        if needed || next < self.limit {
            self.limit = next;
        }
    }
}

#[cfg(test)]
mod tests;
