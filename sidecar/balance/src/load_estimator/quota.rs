//! Tells one caller's quota from overload, which affects all callers.

use std::time::{Duration, Instant};

/// How long the treatment of another caller counts as evidence. An occasional scrape or probe
/// must not be enough.
const MEMORY: Duration = Duration::from_secs(2);

/// Which callers an application throttles.
#[derive(Debug, Default)]
pub(super) struct QuotaDetector {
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
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| now < at + MEMORY);
        self.throttled.is_some_and(|(throttled, _)| throttled == caller)
            && is_recent(self.other_served)
            && !is_recent(self.other_throttled)
    }
}
