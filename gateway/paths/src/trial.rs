//! Loads a path with padding, because a rate limit shows only under load.

use crate::candidates::{CandidateSet, LinkPathId};
use std::time::{Duration, Instant};

/// 500 kbit/s: enough packets to count losses.
pub(crate) const MIN_TRIAL_RATE: u64 = 62_500;
/// 200 Mbit/s, which bounds the CPU time and the billed bytes.
pub(crate) const MAX_TRIAL_RATE: u64 = 25_000_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct PathTrial {
    pub(crate) path: LinkPathId,
    pub(crate) rate: u64,
    /// When replies begin to report on the padding.
    first_report: Instant,
}

impl PathTrial {
    pub(crate) fn start(paths: &CandidateSet, path: LinkPathId, rate: u64) -> Self {
        let rate = rate.clamp(MIN_TRIAL_RATE, MAX_TRIAL_RATE);
        Self { path, rate, first_report: paths.now + paths.base_rtt(path) }
    }

    /// For how long there have been reports.
    pub(crate) fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.first_report)
    }

    /// Where measurements begin. The first half is left to token buckets and TCP's slow start.
    pub(crate) fn midpoint(&self, now: Instant) -> Instant {
        self.first_report + self.age(now) / 2
    }
}
