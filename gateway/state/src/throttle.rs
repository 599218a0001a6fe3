//! Debounces and throttles repeated work. No I/O.

use std::time::{Duration, Instant};

/// Runs work `delay` after it is first scheduled, to batch requests, and at most once per
/// `interval`.
#[derive(Clone, Debug)]
pub struct UpdateThrottle {
    delay: Duration,
    interval: Duration,
    due: Option<Instant>,
    last_run: Option<Instant>,
}

impl UpdateThrottle {
    /// Creates a throttle with nothing scheduled.
    pub fn new(delay: Duration, interval: Duration) -> Self {
        Self { delay, interval, due: None, last_run: None }
    }

    /// Schedules the work, unless it is already scheduled.
    pub fn schedule(&mut self, now: Instant) {
        self.due = self.due.or(Some(self.earliest(now, self.interval)));
    }

    /// Schedules the work with its own minimum `interval`. Work that is due earlier stays so.
    pub(crate) fn schedule_with_interval(&mut self, now: Instant, interval: Duration) {
        let due = self.earliest(now, interval);
        self.due = Some(self.due.map_or(due, |known| known.min(due)));
    }

    fn earliest(&self, now: Instant, interval: Duration) -> Instant {
        self.last_run.map_or(now, |last_run| last_run + interval).max(now + self.delay)
    }

    /// Schedules the work immediately.
    pub fn schedule_now(&mut self, now: Instant) {
        self.due = Some(now);
    }

    /// Returns whether the work is due, and if so marks it as done.
    pub fn take(&mut self, now: Instant) -> bool {
        let due = self.due.is_some_and(|due| due <= now);
        if due {
            self.due = None;
            self.last_run = Some(now);
        }
        due
    }

    /// Sets the minimum interval.
    pub fn set_interval(&mut self, interval: Duration) {
        self.interval = interval;
    }

    /// When the work is due, if it is scheduled.
    pub fn due(&self) -> Option<Instant> {
        self.due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_is_batched_and_throttled() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut pace = UpdateThrottle::new(Duration::from_millis(20), Duration::from_millis(100));
        assert!(!pace.take(at(0)));
        pace.schedule(at(0));
        pace.schedule(at(19));
        assert!(!pace.take(at(19)));
        assert_eq!(pace.due(), Some(at(20)));
        assert!(pace.take(at(20)));
        assert!(!pace.take(at(500)));
        pace.schedule(at(30));
        assert_eq!(pace.due(), Some(at(120)));
        pace.schedule_now(at(31));
        assert!(pace.take(at(31)));
        pace.set_interval(Duration::from_secs(1));
        pace.schedule(at(40));
        assert_eq!(pace.due(), Some(at(1031)));
    }
}
