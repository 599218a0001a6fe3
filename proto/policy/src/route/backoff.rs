//! Retry backoff.

use causeway_model::Backoff;
use causeway_model::route::RetryPolicy;
use std::time::Duration;

/// The delay after a failed attempt that had `prior_attempts` before it. `random` is in `[0, 1]`.
///
/// Uses exponential backoff with full jitter, so that callers that failed together do not retry
/// together.
pub(super) fn backoff_delay(policy: &RetryPolicy, prior_attempts: u32, random: f64) -> Duration {
    let backoff = Backoff::new(policy.backoff.get(), policy.max_backoff.get());
    Backoff::jitter(backoff.delay_after(prior_attempts), 0.0..=1.0, random)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn delays_double_and_are_jittered() {
        let policy: RetryPolicy =
            serde_json::from_value(json!({ "backoff": "25ms", "maxBackoff": "150ms" })).unwrap();
        let longest: Vec<u128> = (0..40)
            .map(|prior_attempts| backoff_delay(&policy, prior_attempts, 1.0).as_millis())
            .collect();
        assert_eq!(longest[..5], [25, 50, 100, 150, 150]);
        assert_eq!(longest[39], 150);
        let middle = (backoff_delay(&policy, 1, 0.0), backoff_delay(&policy, 1, 0.5));
        assert_eq!(middle, (Duration::ZERO, Duration::from_millis(25)));
    }
}
