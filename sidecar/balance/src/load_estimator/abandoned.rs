//! Guesses why a caller has left before its response, from the times of successful calls.

use std::time::{Duration, Instant};

/// A timeout takes this many times longer than a usual call.
const TIMEOUT_RATIO: f64 = 1.25;
/// In a queue, the latest success has taken at least this share of the timeout.
const QUEUED_SHARE: f64 = 0.4;
/// A hung call takes this many times longer than any success, plus [`MIN_HANG`] seconds.
const HANG_RATIO: f64 = 1.5;
const MIN_HANG: f64 = 0.1;
/// A success after this many seconds may be a long poll.
const LONG_POLL: f64 = 5.0;
/// How long the longest success is remembered.
const MEMORY: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AbandonCause {
    /// The caller has lost interest, or the cause is unknown.
    Cancelled,
    /// It has timed out in a queue.
    Queue,
    /// The same, and no call has succeeded since the last such timeout.
    Backlog,
    /// The application has answered a later call quickly.
    Hang,
}

/// Times are in seconds.
#[derive(Debug, Default)]
pub(super) struct AbandonClassifier {
    latest: f64,
    succeeded_at: Option<Instant>,
    longest: f64,
    longest_until: Option<Instant>,
    has_timed_out: bool,
}

impl AbandonClassifier {
    pub(super) fn record_success(&mut self, seconds: f64, now: Instant) {
        self.latest = seconds;
        self.succeeded_at = Some(now);
        self.has_timed_out = false;
        if seconds > self.longest || self.longest_until < Some(now) {
            self.longest = seconds;
            self.longest_until = Some(now + MEMORY);
        }
    }

    /// Classifies a call that has `waited`, where responses usually take `baseline`.
    pub(super) fn classify(&mut self, waited: f64, baseline: f64, now: Instant) -> AbandonCause {
        let may_be_long_poll = self.longest > waited.max(LONG_POLL);
        if may_be_long_poll || waited <= baseline * TIMEOUT_RATIO {
            return AbandonCause::Cancelled;
        }
        if self.latest > waited * QUEUED_SHARE {
            let is_repeated = std::mem::replace(&mut self.has_timed_out, true);
            return if is_repeated { AbandonCause::Backlog } else { AbandonCause::Queue };
        }
        let was_overtaken = self.succeeded_at.is_some_and(|at| {
            now.saturating_duration_since(at).as_secs_f64() + self.latest < waited
        });
        if was_overtaken && waited > self.longest * HANG_RATIO + MIN_HANG {
            return AbandonCause::Hang;
        }
        AbandonCause::Cancelled
    }
}

#[cfg(test)]
mod tests {
    use super::AbandonCause::{Backlog, Cancelled, Hang, Queue};
    use super::*;

    #[test]
    fn earlier_responses_tell_why_callers_leave_after_two_seconds() {
        for (successes, silence, expected) in [
            ([1.0, 1.8], 0, [Queue, Backlog]),
            ([0.05, 0.05], 0, [Hang; 2]),
            ([0.05, 0.05], 3, [Cancelled; 2]),
            ([30.0, 0.05], 0, [Cancelled; 2]),
            ([30.0, 1.8], 0, [Cancelled; 2]),
        ] {
            let mut classifier = AbandonClassifier::default();
            let now = Instant::now();
            successes.iter().for_each(|seconds| classifier.record_success(*seconds, now));
            let later = now + Duration::from_secs(silence);
            let causes = expected.map(|_| classifier.classify(2.0, 0.05, later));
            assert_eq!(causes, expected, "{successes:?}");
        }
    }
}
