//! Health check scheduling. No I/O; randomness is passed in.

use super::state::HealthCheckResult;
use causeway_model::Backoff;
use std::time::Duration;

/// Initial and maximum delay after a refused check. Short delays detect a restart quickly, and
/// refused connections are cheap.
const REFUSED_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));
/// Interval between socket table reads while healthy and while unhealthy. They need no connection.
const SOCKET_TABLE_INTERVALS: (Duration, Duration) =
    (Duration::from_secs(1), Duration::from_millis(100));

/// The check schedule of one port.
#[derive(Clone, Debug)]
pub(super) struct HealthCheckSchedule {
    /// The regular interval; `None` for passive checks.
    interval: Option<Duration>,
    backoff: Backoff,
    first_done: bool,
    /// The listener is visible in the host's socket table.
    has_socket_table: bool,
    /// Checks currently read the socket table instead of connecting.
    uses_socket_table: bool,
}

impl HealthCheckSchedule {
    /// Checks every `interval`. The second check comes after a random fraction of it, so that
    /// sidecars do not check in step.
    pub(super) fn interval(interval: Duration) -> Self {
        Self { interval: Some(interval), ..Self::passive() }
    }

    /// Checks only after a refused connection, until a check passes.
    pub(super) fn passive() -> Self {
        Self {
            interval: None,
            backoff: Backoff::new(REFUSED_BACKOFF.0, REFUSED_BACKOFF.1),
            first_done: false,
            has_socket_table: false,
            uses_socket_table: false,
        }
    }

    /// A passive schedule for an application on this host, which also polls the socket table.
    pub(super) fn socket_table() -> Self {
        Self { has_socket_table: true, uses_socket_table: true, ..Self::passive() }
    }

    /// Switches between reading the socket table, where possible, and connecting.
    pub(super) fn use_socket_table(&mut self, uses_socket_table: bool) {
        self.uses_socket_table = uses_socket_table && self.has_socket_table;
    }

    /// Whether it checks at a configured interval.
    pub(super) fn is_active(&self) -> bool {
        self.interval.is_some()
    }

    /// The delay after a check with `result` that left the port `healthy`. `None` means wait for a
    /// refused connection. `random` is between 0 and 1.
    pub(super) fn next_delay(
        &mut self,
        result: HealthCheckResult,
        healthy: bool,
        random: f64,
    ) -> Option<Duration> {
        if self.uses_socket_table {
            return Some(if healthy { SOCKET_TABLE_INTERVALS.0 } else { SOCKET_TABLE_INTERVALS.1 });
        }
        let first = !std::mem::replace(&mut self.first_done, true);
        let retry_soon =
            result == HealthCheckResult::Refused || (self.interval.is_none() && !healthy);
        if !retry_soon {
            self.backoff.reset();
            let part = if first { random.clamp(0.0, 1.0) } else { 1.0 };
            return self.interval.map(|interval| interval.mul_f64(part));
        }
        let soon = self.backoff.next_delay(random);
        Some(self.interval.map_or(soon, |interval| soon.min(interval)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const EVERY: Duration = Duration::from_secs(5);

    #[test]
    fn checks_are_spread_and_then_regular() {
        let mut schedule = HealthCheckSchedule::interval(EVERY);
        assert_eq!(schedule.next_delay(HealthCheckResult::Passed, true, 0.5), Some(EVERY / 2));
        assert_eq!(schedule.next_delay(HealthCheckResult::Passed, true, 0.5), Some(EVERY));
        assert_eq!(schedule.next_delay(HealthCheckResult::Failed, true, 0.5), Some(EVERY));
    }

    #[test]
    fn a_refusing_port_is_rechecked_with_backoff() {
        let mut schedule = HealthCheckSchedule::passive();
        assert!(!schedule.is_active());
        for _ in 0..50 {
            assert!(
                schedule.next_delay(HealthCheckResult::Refused, false, 1.0).unwrap()
                    <= REFUSED_BACKOFF.1
            );
        }
        // The application listens but does not accept yet.
        assert!(schedule.next_delay(HealthCheckResult::Failed, false, 1.0).is_some());
        assert_eq!(schedule.next_delay(HealthCheckResult::Passed, true, 1.0), None);
        assert_eq!(schedule.next_delay(HealthCheckResult::Failed, true, 1.0), None);
        assert!(
            schedule.next_delay(HealthCheckResult::Refused, false, 0.0).unwrap()
                >= REFUSED_BACKOFF.0
        );
    }

    #[test]
    fn a_local_application_is_polled_in_the_socket_table() {
        let mut schedule = HealthCheckSchedule::socket_table();
        assert!(!schedule.is_active(), "nothing waits for it");
        assert_eq!(
            schedule.next_delay(HealthCheckResult::Passed, true, 0.5),
            Some(SOCKET_TABLE_INTERVALS.0)
        );
        assert_eq!(
            schedule.next_delay(HealthCheckResult::Refused, false, 0.5),
            Some(SOCKET_TABLE_INTERVALS.1)
        );
    }

    proptest! {
        #[test]
        fn no_wait_is_longer_than_the_interval(
            interval in 100u64..10_000, random in 0.0..1.0, signs: Vec<bool>
        ) {
            let interval = Duration::from_millis(interval);
            let mut schedule = HealthCheckSchedule::interval(interval);
            for refused in signs {
                let result = if refused {
                    HealthCheckResult::Refused
                } else { HealthCheckResult::Passed };
                prop_assert!(schedule.next_delay(result, !refused, random).unwrap() <= interval);
            }
        }
    }
}
