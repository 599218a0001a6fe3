//! Limits how fast a client may cancel requests. They no longer count toward its stream limit, but
//! have caused work.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

/// A connection may cancel one request in this time, for as long as it likes.
const SUSTAINED_INTERVAL: Duration = Duration::from_millis(10);

/// What follows from a client's cancellations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CancellationVerdict {
    Tolerated,
    /// It has to open another connection. Its requests on this one continue.
    Retire,
    /// It has gone on regardless.
    Close,
}

/// A leaky bucket of cancellations, in which each request also makes up for half of one.
pub(super) struct CancellationBudget {
    /// The cancellations that are not in `level` yet.
    pub(super) recent: Arc<AtomicU64>,
    burst: u64,
    /// Each cancellation adds [`SUSTAINED_INTERVAL`].
    level: Duration,
    updated_at: Instant,
}

impl CancellationBudget {
    /// Retires a connection at half of `burst`.
    pub(super) fn new(burst: u64) -> Self {
        Self { recent: Arc::default(), burst, level: Duration::ZERO, updated_at: Instant::now() }
    }

    /// Records a new request.
    pub(super) fn on_request(&mut self) -> CancellationVerdict {
        let added = u32::try_from(self.recent.swap(0, Relaxed)).unwrap_or(u32::MAX);
        if added == 0 && self.level.is_zero() {
            return CancellationVerdict::Tolerated;
        }
        let now = Instant::now();
        let left = self.level.saturating_sub(now - self.updated_at);
        self.level = (left + SUSTAINED_INTERVAL * added).saturating_sub(SUSTAINED_INTERVAL / 2);
        self.updated_at = now;
        let cancellations = self.level.as_millis() / SUSTAINED_INTERVAL.as_millis();
        match 2 * cancellations / u128::from(self.burst) {
            0 => CancellationVerdict::Tolerated,
            1 => CancellationVerdict::Retire,
            _ => CancellationVerdict::Close,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After how many cancelled requests, one per `interval`, it reaches `verdict`.
    async fn requests_until(verdict: CancellationVerdict, interval: Duration) -> Option<u32> {
        let mut budget = CancellationBudget::new(200);
        for count in 0..10_000 {
            if budget.on_request() == verdict {
                return Some(count);
            }
            budget.recent.fetch_add(1, Relaxed);
            tokio::time::advance(interval).await;
        }
        None
    }

    #[tokio::test(start_paused = true)]
    async fn only_fast_cancellations_add_up() {
        use CancellationVerdict::{Close, Retire};
        assert_eq!(requests_until(Retire, SUSTAINED_INTERVAL).await, None);
        assert_eq!(requests_until(Retire, Duration::ZERO).await, Some(200));
        assert_eq!(requests_until(Close, Duration::ZERO).await, Some(400));
    }
}
