//! What one caller knows about the queue and the failures of an endpoint.

use crate::failure_rate::FailureRate;
use crate::load_estimator::return_time;
use crate::{CallOutcome, LoadEstimator, LoadReport, WaitingCall};
use std::time::{Duration, Instant};

/// Calls risk being shed from this share of an application's limit.
const SAFE_UTILIZATION: f64 = 0.5;
/// Reported failures concern other callers once this one has missed so many that were expected.
const MAX_MISSED_FAILURES: f64 = 3.0;
/// From this failure rate, an endpoint that is not overloaded has a fault.
const FAULTY_RATE: f64 = 0.03;
/// A reported spread stays unchanged for this share of the time in which it falls to 0.
const SPREAD_FRESHNESS: f64 = 0.1;
/// An assumed failure rate counts like this many results.
const ASSUMED_CALLS: f64 = 10.0;
/// Standard deviations between the count of failures and its lower bound.
const CONFIDENCE: f64 = 1.5;
/// A report covers 200 calls. With a wider margin, a fault in 2% of them would never be proven.
const REPORTED_CONFIDENCE: f64 = 1.0;
/// Without reports, each caller pays for its own evidence. It needs less if responses also take
/// [`SLOW_RATIO`] times as long as usual.
const UNREPORTED_CONFIDENCE: f64 = 0.3;
const SLOW_RATIO: f64 = 1.25;
/// Such weak evidence counts for this many seconds.
const SLOW_MEMORY: f64 = 8.0;
/// An endpoint that has been silent for this many timeouts is not merely overloaded.
const MAX_BACKLOG: f64 = 20.0;
/// A rare caller remembers failures for longer, up to this many seconds between its calls.
const MAX_INTERVAL: f64 = 3.0;
/// Failures are persistent if this many recent calls have failed, some of them long ago. They are
/// remembered as by a caller with [`PERSISTENT_INTERVAL`], which makes tries less frequent.
const FEW_FAILURES: u32 = 5;
const PERSISTENT_INTERVAL: f64 = 2.0;

/// The timeouts since the latest success.
#[derive(Clone, Copy, Debug)]
struct ConsecutiveTimeouts {
    count: u32,
    /// When the last one happened, and after how many seconds.
    at: Instant,
    seconds: f64,
}

/// The latest load report of an endpoint, and the caller's own results.
#[derive(Debug, Default)]
pub(crate) struct EndpointLoad {
    pub(crate) report: LoadReport,
    reported_at: Option<Instant>,
    /// This caller's waiting calls at that time.
    own_at_report: u32,
    /// Whether the endpoint's sidecar sends reports. Otherwise they come from `own`.
    sends_reports: bool,
    /// Callers give up because of the reported queue, so the endpoint is not hung.
    pub(crate) is_queue_too_long: bool,
    own: LoadEstimator,
    failures: FailureRate,
    /// `None` until the first refusal.
    refusals: Option<FailureRate>,
    successes_since_failure: Option<u32>,
    /// One bit for each of the latest calls, set if it failed. The lowest is the newest.
    history: u16,
    /// The seconds that the latest successful call took.
    last_latency: f64,
    /// Successful calls in a row that took longer than usual.
    slow_calls: u8,
    /// Whether the queue has caused one of the `timeouts`.
    has_backlog: bool,
    /// Such calls that have not ended yet.
    excused: u32,
    failed_at: Option<Instant>,
    succeeded_at: Option<Instant>,
    timeouts: Option<ConsecutiveTimeouts>,
}

impl EndpointLoad {
    pub(crate) fn begin(&mut self, now: Instant) -> WaitingCall {
        if self.sends_reports { self.own.begin() } else { self.own.arrive(now) }
    }

    /// Ends the wait of `call`. Returns the outcome to hold against the endpoint.
    pub(crate) fn end_wait(
        &mut self,
        call: WaitingCall,
        outcome: CallOutcome,
        elapsed: Duration,
        report: Option<LoadReport>,
        now: Instant,
    ) -> CallOutcome {
        let queued = f64::from(self.report.waiting) * self.report.delay_per_call;
        if outcome == CallOutcome::Abandoned {
            let half = elapsed.as_secs_f64() / 2.0;
            let is_reported = self.sends_reports && queued - self.report.baseline > half;
            // a short queue can cause timeouts before any response reports it
            let is_observed = (call.ahead.max(self.report.waiting) > 1 || self.is_queue_too_long)
                && self.last_latency > half
                && self.last_latency.min(elapsed.as_secs_f64()) > self.report.baseline * SLOW_RATIO;
            self.is_queue_too_long = is_reported || is_observed;
        } else if queued == 0.0 {
            self.is_queue_too_long = false;
        }
        if outcome == CallOutcome::Succeeded {
            self.last_latency = elapsed.as_secs_f64();
            self.has_backlog = false;
            self.timeouts = None;
            self.succeeded_at = Some(now);
            let is_slow = self.last_latency > self.report.baseline * SLOW_RATIO;
            self.slow_calls = if is_slow { self.slow_calls.saturating_add(1) } else { 0 };
        }
        if let Some(report) = report {
            self.own.cancel();
            self.sends_reports = true;
            if report.may_fail_caller && !self.report.may_fail_caller {
                // each of many callers would otherwise need a failure of its own
                self.successes_since_failure = Some(0);
            }
            self.report = report;
        } else if self.sends_reports
            || matches!(outcome, CallOutcome::Refused | CallOutcome::Unknown)
        {
            self.own.cancel();
            return outcome;
        } else {
            self.own.is_partial = true;
            self.report = self.own.finish(call, 0, outcome, elapsed, now);
        }
        self.reported_at = Some(now);
        self.own_at_report = self.own.waiting();
        match outcome {
            _ if !self.report.is_explained => outcome,
            CallOutcome::Throttled if self.report.limit == 0 => CallOutcome::Refused,
            CallOutcome::Throttled | CallOutcome::Unavailable => CallOutcome::Unknown,
            _ => outcome,
        }
    }

    /// Blames the queue for a timeout after `seconds`, unless there is a fault or long silence.
    pub(crate) fn assume_queue(&mut self, seconds: f64, now: Instant) {
        let is_alive = self.succeeded_at.is_some_and(|at| {
            now.saturating_duration_since(at).as_secs_f64() < seconds * MAX_BACKLOG
        });
        self.is_queue_too_long |= is_alive && !self.has_confirmed_fault();
    }

    /// Counts a timeout after `seconds` as load, if the queue explains it. As a failure, it would
    /// keep all calls away long after the queue is gone, and they would overload the next endpoint.
    /// Returns the number of timeouts in a row.
    pub(crate) fn record_timeout(&mut self, seconds: f64, now: Instant) -> u32 {
        let count = self.timeouts.map_or(1, |earlier| earlier.count.saturating_add(1));
        self.timeouts = Some(ConsecutiveTimeouts { count, at: now, seconds });
        if self.is_queue_too_long && self.sends_reports && self.age(now) < seconds * MAX_BACKLOG {
            self.has_backlog = true;
            self.excused += 1;
            if self.report.delay_per_call == 0.0 {
                self.report.delay_per_call = seconds / (self.waiting(1.0) + 1.0);
            }
        }
        count
    }

    /// The seconds of work that abandoned calls have left behind. No report includes them.
    pub(crate) fn backlog(&self, memory: f64, now: Instant) -> f64 {
        if !self.has_backlog {
            return 0.0;
        }
        let Some(ConsecutiveTimeouts { at, seconds, .. }) = self.timeouts else { return 0.0 };
        let age = now.saturating_duration_since(at).as_secs_f64();
        seconds * (-age / memory.max(seconds)).exp()
    }

    /// `interval` is the usual time between calls to the service, in seconds.
    pub(crate) fn record_outcome(&mut self, outcome: CallOutcome, interval: f64, now: Instant) {
        if outcome == CallOutcome::Failed && self.excused > 0 {
            self.excused -= 1;
            return;
        }
        let is_refused = outcome == CallOutcome::Refused;
        if is_refused || self.refusals.is_some() {
            let earlier = FailureRate { failures: 0.0, ..self.failures };
            self.refusals.get_or_insert(earlier).record(is_refused, now);
        }
        if outcome.is_error() {
            self.failures.record(true, now);
            let is_persistent = self.history.count_ones() >= FEW_FAILURES
                && self.failures.failures < FEW_FAILURES.into();
            let interval = if is_persistent { interval.max(PERSISTENT_INTERVAL) } else { interval };
            self.failures.time_scale = self.report.baseline.max(interval.min(MAX_INTERVAL));
            self.failed_at = Some(now);
            self.history = self.history << 1 | 1;
            self.successes_since_failure = Some(0);
        } else if outcome == CallOutcome::Succeeded {
            self.failures.record(false, now);
            self.history <<= 1;
            self.successes_since_failure =
                self.successes_since_failure.map(|count| count.saturating_add(1));
        }
    }

    /// The share of this caller's calls that the endpoint refuses, and `other` would not.
    pub(crate) fn added_refusals(&self, other: &Self, now: Instant) -> f64 {
        if !self.has_proven_refusals(now) {
            return 0.0;
        }
        let rate = |load: &Self| load.refusals.map_or(0.0, |refusals| refusals.mean(now));
        (rate(self) - rate(other)).max(0.0)
    }

    /// Whether it has refused enough calls to rule out chance.
    fn has_proven_refusals(&self, now: Instant) -> bool {
        self.refusals.is_some_and(|refusals| {
            refusals.lower_bound(CONFIDENCE, now) > 0.0 || refusals.mean(now) > 0.5
        })
    }

    /// Forgets the failures if they were all in a row. Otherwise one success proves nothing.
    pub(crate) fn end_outage(&mut self) {
        if self.history.trailing_ones() == self.history.count_ones() {
            self.failures = FailureRate::default();
            self.successes_since_failure = None;
        }
    }

    /// The share of its calls that should be spread over all localities.
    pub(crate) fn spread(&self, now: Instant) -> f64 {
        let reported = self.report.spread;
        if reported == 0.0 {
            return 0.0;
        }
        let fallen = self.age(now) / return_time(self.report.baseline);
        (reported * (1.0 + SPREAD_FRESHNESS) - fallen).clamp(0.0, reported)
    }

    /// The calls that it probably still works on, including those that have timed out.
    pub(crate) fn queue_length(&self, now: Instant) -> f64 {
        let remaining = |age: f64, duration: f64| (-age / duration.max(0.001)).exp();
        let abandoned = self.timeouts.map_or(0.0, |ConsecutiveTimeouts { count, at, seconds }| {
            f64::from(count) * remaining(now.saturating_duration_since(at).as_secs_f64(), seconds)
        });
        self.waiting(remaining(self.age(now), self.report.latency)) + abandoned
    }

    /// Whether it fails calls for another reason than overload.
    pub(crate) fn is_faulty(&self, now: Instant) -> bool {
        let sheds = self.report.spread > 0.0 && self.history.trailing_ones() < FEW_FAILURES;
        if sheds || self.is_queue_too_long {
            return false;
        }
        let reported = self.reported_failures().lower_bound(CONFIDENCE, now);
        self.proven_failure_rate(now).max(reported) >= FAULTY_RATE
    }

    /// Whether its sidecar reports failures that concern this caller.
    pub(crate) fn has_confirmed_fault(&self) -> bool {
        self.sends_reports && self.report.may_fail_caller
    }

    pub(crate) fn has_report(&self) -> bool {
        self.reported_at.is_some()
    }

    /// The age of the report in seconds; infinite without one.
    pub(crate) fn age(&self, now: Instant) -> f64 {
        self.reported_at.map_or(f64::INFINITY, |at| now.saturating_duration_since(at).as_secs_f64())
    }

    /// Whether the endpoint has reported a standing queue or a limit, or has a backlog.
    pub(crate) fn is_congested(&self) -> bool {
        self.report.delay_per_call > 0.0 || self.report.limit > 0 || self.has_backlog
    }

    /// The calls that a new one would find waiting. As in C3 (Suresh et al., 2015), the caller's
    /// own are current. Those of others count by the `freshness` of the report, from 0 to 1.
    pub(crate) fn waiting(&self, freshness: f64) -> f64 {
        let others = f64::from(self.report.waiting) - f64::from(self.own_at_report);
        (others * freshness + f64::from(self.own.waiting())).max(0.0)
    }

    /// How close a call that finds `waiting` others is to being shed: 0 if safe, 1 at the limit.
    pub(crate) fn shed_risk(&self, waiting: f64) -> f64 {
        if self.report.limit == 0 {
            return 0.0;
        }
        let utilization = waiting / f64::from(self.report.limit);
        let risk = (utilization - SAFE_UTILIZATION) / (1.0 - SAFE_UTILIZATION);
        risk.max(0.0).powi(3)
    }

    /// The failure rate that is certain enough to leave the endpoint. The reported rate only
    /// counts if this caller is affected too: others may send requests that fail anywhere.
    pub(crate) fn proven_failure_rate(&self, now: Instant) -> f64 {
        let Some(successes) = self.successes_since_failure else { return 0.0 };
        let is_slow = !self.sends_reports && self.slow_calls > 1 && self.age(now) < SLOW_MEMORY;
        let confidence = if is_slow { UNREPORTED_CONFIDENCE } else { CONFIDENCE };
        let own = self.failures.lower_bound(confidence, now);
        let confidence = if self.has_confirmed_fault() { REPORTED_CONFIDENCE } else { CONFIDENCE };
        let reported = self.reported_failures().lower_bound(confidence, now);
        if f64::from(successes) * reported < MAX_MISSED_FAILURES { own.max(reported) } else { own }
    }

    /// The failure rate to expect when moving calls to the endpoint.
    pub(crate) fn likely_failure_rate(&self, now: Instant) -> f64 {
        self.failures.mean(now).max(self.reported_failures().mean(now))
    }

    /// The seconds since a call of this caller failed, or else the age of the report.
    pub(crate) fn failure_age(&self, now: Instant) -> f64 {
        self.failed_at.map_or(self.age(now), |at| now.saturating_duration_since(at).as_secs_f64())
    }

    /// How far an assumption outweighs the results, from 0 to 1, if the endpoint has failed too.
    pub(crate) fn uncertainty(&self, now: Instant) -> f64 {
        if self.history == 0 {
            return 0.0;
        }
        let calls = self.failures.recent_calls(now).max(self.reported_failures().recent_calls(now));
        ASSUMED_CALLS / (ASSUMED_CALLS + calls)
    }

    fn reported_failures(&self) -> FailureRate {
        FailureRate {
            failures: self.report.failures.into(),
            calls: self.report.calls.into(),
            updated: self.reported_at,
            time_scale: self.report.baseline,
            covers_all_callers: self.sends_reports,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use CallOutcome::{Failed, Succeeded};

    #[test]
    fn a_trial_does_not_erase_intermittent_failures() {
        for (first, is_erased) in [(Succeeded, true), (Failed, false)] {
            let now = Instant::now();
            let mut load = EndpointLoad::default();
            for outcome in [first, Succeeded, Failed, Failed, Failed] {
                load.record_outcome(outcome, 0.0, now);
            }
            load.end_outage();
            assert_eq!(load.proven_failure_rate(now) == 0.0, is_erased);
        }
    }
}
