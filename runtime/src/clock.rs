//! Wall clock time, for certificates, audit records and tokens. Use `Instant` to measure elapsed
//! time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Time since the Unix epoch, or zero if the clock is set earlier.
pub fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Whole seconds since the Unix epoch.
pub fn unix_now() -> u64 {
    since_epoch().as_secs()
}

/// Milliseconds since the Unix epoch.
pub fn unix_now_ms() -> u64 {
    u64::try_from(since_epoch().as_millis()).unwrap_or(u64::MAX)
}

/// Converts a time to Unix seconds.
pub fn unix_secs(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_and_milliseconds_agree() {
        let (before, ms, after) = (unix_now(), unix_now_ms(), unix_now());
        assert!((before..=after).contains(&(ms / 1000)));
        assert!(before > 1_700_000_000);
    }
}
