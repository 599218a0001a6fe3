//! Derives an endpoint's load from the calls that it gets.

mod queue;
mod quota;
mod rate_limit;
mod shed_limit;

use crate::failure_rate::FailureRate;
use crate::load_report::LoadReport;
use crate::pace::pace;
use queue::QueueDetector;
use quota::QuotaDetector;
use rate_limit::RateLimitDetector;
use shed_limit::ShedLimit;
use std::time::{Duration, Instant};

/// How long after its last call a local caller still has priority.
const LOCAL_CALLER_MEMORY: Duration = Duration::from_secs(10);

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
    is_in_burst: bool,
}

/// Estimates the load on one port of an endpoint. The server's sidecar runs it on the calls of all
/// callers. A caller runs it on its own calls if it gets no reports.
#[derive(Debug, Default)]
pub struct LoadEstimator {
    /// It sees the calls of one caller only, so a few of them prove no queue.
    pub(crate) is_partial: bool,
    waiting: u32,
    queue: QueueDetector,
    limit: ShedLimit,
    quota: QuotaDetector,
    rate_limit: RateLimitDetector,
    failures: FailureRate,
    local_callers_until: Option<Instant>,
}

impl LoadEstimator {
    /// Counts a new call, until [`finish`](Self::finish).
    pub fn begin(&mut self) -> WaitingCall {
        let call = WaitingCall { ahead: self.waiting, is_in_burst: false };
        self.waiting = self.waiting.saturating_add(1);
        call
    }

    /// Like [`begin`](Self::begin), for an estimator that sees the arrivals of all callers.
    pub fn arrive(&mut self, now: Instant) -> WaitingCall {
        WaitingCall { is_in_burst: self.rate_limit.record_arrival(now), ..self.begin() }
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
            CallOutcome::Abandoned if seconds > self.queue.latency => {
                self.queue.record(seconds, ahead, now);
            }
            CallOutcome::Throttled if self.quota.explains(caller, now) => is_explained = true,
            CallOutcome::Throttled | CallOutcome::Unavailable => {
                // shedding takes less time than the work that it saves
                is_explained = seconds < self.queue.latency / 2.0
                    && self.limit.explains(ahead, self.queue.ahead, now);
            }
            CallOutcome::Failed
            | CallOutcome::Abandoned
            | CallOutcome::Refused
            | CallOutcome::Unknown => {}
        }
        if outcome.is_error() && !is_explained {
            self.failures.record(true, now);
        }
        let is_shed = matches!(outcome, CallOutcome::Throttled | CallOutcome::Unavailable);
        if is_shed && !is_explained {
            self.rate_limit.record_rejection(call.is_in_burst, now);
        }
        LoadReport { is_explained, ..self.report(now) }
    }

    /// Records that a call failed after a successful response head.
    pub fn record_late_failure(&mut self, caller: u64, outcome: CallOutcome, now: Instant) {
        if outcome == CallOutcome::Throttled && self.quota.explains(caller, now) {
            return;
        }
        self.failures.failures = (self.failures.failures + 1.0).min(self.failures.calls);
    }

    /// The report for a successful head whose call keeps waiting for the start of the body.
    pub fn early_report(&self, caller: u64, now: Instant) -> LoadReport {
        LoadReport {
            waiting: self.waiting.saturating_sub(1),
            is_explained: self.quota.is_over_quota(caller, now),
            ..self.report(now)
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
    fn report(&self, now: Instant) -> LoadReport {
        LoadReport {
            waiting: self.waiting,
            latency: self.queue.latency,
            baseline: self.queue.baseline,
            delay_per_call: self.queue.delay_per_call(now),
            limit: (self.limit.get(pace(self.queue.baseline), now) + 0.5) as u16,
            failures: (self.failures.failures + 0.5) as u8,
            calls: (self.failures.calls + 0.5) as u8,
            is_explained: false,
            has_local_callers: self.local_callers_until > Some(now),
            sheds_bursts: self.rate_limit.is_detected(now),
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
