//! Derives an endpoint's load from the calls that it gets.

mod abandoned;
mod affected_callers;
mod overload;
mod queue;
mod quota;
mod shed_limit;

pub(crate) use overload::return_time;

use crate::failure_rate::FailureRate;
use crate::load_report::LoadReport;
use crate::pace::pace;
use abandoned::{AbandonCause, AbandonClassifier};
use affected_callers::AffectedCallers;
use overload::{NEUTRAL_SCORE, OverloadDetector};
use queue::QueueDetector;
use quota::QuotaDetector;
use shed_limit::ShedLimit;
use std::time::{Duration, Instant};

/// How long after its last call a local caller still has priority.
const LOCAL_CALLER_MEMORY: Duration = Duration::from_secs(10);
/// A call that is shed from a long queue counts this little for spreading. Costs see such a queue
/// in time, and move fewer calls.
const LONG_QUEUE_WEIGHT: f64 = 0.1;
/// A caller with fewer waiting calls on average cannot tell the load from its own.
const MIN_OWN_CONCURRENCY: f64 = 0.5;
/// Fewer recent failures are no reason to warn a caller.
const MIN_FAILURES: f64 = 2.0;

/// What the result of a call says about its endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// A response that reports no problem of the server.
    Succeeded,
    /// A response that blames the request, such as 404. It counts as a success, but its speed must
    /// not attract calls.
    ClientError,
    /// A server error, a reset or a timeout.
    Failed,
    /// 503 or `UNAVAILABLE`: a fault, or overload.
    Unavailable,
    /// 429 or `RESOURCE_EXHAUSTED`: a fault, overload, or the caller's quota.
    Throttled,
    /// The caller left before the response.
    Abandoned,
    /// A policy or quota refuses this caller. That must neither repel nor attract its calls.
    Refused,
    /// Nothing, as when the connection was never established.
    Unknown,
}

impl CallOutcome {
    /// Whether the caller got an error from the endpoint.
    pub fn is_error(self) -> bool {
        matches!(self, Self::Failed | Self::Unavailable | Self::Throttled)
    }
}

/// A call that waits for its response.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct WaitingCall {
    /// The number of calls that were waiting when it arrived.
    pub(crate) ahead: u32,
    /// How many standard deviations the load was above its mean then.
    load_score: f64,
}

/// Estimates the load on one port of an endpoint. The server's sidecar runs it on the calls of all
/// callers. A caller runs it on its own calls if it gets no reports.
#[derive(Debug, Default)]
pub struct LoadEstimator {
    /// It sees the calls of one caller only, so a few of them prove no queue.
    pub(crate) is_partial: bool,
    waiting: u32,
    abandoned: AbandonClassifier,
    queue: QueueDetector,
    limit: ShedLimit,
    quota: QuotaDetector,
    overload: OverloadDetector,
    /// The spread comes from throttled calls, and a quota may yet explain them.
    may_be_quota: bool,
    failures: FailureRate,
    affected_callers: AffectedCallers,
    local_callers_until: Option<Instant>,
}

impl LoadEstimator {
    /// Counts a new call, until [`finish`](Self::finish).
    pub fn arrive(&mut self, now: Instant) -> WaitingCall {
        let load_score = self.overload.record_arrival(self.waiting, now);
        WaitingCall { load_score, ..self.begin() }
    }

    /// Like [`arrive`](Self::arrive), for a call that will end in [`cancel`](Self::cancel).
    pub(crate) fn begin(&mut self) -> WaitingCall {
        let call = WaitingCall { ahead: self.waiting, load_score: 0.0 };
        self.waiting = self.waiting.saturating_add(1);
        call
    }

    /// Records that a caller is in the endpoint's own cluster.
    pub fn record_local_caller(&mut self, now: Instant) {
        self.local_callers_until = Some(now + LOCAL_CALLER_MEMORY);
    }

    /// Records how the wait of `call` ended after `elapsed`, and returns the report for its
    /// response. `caller` is the same for all calls of one client identity.
    pub fn finish(
        &mut self,
        call: WaitingCall,
        caller: u64,
        outcome: CallOutcome,
        elapsed: Duration,
        now: Instant,
    ) -> LoadReport {
        self.cancel();
        let ahead = f64::from(call.ahead);
        let seconds = elapsed.as_secs_f64();
        let mut is_explained = false;
        match outcome {
            CallOutcome::Succeeded | CallOutcome::ClientError => {
                self.abandoned.record_success(seconds, now);
                self.failures.record(false, now);
                self.quota.record_served(caller);
                is_explained = self.quota.is_over_quota(caller, now);
                self.limit.record_served(ahead, now + elapsed);
                self.queue.record(seconds, ahead, now);
                if !self.is_partial {
                    self.queue.detect_short(seconds, self.waiting.into(), now);
                }
                self.quota.baseline = self.queue.baseline;
                self.failures.time_scale = self.queue.baseline;
            }
            CallOutcome::Abandoned => self.record_abandoned(call, caller, seconds, now),
            CallOutcome::Throttled if self.quota.explains(caller, now) => {
                is_explained = true;
                if std::mem::take(&mut self.may_be_quota) {
                    self.overload.retract();
                }
            }
            CallOutcome::Throttled | CallOutcome::Unavailable => {
                // shedding takes less time than the work that it saves
                let is_fast = seconds < self.queue.latency / 2.0;
                is_explained = is_fast && self.limit.explains(ahead, self.queue.ahead, now);
                self.may_be_quota = outcome == CallOutcome::Throttled
                    && (self.may_be_quota || self.overload.spread() == 0.0);
                let is_foreseeable = is_fast && self.queue.is_long(ahead);
                self.record_loss(
                    call.load_score,
                    if is_foreseeable { LONG_QUEUE_WEIGHT } else { 1.0 },
                );
            }
            CallOutcome::Failed | CallOutcome::Refused | CallOutcome::Unknown => {}
        }
        if outcome.is_error() && !is_explained {
            self.record_failure(caller, now);
        }
        LoadReport { is_explained, ..self.report(caller, now) }
    }

    fn record_abandoned(&mut self, call: WaitingCall, caller: u64, seconds: f64, now: Instant) {
        match self.abandoned.classify(seconds, self.queue.baseline, now) {
            AbandonCause::Queue => self.record_loss(call.load_score, 1.0),
            // such a call times out whatever the load is when it arrives
            AbandonCause::Backlog => self.record_loss(call.load_score.max(NEUTRAL_SCORE), 1.0),
            AbandonCause::Hang if !self.is_partial => self.record_failure(caller, now),
            AbandonCause::Hang | AbandonCause::Cancelled => {}
        }
        if seconds > self.queue.latency {
            self.queue.record(seconds, call.ahead.into(), now);
        }
    }

    fn record_failure(&mut self, caller: u64, now: Instant) {
        self.failures.covers_all_callers = !self.is_partial;
        self.failures.record(true, now);
        self.affected_callers.record(caller);
    }

    fn record_loss(&mut self, mut score: f64, weight: f64) {
        if self.is_partial && self.queue.baseline_ahead < MIN_OWN_CONCURRENCY {
            score = self.overload.assumed_score(score);
        }
        self.overload.record_loss(score, weight, self.queue.baseline);
    }

    /// Records that a call failed after a successful response head.
    pub fn record_late_failure(&mut self, caller: u64, outcome: CallOutcome, now: Instant) {
        if outcome == CallOutcome::Throttled && self.quota.explains(caller, now) {
            return;
        }
        self.affected_callers.record(caller);
        self.failures.failures = (self.failures.failures + 1.0).min(self.failures.calls);
    }

    /// The report for a successful head whose call keeps waiting for the start of the body.
    pub fn early_report(&self, caller: u64, now: Instant) -> LoadReport {
        LoadReport {
            waiting: self.waiting.saturating_sub(1),
            is_explained: self.quota.is_over_quota(caller, now),
            ..self.report(caller, now)
        }
    }

    /// Ends a wait without learning from it.
    pub(crate) fn cancel(&mut self) {
        self.waiting = self.waiting.saturating_sub(1);
    }

    pub(crate) fn waiting(&self) -> u32 {
        self.waiting
    }

    #[expect(clippy::cast_possible_truncation, reason = "the casts saturate")]
    fn report(&self, caller: u64, now: Instant) -> LoadReport {
        LoadReport {
            waiting: self.waiting,
            latency: self.queue.latency,
            baseline: self.queue.baseline,
            delay_per_call: self.queue.delay_per_call(now),
            limit: (self.limit.get(pace(self.queue.baseline), now) + 0.5) as u16,
            failures: (self.failures.failures + 0.5) as u8,
            calls: (self.failures.calls + 0.5) as u8,
            is_explained: false,
            may_fail_caller: self.failures.failures > MIN_FAILURES
                && self.overload.spread() == 0.0
                && self.affected_callers.may_include(caller),
            has_local_callers: self.local_callers_until > Some(now),
            spread: self.overload.spread(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use CallOutcome::{Succeeded, Throttled};

    #[test]
    fn rejections_in_trailers_are_failures_unless_only_one_caller_gets_them() {
        for is_quota in [true, false] {
            let now = Instant::now();
            let mut estimator = LoadEstimator::default();
            let mut report = LoadReport::default();
            for caller in [1, 2].repeat(20) {
                let call = estimator.begin();
                report = estimator.finish(call, caller, Succeeded, Duration::ZERO, now);
                if caller == 2 || !is_quota {
                    estimator.record_late_failure(caller, Throttled, now);
                }
            }
            assert_eq!(report.is_explained, is_quota);
            assert_eq!(report.failures <= 1, is_quota, "{report:?}");
        }
    }
}
