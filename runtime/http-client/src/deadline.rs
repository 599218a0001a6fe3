//! One time limit for several steps.

use crate::error::HttpClientError;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// A point in time that remembers the limit that it came from, for error messages.
#[derive(Clone, Copy, Debug)]
pub struct HttpDeadline {
    at: Instant,
    limit: Duration,
}

impl HttpDeadline {
    /// The deadline that is `limit` from now.
    pub fn after(limit: Duration) -> Self {
        Self { at: Instant::now() + limit, limit }
    }

    /// The time until the deadline, or zero if it has passed.
    pub fn remaining(self) -> Duration {
        self.at.saturating_duration_since(Instant::now())
    }

    /// Runs `step`, and cancels it at the deadline.
    ///
    /// # Errors
    /// That of `step`, or [`HttpClientError::TimedOut`].
    pub async fn run<T, E: From<HttpClientError>>(
        self,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        timeout_at(self.at, step).await.map_err(|_| HttpClientError::TimedOut(self.limit))?
    }
}
