//! How long the responses to one kind of call usually take, and what a caller should wait for.
//!
//! Time in a queue must not count as usual, or the timeouts of an overload would look like
//! impatience. As in CoDel, there is a standing queue while no response is near the shortest time.

use std::time::{Duration, Instant};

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
/// After this many slow responses in a row, further ones are assumed to have been queued.
const STANDING_QUEUE: u32 = 3;
/// Slow responses are the usual ones after this long without a fast one or a timeout.
const RELEARN_AFTER: Duration = Duration::from_secs(600);

/// The times of the successful responses that callers have received.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ResponseTimes {
    /// The number, the mean and the longest of those that were not queued.
    count: u32,
    mean: Duration,
    longest_usual: Duration,
    /// The same of all.
    total_count: u32,
    total_mean: Duration,
    longest: Duration,
    shortest: Option<Duration>,
    /// The number of responses in a row that took over twice the shortest time, plus [`SLACK`].
    slow_run: u32,
    /// The first review of the standing queue since its last timeout.
    tolerated_since: Option<Instant>,
}

impl ResponseTimes {
    pub(crate) fn record(&mut self, time: Duration) {
        let shortest = self.shortest.unwrap_or(time).min(time);
        self.shortest = Some(shortest);
        self.longest = self.longest.max(time);
        self.total_count = (self.total_count + 1).min(MEAN_OF);
        self.total_mean =
            self.total_mean - self.total_mean / self.total_count + time / self.total_count;
        if time > shortest * 2 + SLACK {
            self.slow_run = self.slow_run.saturating_add(1);
        } else {
            self.slow_run = 0;
            self.tolerated_since = None;
        }
        if !self.has_standing_queue() {
            self.count = (self.count + 1).min(MEAN_OF);
            self.mean = self.mean - self.mean / self.count + time / self.count;
            self.longest_usual = self.longest_usual.max(time);
        }
    }

    /// Records that a caller gave up after its response was due.
    pub(crate) fn record_timeout(&mut self) {
        self.tolerated_since = None;
    }

    /// Accepts that the service has become slower, once its callers have long waited for it.
    pub(crate) fn review(&mut self, now: Instant) {
        if self.has_standing_queue()
            && now >= *self.tolerated_since.get_or_insert(now) + RELEARN_AFTER
        {
            self.shortest = None;
            // the next responses outweigh the old mean
            self.count = 1;
        }
    }

    fn has_standing_queue(&self) -> bool {
        self.slow_run > STANDING_QUEUE
    }

    /// Whether there has been a response.
    pub(crate) fn is_known(self) -> bool {
        self.count > 0
    }

    /// A caller that gives up after this long is not to blame.
    pub(crate) fn due_after(self) -> Duration {
        if !self.is_known() {
            return DEFAULT_PATIENCE;
        }
        let usual = (self.mean * DUE_FACTOR).min(self.longest_usual * 3 / 2) + SLACK;
        // A queue goes unnoticed if it is older than this sidecar, or at only some endpoints. Its
        // longest responses then arrive just before their callers' timeout.
        let longest = self.longest.saturating_sub(SLACK).max(DEFAULT_PATIENCE);
        usual.min(longest)
    }

    /// Whether a wait of `time` is usual, if the slow responses were long polls and not queued.
    pub(crate) fn may_be_long_poll(self, time: Duration) -> bool {
        self.is_known() && time < (self.total_mean * DUE_FACTOR).min(self.longest * 3 / 2) + SLACK
    }

    /// The age from which a waiting request is unlikely to be a long poll.
    pub(crate) fn overdue_after(self) -> Option<Duration> {
        self.is_known().then(|| (self.longest * 2).max(MIN_OVERDUE))
    }
}
