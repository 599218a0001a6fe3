//! Notices that no upstream answers any more.

use parking_lot::Mutex;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// More than one query causes, with its second round.
const MIN_FAILURES: u32 = 3;
/// How long a failure counts.
const MAX_AGE: Duration = Duration::from_secs(15);

/// The failed upstream queries since the last answer.
#[derive(Debug, Default)]
pub(crate) struct FailureStreak(Mutex<Option<LastFailure>>);

#[derive(Clone, Copy, Debug)]
struct LastFailure {
    count: u32,
    at: Instant,
    upstream: SocketAddr,
    reason: &'static str,
}

impl FailureStreak {
    pub(crate) fn record(&self, upstream: SocketAddr, reason: &'static str, at: Instant) {
        let mut last = self.0.lock();
        let recent = last.filter(|last| at.saturating_duration_since(last.at) < MAX_AGE);
        let count = recent.map_or(1, |last| last.count.saturating_add(1));
        *last = Some(LastFailure { count, at, upstream, reason });
    }

    pub(crate) fn reset(&self) {
        *self.0.lock() = None;
    }

    /// Describes the streak, if it is long and recent.
    pub(crate) fn describe(&self, now: Instant) -> Option<String> {
        let LastFailure { count, at, upstream, reason } = (*self.0.lock())?;
        (count >= MIN_FAILURES && now.saturating_duration_since(at) < MAX_AGE).then(|| {
            format!(
                "{count} DNS queries in a row got no answer, the last from {upstream}: {reason}"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_streak_ends_with_an_answer_or_with_time() {
        let (streak, now) = (FailureStreak::default(), Instant::now());
        let fail = || streak.record(([127, 0, 0, 1], 53).into(), "timeout", now);
        (1..MIN_FAILURES).for_each(|_| fail());
        assert_eq!(streak.describe(now), None);
        fail();
        assert!(streak.describe(now).unwrap().ends_with("127.0.0.1:53: timeout"));
        assert_eq!(streak.describe(now + MAX_AGE), None);
        streak.reset();
        assert_eq!(streak.describe(now), None);
    }
}
