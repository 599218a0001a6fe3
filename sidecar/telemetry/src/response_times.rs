//! How long the responses to one kind of call usually take, and what a caller should wait for.

use std::time::Duration;

/// A caller that gives up sooner is impatient, unless responses are known to be faster. It lies
/// between the common timeouts of 100 and 200 ms.
pub const DEFAULT_PATIENCE: Duration = Duration::from_millis(150);
/// A response is due after this many times the mean, plus [`SLACK`].
const DUE_FACTOR: u32 = 3;
/// Covers scheduling delays and a delayed acknowledgment.
const SLACK: Duration = Duration::from_millis(35);
/// The mean covers about this many responses.
const MEAN_OF: u32 = 1024;
/// No request is overdue sooner.
const MIN_OVERDUE: Duration = Duration::from_secs(5);

/// The times of the successful responses that callers have received.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ResponseTimes {
    count: u32,
    mean: Duration,
    longest: Duration,
}

impl ResponseTimes {
    pub(crate) fn record(&mut self, time: Duration) {
        self.count = (self.count + 1).min(MEAN_OF);
        self.mean = self.mean - self.mean / self.count + time / self.count;
        self.longest = self.longest.max(time);
    }

    /// Whether there has been a response.
    pub(crate) fn is_known(self) -> bool {
        self.count > 0
    }

    /// A caller that gives up after this long is not to blame.
    pub(crate) fn due_after(self) -> Duration {
        match self.is_known() {
            true => (self.mean * DUE_FACTOR).min(self.longest * 3 / 2) + SLACK,
            false => DEFAULT_PATIENCE,
        }
    }

    /// The age from which a waiting request is unlikely to be a long poll.
    pub(crate) fn overdue_after(self) -> Option<Duration> {
        self.is_known().then(|| (self.longest * 2).max(MIN_OVERDUE))
    }
}
