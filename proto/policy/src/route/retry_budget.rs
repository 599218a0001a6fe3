//! Limits the extra load from retries.

use super::sliding_window::SlidingWindow;
use causeway_model::route;
use std::time::{Duration, Instant};

/// Length of the sliding window.
const WINDOW_SECS: u64 = 10;

/// Counts requests and retries over the last ten seconds.
///
/// Retries are limited to a percentage of the requests, or to a minimum rate when there are few
/// requests.
#[derive(Clone, Debug)]
pub struct RetryBudget {
    limit: route::RetryBudgetSpec,
    window: SlidingWindow,
}

impl RetryBudget {
    /// Creates a budget with an empty window.
    pub fn new(limit: route::RetryBudgetSpec, now: Instant) -> Self {
        Self { limit, window: SlidingWindow::new(Duration::from_secs(WINDOW_SECS), now) }
    }

    /// Counts a first attempt.
    pub fn record_request(&mut self, now: Instant) {
        self.window.at(now).total += 1;
    }

    /// Counts a retry or hedge if the budget allows it, and returns whether it does.
    pub fn try_acquire(&mut self, now: Instant) -> bool {
        let sent = self.window.sum(now);
        let share =
            u128::from(sent.total) * u128::from(self.limit.percent.millionths()) / 1_000_000;
        let least = u128::from(self.limit.min_per_second.get()) * u128::from(WINDOW_SECS);
        let allowed = u128::from(sent.marked) < share.max(least);
        if allowed {
            self.window.at(now).marked += 1;
        }
        allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::BoundedU32;
    use causeway_model::route::Percent;
    use proptest::prelude::*;

    fn budget(percent: u8, min_per_second: u32, now: Instant) -> RetryBudget {
        let limit = route::RetryBudgetSpec {
            percent: Percent::whole(percent),
            min_per_second: BoundedU32::clamped(min_per_second),
        };
        RetryBudget::new(limit, now)
    }

    #[test]
    fn retries_are_limited_to_a_share_of_the_requests() {
        let now = Instant::now();
        let mut budget = budget(20, 0, now);
        assert!(!budget.try_acquire(now));
        let mut passed = 0;
        for _ in 0..1000 {
            budget.record_request(now);
            if budget.try_acquire(now) {
                passed += 1;
            }
        }
        assert_eq!(passed, 200);
        assert!(!budget.try_acquire(now + Duration::from_secs(9)));
        assert!(
            !budget.try_acquire(now + Duration::from_secs(10)),
            "the requests are forgotten, too"
        );
    }

    #[test]
    fn the_minimum_applies_at_low_request_rates() {
        let now = Instant::now();
        let mut budget = budget(20, 2, now);
        budget.record_request(now);
        for at in [now, now + Duration::from_secs(10)] {
            let mut passed = 0;
            for _ in 0..100 {
                if budget.try_acquire(at) {
                    passed += 1;
                }
            }
            assert_eq!(passed, 20);
        }
    }

    proptest! {
        /// Regardless of timing, total retries never exceed the configured share of total requests.
        #[test]
        fn it_never_exceeds_its_percentage(
            percent in 0..=100_u8,
            steps in prop::collection::vec((0..3000_u64, 0..40_u32, 0..40_u32), 1..100),
        ) {
            let start = Instant::now();
            let mut budget = budget(percent, 0, start);
            let mut ms = 0;
            let mut requests = 0_u64;
            let mut retries = 0_u64;
            for (step, sent, asked) in steps {
                ms += step;
                let now = start + Duration::from_millis(ms);
                for _ in 0..sent {
                    budget.record_request(now);
                    requests += 1;
                }
                for _ in 0..asked {
                    retries += u64::from(budget.try_acquire(now));
                }
                prop_assert!(
                    retries * 100 <= requests * u64::from(percent),
                    "{retries} of {requests} at {ms} ms"
                );
            }
        }

        #[test]
        fn the_minimum_is_bounded_by_time(
            min in 0..5_u32, steps in prop::collection::vec(0..5000_u64, 1..100)
        ) {
            let start = Instant::now();
            let mut budget = budget(0, min, start);
            let mut ms = 0;
            let mut retries = 0_u64;
            for step in steps {
                ms += step;
                for _ in 0..60 {
                    retries += u64::from(budget.try_acquire(start + Duration::from_millis(ms)));
                }
                prop_assert!(retries <= u64::from(min) * (ms / 1000 + 10), "{retries} at {ms} ms");
            }
        }
    }
}
