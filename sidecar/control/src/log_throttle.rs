//! Rate limiting for repeated log messages.

use std::time::{Duration, Instant};

/// Allows one message per interval.
#[derive(Debug)]
pub(crate) struct MessageThrottle {
    interval: Duration,
    last: Option<Instant>,
}

impl MessageThrottle {
    pub(crate) fn new(interval: Duration) -> Self {
        Self { interval, last: None }
    }

    /// Whether a message may be logged at `now`.
    pub(crate) fn allow(&mut self, now: Instant) -> bool {
        let allow =
            self.last.is_none_or(|last| now.saturating_duration_since(last) >= self.interval);
        if allow {
            self.last = Some(now);
        }
        allow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_message_passes_in_each_period() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut throttle = MessageThrottle::new(5 * second);
        let passed: Vec<u32> = (0..12).filter(|&n| throttle.allow(start + second * n)).collect();
        assert_eq!(passed, [0, 5, 10]);
    }
}
