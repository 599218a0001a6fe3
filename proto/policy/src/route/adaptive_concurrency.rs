//! As many requests at once as a backend answers without a queue.
//!
//! A server has room for so many requests; more only wait, and the time that requests take says so. The limit follows that time, by its
//! gradient as in Netflix's `concurrency-limits`: the least time that was seen lately, divided by the time now. AIMD would need errors
//! to learn anything, and a server with a long queue makes none until it is too late; Vegas corrects by one at a time, which is slow
//! for limits of hundreds.

use std::time::{Duration, Instant};

/// The limit before anything is known.
const INITIAL_LIMIT: f64 = 20.0;
/// It never is less: with a single request at a time nothing could be learned about two.
const MIN_LIMIT: f64 = 4.0;
/// It never is more, so that it comes down soon from where an idle backend let it go.
const MAX_LIMIT: f64 = 10_000.0;
/// A round ends when it took so long, and as long as a request takes, and had so many answers: the mean of fewer is chance.
const MIN_ROUND_DURATION: Duration = Duration::from_millis(100);
const MIN_ROUND_SAMPLES: u32 = 10;
/// A backend may take so much longer than its best before that counts as a queue.
const TOLERANCE: f64 = 1.2;
/// The limit shrinks at most so much in a round, and so much when requests are refused or time out.
const MIN_GRADIENT: f64 = 0.5;
const SHRINK_ON_LOSS: f64 = 0.9;
/// The best time is measured again after this. It may have become another.
const BASELINE_INTERVAL: Duration = Duration::from_secs(10);
/// What a round counts that was better than the best time.
const BASELINE_SMOOTHING: f64 = 0.1;
/// So much of the limit is let through while that is measured at a backend that has too much to do.
const MEASURE_FRACTION: f64 = 0.25;

/// A limit on the requests to one backend that finds its own value.
#[derive(Clone, Debug)]
pub struct AdaptiveLimit {
    limit: f64,
    in_flight: u32,
    /// The mean time of a round without a queue, in seconds.
    baseline: Option<f64>,
    measured_at: Instant,
    phase: LimitPhase,
    round: SampleRound,
}

/// The best time of a backend that always has a queue is only seen without it: less is let through, first until the queue is gone,
/// then for a round that counts. Where nobody is turned away there is no such need, and nobody is turned away for it.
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
    /// Somebody was turned away.
    saturated: bool,
    /// The most that were in flight.
    peak: u32,
}

impl SampleRound {
    fn new(since: Instant) -> Self {
        Self { since, samples: 0, seconds: 0.0, lost: false, saturated: false, peak: 0 }
    }
}

impl AdaptiveLimit {
    /// Nothing is known yet.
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

    /// Lets a request pass, if there is room. Its end is told with
    /// [`record_response`](Self::answered), [`lost`](Self::lost) or
    /// [`record_cancel`](Self::abandoned), once.
    pub fn admit(&mut self) -> bool {
        let allowed = self.in_flight < self.limit();
        if allowed {
            self.in_flight += 1;
            self.round.peak = self.round.peak.max(self.in_flight);
        }
        self.round.saturated |= !allowed;
        allowed
    }

    /// A request was answered after `took`.
    pub fn record_response(&mut self, latency: Duration, now: Instant) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.round.samples += 1;
        self.round.seconds += latency.as_secs_f64();
        self.finish_round(now);
    }

    /// A request was refused because there is too much to do, or got no answer in time.
    pub fn record_loss(&mut self, now: Instant) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.round.samples += 1;
        self.round.lost = true;
        self.finish_round(now);
    }

    /// A request ended in a way that says nothing of the backend: its caller went away.
    pub fn record_cancel(&mut self) {
        self.in_flight = self.in_flight.saturating_sub(1);
    }

    /// How many requests may be under way at once.
    pub fn limit(&self) -> u32 {
        let part = if self.phase == LimitPhase::Track { 1.0 } else { MEASURE_FRACTION };
        #[expect(clippy::cast_possible_truncation, reason = "at most MOST")]
        let limit = (self.limit * part).max(MIN_LIMIT) as u32;
        limit
    }

    fn finish_round(&mut self, now: Instant) {
        let round = self.round;
        let mean = round.seconds / f64::from(round.samples.max(1));
        let passed = now.saturating_duration_since(round.since);
        if round.samples < MIN_ROUND_SAMPLES || passed < MIN_ROUND_DURATION || passed.as_secs_f64() < mean {
            return;
        }
        self.round = SampleRound::new(now);
        self.round.peak = self.in_flight;
        if round.lost {
            self.limit = (self.limit * SHRINK_ON_LOSS).max(MIN_LIMIT);
            self.phase = LimitPhase::Track;
            return;
        }
        let is_due =
            self.baseline.is_none() || now.saturating_duration_since(self.measured_at) >= BASELINE_INTERVAL;
        match self.phase {
            LimitPhase::Drain => self.phase = LimitPhase::Measure,
            LimitPhase::Track if is_due && round.saturated => self.phase = LimitPhase::Drain,
            LimitPhase::Track if !is_due => self.adjust_limit(mean, round.peak),
            LimitPhase::Measure | LimitPhase::Track => {
                (self.baseline, self.measured_at, self.phase) = (Some(mean), now, LimitPhase::Track);
            }
        }
    }

    fn adjust_limit(&mut self, mean: f64, peak: u32) {
        // a better time is believed slowly: the least of many means is chance, too
        let baseline =
            self.baseline.map_or(mean, |baseline| baseline + (mean - baseline).min(0.0) * BASELINE_SMOOTHING);
        self.baseline = Some(baseline);
        let gradient = if mean > 0.0 { (TOLERANCE * baseline / mean).clamp(MIN_GRADIENT, 1.0) } else { 1.0 };
        // room for a small queue, so that the server always has something to do and the limit can grow
        let next = (self.limit * gradient + self.limit.sqrt()).clamp(MIN_LIMIT, MAX_LIMIT);
        let needed = f64::from(peak) * 2.0 >= self.limit;
        if needed || next < self.limit {
            self.limit = next;
        }
    }
}

#[cfg(test)]
mod tests;
