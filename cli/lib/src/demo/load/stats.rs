//! Counters shared by the request loops.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// Number of distinct errors kept for the report.
const MAX_ERROR_SAMPLES: usize = 3;

/// Counts of successful and failed requests.
#[derive(Debug, Default)]
pub(crate) struct DemoRequestStats {
    done: AtomicU64,
    failed: AtomicU64,
    slowest_us: AtomicU64,
    loops: AtomicUsize,
    errors: Mutex<Vec<String>>,
}

impl DemoRequestStats {
    /// Records a successful request.
    pub(super) fn done(&self, took: Duration) {
        self.done.fetch_add(1, Ordering::Relaxed);
        self.slowest_us
            .fetch_max(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Records a failed request.
    pub(super) fn failed(&self, error: String) {
        self.failed.fetch_add(1, Ordering::Relaxed);
        let mut errors = self.errors.lock();
        if errors.len() < MAX_ERROR_SAMPLES && !errors.contains(&error) {
            errors.push(error);
        }
    }

    /// Records that a loop received its first response.
    pub(super) fn record_loop_started(&self) {
        self.loops.fetch_add(1, Ordering::Relaxed);
    }

    /// Number of loops that have received a response.
    pub(super) fn loops(&self) -> usize {
        self.loops.load(Ordering::Relaxed)
    }

    /// Total number of requests.
    pub(crate) fn requests(&self) -> u64 {
        self.done.load(Ordering::Relaxed) + self.failures()
    }

    /// Number of failed requests.
    pub(crate) fn failures(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// The highest latency, including the server-side delay.
    pub(crate) fn slowest(&self) -> Duration {
        Duration::from_micros(self.slowest_us.load(Ordering::Relaxed))
    }

    /// The first few distinct errors.
    pub(crate) fn errors(&self) -> String {
        self.errors.lock().join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_and_errors_deduplicated() {
        let stats = DemoRequestStats::default();
        stats.done(Duration::from_millis(7));
        stats.done(Duration::from_millis(3));
        for error in ["a", "b", "a", "c", "d"] {
            stats.failed(error.into());
        }
        assert_eq!(
            (stats.requests(), stats.failures(), stats.slowest()),
            (7, 5, Duration::from_millis(7))
        );
        assert_eq!(stats.errors(), "a; b; c");
    }
}
