//! Tells one caller's quota from overload, which affects all callers.

use crate::pace::pace;
use std::time::{Duration, Instant};

/// How long the treatment of another caller counts as evidence. An occasional scrape or probe
/// must not be enough.
const MEMORY: Duration = Duration::from_secs(2);
/// The same if it was throttled. A rare caller meets a limit for all callers only now and then.
const SHARED_MEMORY: Duration = Duration::from_secs(30);

/// Which callers an application throttles.
#[derive(Debug, Default)]
pub(super) struct QuotaDetector {
    /// The usual response time in seconds.
    pub(super) baseline: f64,
    /// The last throttled caller, and when that was.
    throttled: Option<(u64, Instant)>,
    /// When that caller was last throttled before another was served.
    other_served: Option<Instant>,
    other_throttled: Option<Instant>,
}

impl QuotaDetector {
    pub(super) fn record_served(&mut self, caller: u64) {
        if let Some((throttled, at)) = self.throttled
            && throttled != caller
        {
            self.other_served = Some(at);
        }
    }

    /// Records that `caller` was throttled. Returns whether all others are served meanwhile.
    pub(super) fn explains(&mut self, caller: u64, now: Instant) -> bool {
        if let Some((previous, at)) = self.throttled.replace((caller, now))
            && previous != caller
        {
            self.other_throttled = Some(at);
        }
        self.is_over_quota(caller, now)
    }

    /// Whether `caller` is being throttled while all others are served.
    pub(super) fn is_over_quota(&self, caller: u64, now: Instant) -> bool {
        let pace = pace(self.baseline);
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| now < at + MEMORY.mul_f64(pace));
        self.throttled.is_some_and(|(throttled, _)| throttled == caller)
            && is_recent(self.other_served)
            && self.other_throttled.is_none_or(|at| now >= at + SHARED_MEMORY.mul_f64(pace))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_that_a_rare_caller_has_met_too_is_no_quota() {
        let mut quota = QuotaDetector::default();
        let start = Instant::now();
        quota.explains(2, start);
        for (seconds, is_quota) in [(10, false), (40, true)] {
            let now = start + Duration::from_secs(seconds);
            quota.explains(1, now);
            quota.record_served(2);
            assert_eq!(quota.explains(1, now), is_quota);
        }
    }
}
