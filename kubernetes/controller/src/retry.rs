//! Paces the attempts of an operation that must eventually succeed, and the logs about them.

use causeway_model::Backoff;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const MIN_DELAY: Duration = Duration::from_millis(500);
const MAX_DELAY: Duration = Duration::from_secs(4);
/// How often an unchanged cause is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A series of failed attempts.
pub(crate) struct RetrySchedule {
    backoff: Backoff,
    logged: Option<(String, Instant)>,
}

impl Default for RetrySchedule {
    fn default() -> Self {
        Self { backoff: Backoff::new(MIN_DELAY, MAX_DELAY), logged: None }
    }
}

impl RetrySchedule {
    /// Whether `cause` is new or was last logged long ago.
    pub(crate) fn should_log(&mut self, cause: &str) -> bool {
        let is_recent =
            |(last, at): &(String, Instant)| last == cause && at.elapsed() < LOG_INTERVAL;
        if self.logged.as_ref().is_some_and(is_recent) {
            return false;
        }
        self.logged = Some((cause.to_owned(), Instant::now()));
        true
    }

    /// Waits for the next attempt.
    pub(crate) async fn wait(&mut self) {
        sleep(self.backoff.next_delay(rand::random())).await;
    }
}
