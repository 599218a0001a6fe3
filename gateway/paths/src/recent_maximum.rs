//! The highest value of the last five to ten minutes.

use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(crate) struct RecentMaximum<T> {
    /// Of the previous and the current period.
    values: [Option<T>; 2],
    period_ends: Option<Instant>,
}

impl<T: Copy + Ord> RecentMaximum<T> {
    pub(crate) fn record(&mut self, now: Instant, value: T) {
        if self.period_ends.is_none_or(|end| now >= end) {
            self.values = [self.values[1], None];
            self.period_ends = Some(now + PERIOD);
        }
        self.values[1] = self.values[1].max(Some(value));
    }

    pub(crate) fn get(&self) -> Option<T> {
        self.values[0].max(self.values[1])
    }
}
