//! The share of recent calls that failed.

use crate::pace::pace;
use std::time::Instant;

/// The counts cover about this many calls, so that a new fault soon outweighs earlier successes.
const WINDOW: f64 = 200.0;
/// The time constant of the counts, in seconds. A full window of failures expires in 45 s.
const MEMORY: f64 = 10.0;
/// A lower rate takes more calls to prove, so a server's counts last longer.
const LOW_RATE: f64 = 0.1;
const LOW_RATE_MEMORY: f64 = 20.0;

/// Exponentially weighted counts of calls and failures.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FailureRate {
    pub(crate) failures: f64,
    pub(crate) calls: f64,
    pub(crate) updated: Option<Instant>,
    /// The seconds that one more result takes, which determine the [`pace`].
    pub(crate) time_scale: f64,
    pub(crate) covers_all_callers: bool,
}

impl FailureRate {
    pub(crate) fn record(&mut self, has_failed: bool, now: Instant) {
        let kept = self.decay(now) * (1.0 - 1.0 / WINDOW);
        self.calls = self.calls * kept + 1.0;
        self.failures = self.failures * kept + f64::from(has_failed);
        self.updated = Some(now);
    }

    /// The observed rate. It falls to 0 once less than a tenth of a call is left in the counts,
    /// and later if calls are slow.
    pub(crate) fn mean(&self, now: Instant) -> f64 {
        if self.failures == 0.0 {
            return 0.0;
        }
        let kept = self.decay(now);
        self.failures * kept / (self.calls * kept).max(0.1 / pace(self.time_scale).powi(3))
    }

    /// The lower confidence bound. It falls to 0 as the counts age, so that an avoided endpoint is
    /// tried again, as in the discounted UCB algorithm (Garivier and Moulines, 2011).
    pub(crate) fn lower_bound(&self, confidence: f64, now: Instant) -> f64 {
        if self.failures <= confidence * confidence {
            return 0.0;
        }
        let kept = self.decay(now);
        let failures = self.failures * kept;
        (failures - confidence * failures.sqrt()).max(0.0) / (self.calls * kept).max(1.0)
    }

    pub(crate) fn recent_calls(&self, now: Instant) -> f64 {
        self.calls * self.decay(now)
    }

    fn decay(&self, now: Instant) -> f64 {
        let Some(updated) = self.updated else { return 0.0 };
        let is_low = self.covers_all_callers && self.failures < self.calls * LOW_RATE;
        let memory = if is_low { LOW_RATE_MEMORY } else { MEMORY };
        (-now.saturating_duration_since(updated).as_secs_f64() / (memory * pace(self.time_scale)))
            .exp()
    }
}
