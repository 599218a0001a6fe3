//! Waiting for a condition, with a deadline.

use crate::is_measured;
use std::time::{Duration, Instant};

/// The pause between polls.
const PAUSE: Duration = Duration::from_millis(10);
/// The longest pause after an expensive poll.
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// Waits until `holds` is true, and returns the elapsed time. Panics with `what` after `limit`.
#[track_caller]
pub fn wait_until(limit: Duration, what: &str, mut holds: impl FnMut() -> bool) -> Duration {
    wait_for(limit, what, || holds().then_some(())).1
}

/// Waits until `look` returns a value, and returns it with the elapsed time. Panics with `what`
/// after `limit`.
#[track_caller]
pub fn wait_for<T>(
    limit: Duration,
    what: &str,
    mut look: impl FnMut() -> Option<T>,
) -> (T, Duration) {
    let began = Instant::now();
    loop {
        // Read the clock first, so a slow poll gets one more chance.
        let spent = began.elapsed();
        if let Some(found) = look() {
            return (found, began.elapsed());
        }
        assert!(spent < limit, "not within {limit:?}: {what}");
        // Many polls start a process. Back to back, they would take a core from the other tests.
        let cost = began.elapsed() - spent;
        let interval = if is_measured() { PAUSE } else { (2 * cost).clamp(PAUSE, MAX_PAUSE) };
        std::thread::sleep(interval);
    }
}
