//! Token bucket rate limiting.

use causeway_model::route::RateLimit;
use std::time::{Duration, Instant};

/// A token bucket for the requests of a rule.
#[derive(Clone, Debug)]
pub struct RateLimiter {
    rate: BucketRate,
    bucket: GcraBucket,
}

impl RateLimiter {
    /// Creates a limiter with a full bucket.
    pub fn new(limit: RateLimit) -> Self {
        Self { rate: BucketRate::new(limit), bucket: GcraBucket::default() }
    }

    /// Admits a request at `now`.
    ///
    /// # Errors
    /// If the bucket is empty: the time until the next request is admitted.
    pub fn try_acquire(&mut self, now: Instant) -> Result<(), Duration> {
        self.bucket.try_acquire(self.rate, now)
    }
}

/// The refill rate and capacity of a bucket.
#[derive(Clone, Copy, Debug)]
pub(super) struct BucketRate {
    /// The time to refill one token.
    interval: Duration,
    /// The capacity, as the time to refill an empty bucket.
    burst: Duration,
}

impl BucketRate {
    pub(super) fn new(limit: RateLimit) -> Self {
        let interval = Duration::from_secs(1) / limit.requests_per_second.get();
        Self { interval, burst: interval * limit.burst() }
    }
}

/// A bucket stored as the time at which it is full again (the generic cell rate algorithm). It
/// starts full.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GcraBucket {
    full_at: Option<Instant>,
}

impl GcraBucket {
    /// When the bucket is full again. `None` if it was never used.
    pub(super) fn full_at(self) -> Option<Instant> {
        self.full_at
    }

    /// Takes a token, or returns the time until one is available.
    pub(super) fn try_acquire(&mut self, rate: BucketRate, now: Instant) -> Result<(), Duration> {
        let missing = self.full_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
            + rate.interval;
        if missing > rate.burst {
            return Err(missing - rate.burst);
        }
        self.full_at = now.checked_add(missing);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn limiter(per_second: u32, burst: u32) -> RateLimiter {
        let limit = json!({ "requestsPerSecond": per_second, "burst": burst });
        RateLimiter::new(serde_json::from_value(limit).unwrap())
    }

    #[test]
    fn a_burst_passes_and_then_the_rate() {
        let start = Instant::now();
        let mut limiter = limiter(10, 5);
        let attempts = (0..100).map(|_| limiter.try_acquire(start));
        assert_eq!(attempts.filter(Result::is_ok).count(), 5);
        assert_eq!(limiter.try_acquire(start), Err(Duration::from_millis(100)));
        let later =
            (1..=1000).filter(|ms| limiter.try_acquire(start + Duration::from_millis(*ms)).is_ok());
        assert_eq!(later.count(), 10);
    }

    proptest! {
        #[test]
        fn it_behaves_like_a_token_bucket(
            per_second in prop::sample::select(vec![1_u32, 2, 5, 10, 100, 1000]),
            burst in 1..20_u32,
            steps in prop::collection::vec(0..800_u64, 1..300),
        ) {
            let start = Instant::now();
            let mut limiter = limiter(per_second, burst);
            // Count in thousandths of a token, so that each millisecond adds a whole number.
            let mut tokens = u64::from(burst) * 1000;
            let mut ms = 0;
            for step in steps {
                ms += step;
                tokens = (tokens + step * u64::from(per_second)).min(u64::from(burst) * 1000);
                let passes = tokens >= 1000;
                tokens -= if passes { 1000 } else { 0 };
                prop_assert_eq!(
                    limiter.try_acquire(start + Duration::from_millis(ms)).is_ok(), passes,
                    "at {} ms", ms
                );
            }
        }
    }
}
