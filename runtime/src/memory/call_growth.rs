//! Estimates the memory that new calls will take once their data has arrived.

use super::cgroup;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// A transfer's first window and its buffers.
const CALL_BYTES: u64 = 48 << 10;
/// The estimate for a call fades in about this time, because measurements then include it.
const FADE_TIME: Duration = Duration::from_secs(3);

static OPEN_CALLS: AtomicU64 = AtomicU64::new(0);

/// Counts a call toward the expected memory until it is dropped.
#[derive(Debug)]
pub struct CallMemoryGuard(());

/// Counts a new call, if there is a memory limit.
pub fn count_call() -> Option<CallMemoryGuard> {
    cgroup::limit()?;
    OPEN_CALLS.fetch_add(1, Relaxed);
    Some(CallMemoryGuard(()))
}

impl Drop for CallMemoryGuard {
    fn drop(&mut self) {
        OPEN_CALLS.fetch_sub(1, Relaxed);
    }
}

pub(super) fn open_calls() -> u64 {
    OPEN_CALLS.load(Relaxed)
}

/// The full estimate for all open calls.
pub(super) fn open_bytes() -> u64 {
    OPEN_CALLS.load(Relaxed) * CALL_BYTES
}

/// The bytes that recent calls may still allocate.
pub(super) fn expected_bytes() -> u64 {
    static GROWTH: Mutex<Option<NewCallMemoryEstimator>> = Mutex::new(None);
    let mut growth = GROWTH.lock().unwrap_or_else(PoisonError::into_inner);
    let now = Instant::now();
    growth.get_or_insert(NewCallMemoryEstimator::new(now)).update(now, OPEN_CALLS.load(Relaxed))
}

/// The recent increase in open calls. Calls that replace others reuse their memory.
struct NewCallMemoryEstimator {
    updated_at: Instant,
    calls: u64,
    /// The part of their estimate that has faded, in bytes.
    faded: u64,
}

impl NewCallMemoryEstimator {
    fn new(now: Instant) -> Self {
        Self { updated_at: now, calls: 0, faded: 0 }
    }

    /// Returns the expected bytes, now that `calls` are open.
    fn update(&mut self, now: Instant, calls: u64) -> u64 {
        let elapsed = now.saturating_duration_since(self.updated_at).min(FADE_TIME);
        let expected = self.calls * CALL_BYTES - self.faded;
        let fading = u128::from(expected) * elapsed.as_micros() / FADE_TIME.as_micros();
        let total = calls * CALL_BYTES;
        let faded = total.min(self.faded + u64::try_from(fading).unwrap_or(expected));
        *self = Self { updated_at: now, calls, faded };
        total - faded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_increase_counts() {
        let start = Instant::now();
        let mut growth = NewCallMemoryEstimator::new(start);
        for (halves, calls, expected) in [(9, 100, 100), (10, 100, 50), (10, 20, 0), (20, 30, 10)] {
            assert_eq!(growth.update(start + FADE_TIME / 2 * halves, calls), expected * CALL_BYTES);
        }
    }
}
