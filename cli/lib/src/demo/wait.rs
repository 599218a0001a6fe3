//! Polls a condition until a deadline and reports the last observed state on failure.

use anyhow::{Result, bail};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Why a condition does not hold.
#[derive(Debug)]
pub(super) enum UnmetCondition {
    /// It may still become true. Contains the observed state.
    Pending(String),
    /// It can no longer become true.
    Impossible(String),
}

impl From<String> for UnmetCondition {
    fn from(seen: String) -> Self {
        Self::Pending(seen)
    }
}

impl From<anyhow::Error> for UnmetCondition {
    fn from(error: anyhow::Error) -> Self {
        Self::Pending(format!("{error:#}"))
    }
}

/// Polls until the condition holds. Returns its value and the time taken.
///
/// # Errors
/// Fails if `limit` elapses or the condition becomes impossible.
pub(super) async fn until<T>(
    what: &str,
    limit: Duration,
    mut look: impl AsyncFnMut() -> Result<T, UnmetCondition>,
) -> Result<(T, Duration)> {
    let start = Instant::now();
    let deadline = start + limit;
    let mut seen = "nothing".to_owned();
    loop {
        match timeout_at(deadline, look()).await {
            Ok(Ok(found)) => return Ok((found, start.elapsed())),
            Ok(Err(UnmetCondition::Pending(instead))) => seen = instead,
            Ok(Err(UnmetCondition::Impossible(why))) => bail!("{what}: failed: {why}"),
            Err(_) => bail!("{what}: timed out after {limit:?}; last seen: {seen}"),
        }
        sleep(POLL_INTERVAL).await;
        if Instant::now() >= deadline {
            bail!("{what}: timed out after {limit:?}; last seen: {seen}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn polling_returns_the_first_successful_result() {
        let mut looks = 0;
        let found = until("three", Duration::from_secs(10), async || {
            looks += 1;
            if looks == 3 { Ok(looks) } else { Err(UnmetCondition::Pending(format!("{looks}"))) }
        });
        assert_eq!(found.await.unwrap().0, 3);
    }

    #[tokio::test]
    async fn a_timeout_reports_the_last_state() {
        let limit = Duration::from_millis(50);
        let late = until::<()>("rain", limit, async || Err(UnmetCondition::Pending("sun".into())))
            .await
            .unwrap_err();
        assert_eq!(late.to_string(), "rain: timed out after 50ms; last seen: sun");
        let hung = until::<()>("rain", limit, std::future::pending).await.unwrap_err();
        assert_eq!(hung.to_string(), "rain: timed out after 50ms; last seen: nothing");
        let never =
            until::<()>("rain", limit, async || Err(UnmetCondition::Impossible("no sky".into())))
                .await
                .unwrap_err();
        assert_eq!(never.to_string(), "rain: failed: no sky");
    }
}
