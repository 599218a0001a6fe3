//! Notices a port of an ingress on which every handshake fails.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Fewer failures in a row are not reported, because scanners cause them too.
const MIN_FAILURES: u64 = 10;
/// A failure counts as current for this long.
const REPORT_PERIOD: Duration = Duration::from_secs(15);

#[derive(Debug)]
struct ConsecutiveFailures {
    count: u64,
    last_at: Instant,
    last_error: String,
}

/// The failures on each port since its last successful handshake.
#[derive(Debug, Default)]
pub(crate) struct HandshakeFailures(Mutex<BTreeMap<u16, ConsecutiveFailures>>);

impl HandshakeFailures {
    pub(crate) fn record_success(&self, port: u16) {
        self.0.lock().remove(&port);
    }

    pub(crate) fn record_failure(&self, port: u16, error: &str, now: Instant) {
        let mut ports = self.0.lock();
        let earlier = ports.get(&port).filter(|run| now < run.last_at + REPORT_PERIOD);
        let count = earlier.map_or(1, |run| run.count + 1);
        ports.insert(
            port,
            ConsecutiveFailures { count, last_at: now, last_error: error.to_owned() },
        );
    }

    /// Describes the ports that serve none of their clients.
    pub(crate) fn problems(&self, now: Instant) -> Vec<String> {
        let mut ports = self.0.lock();
        ports.retain(|_, run| now < run.last_at + REPORT_PERIOD);
        let failing = ports.iter().filter(|(_, run)| run.count >= MIN_FAILURES);
        let describe = |(port, ConsecutiveFailures { count, last_error, .. }): (
            &u16,
            &ConsecutiveFailures,
        )| {
            format!("the last {count} connections to port {port} were refused: {last_error}")
        };
        failing.map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_current_run_without_any_success_is_reported() {
        let failures = HandshakeFailures::default();
        let now = Instant::now();
        for port in [80, 443] {
            (1..MIN_FAILURES).for_each(|_| failures.record_failure(port, "bad", now));
        }
        assert!(failures.problems(now).is_empty());
        failures.record_success(80);
        [80, 443].into_iter().for_each(|port| failures.record_failure(port, "worse", now));
        assert_eq!(
            failures.problems(now),
            ["the last 10 connections to port 443 were refused: worse"]
        );
        assert!(failures.problems(now + REPORT_PERIOD).is_empty());
    }
}
