//! Learns the concurrency at which an application sheds calls, so that callers can stay below it.

use std::time::{Duration, Instant};

/// Rejections in a row that must fit a limit before it is reported.
const MIN_REJECTIONS: u32 = 4;
/// The sidecar's count of waiting calls may differ from the application's by this factor.
const TOLERANCE: f64 = 1.3;
/// The weight of a rejection in the average.
const WEIGHT: f64 = 0.25;
/// The limit grows by this share per second without a rejection, to find new capacity.
const GROWTH: f64 = 0.005;
/// It is forgotten after this long without a rejection.
const LIFETIME: Duration = Duration::from_secs(120);
/// An application whose next success is this late is not merely busy.
const MAX_SUCCESS_DELAY: Duration = Duration::from_millis(500);

/// The number of calls that were ahead of rejected ones.
#[derive(Debug, Default)]
pub(super) struct ShedLimit {
    level: f64,
    rejections: u32,
    rejected_at: Option<Instant>,
    success_due: Option<Instant>,
}

impl ShedLimit {
    /// Records a success with `ahead` calls before it. A busy application has another by `next`.
    pub(super) fn record_served(&mut self, ahead: f64, next: Instant) {
        self.success_due = Some(next);
        if ahead > self.level * TOLERANCE + 1.0 {
            self.rejections = 0;
        } else if ahead >= self.level {
            // errors that do not depend on concurrency come with successes at the same level
            self.rejections /= 2;
        }
    }

    /// Records a rejection with `ahead` calls before it, where successes have `usual`. Returns
    /// whether a limit explains it.
    pub(super) fn explains(&mut self, ahead: f64, usual: f64, now: Instant) -> bool {
        let is_known = self.rejections >= MIN_REJECTIONS;
        let least = if is_known { self.level.max(usual) / TOLERANCE } else { usual + 0.5 };
        let is_working = self.success_due.is_some_and(|due| now < due + MAX_SUCCESS_DELAY);
        if ahead < least || !is_working {
            self.rejections = 0;
            return false;
        }
        let weight = if self.rejections == 0 { 1.0 } else { WEIGHT };
        self.level += (ahead - self.level) * weight;
        self.rejections = self.rejections.saturating_add(1);
        self.rejected_at = Some(now);
        self.rejections >= MIN_REJECTIONS
    }

    /// The limit, or 0 if none is known.
    pub(super) fn get(&self, pace: f64, now: Instant) -> f64 {
        let Some(rejected_at) = self.rejected_at else { return 0.0 };
        let age = now.saturating_duration_since(rejected_at).div_f64(pace);
        if self.rejections < MIN_REJECTIONS || age > LIFETIME {
            return 0.0;
        }
        self.level * (1.0 + GROWTH * age.as_secs_f64())
    }
}
