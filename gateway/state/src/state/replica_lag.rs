//! Tracks how far this replica lags behind the other gateways. No I/O.

use causeway_model::Revision;
use std::time::{Duration, Instant};

/// How many revisions this replica is behind, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaLag {
    /// Number of missing revisions.
    pub revisions: u64,
    /// How long the oldest of them has been missing.
    pub duration: Duration,
}

/// Tracks the oldest missing revision and when it was first seen.
#[derive(Debug, Default)]
pub(super) struct LagTracker {
    missing: Option<(Revision, Instant)>,
    newest: Revision,
}

impl LagTracker {
    /// Records the `applied` revision and the `newest` one reported by any gateway. A replica that
    /// keeps up soon reaches each reported revision, however many follow.
    pub(super) fn observe(&mut self, now: Instant, applied: Revision, newest: Revision) {
        self.newest = newest;
        let reached = self.missing.is_none_or(|(missing, _)| applied >= missing);
        if reached {
            self.missing = (newest > applied).then_some((newest, now));
        }
    }

    /// The current lag, if any.
    pub(super) fn lag(&self, now: Instant, applied: Revision) -> Option<ReplicaLag> {
        let (missing, since) = self.missing.filter(|(missing, _)| applied < *missing)?;
        let revisions = self.newest.max(missing).0 - applied.0;
        Some(ReplicaLag { revisions, duration: now.saturating_duration_since(since) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_keeps_up_has_little_lag_under_constant_writes() {
        let mut behind = LagTracker::default();
        let start = Instant::now();
        let mut longest = Duration::ZERO;
        for step in 0..1000u64 {
            let now = start + Duration::from_millis(250 * step);
            behind.observe(now, Revision(step * 10), Revision(step * 10 + 7));
            let lag = behind.lag(now, Revision(step * 10)).unwrap();
            longest = longest.max(lag.duration);
        }
        assert!(longest <= Duration::from_millis(250), "{longest:?}");
    }

    #[test]
    fn a_stalled_replica_is_behind() {
        let mut behind = LagTracker::default();
        let start = Instant::now();
        for step in 0..=40u64 {
            behind.observe(
                start + Duration::from_millis(250 * step),
                Revision(5),
                Revision(6 + step),
            );
        }
        let end = start + Duration::from_secs(10);
        let lag = ReplicaLag { revisions: 41, duration: Duration::from_secs(10) };
        assert_eq!(behind.lag(end, Revision(5)), Some(lag));
        assert_eq!(behind.lag(end, Revision(6)), None, "it moves again");
        behind.observe(end, Revision(46), Revision(46));
        assert_eq!(behind.lag(end, Revision(46)), None);
    }
}
