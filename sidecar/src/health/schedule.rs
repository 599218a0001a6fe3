//! When the next check is. Pure: randomness is an argument.

use super::state::HealthCheckResult;
use causeway_runtime::Backoff;
use std::time::Duration;

/// The first wait after a check that was refused, and the longest: an application that starts again is found soon, and a
/// connection to a port where nobody listens costs next to nothing.
const REFUSED_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));
/// From one look at who listens on this host to the next, while somebody does and while nobody does: it costs no connection.
const SOCKET_TABLE_INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(100));

/// The times of one port's checks.
#[derive(Clone, Debug)]
pub(super) struct HealthCheckSchedule {
    /// From one check to the next while nothing is wrong; without it there is none.
    interval: Option<Duration>,
    backoff: Backoff,
    /// The first check is done.
    first_done: bool,
    /// Whether somebody listens can be seen without a connection.
    has_socket_table: bool,
    /// That is enough at present.
    uses_socket_table: bool,
}

impl HealthCheckSchedule {
    /// A check each `every`, the second after a random part of that, so that many sidecars do not check at once.
    pub(super) fn interval(interval: Duration) -> Self {
        Self { interval: Some(interval), ..Self::passive() }
    }

    /// No check until a delivery is refused, and then until one passes.
    pub(super) fn passive() -> Self {
        Self {
            interval: None,
            backoff: Backoff::new(REFUSED_BACKOFF.0, REFUSED_BACKOFF.1),
            first_done: false,
            has_socket_table: false,
            uses_socket_table: false,
        }
    }

    /// The same for an application on this host: whether it listens is looked at all the time.
    pub(super) fn socket_table() -> Self {
        Self { has_socket_table: true, uses_socket_table: true, ..Self::passive() }
    }

    /// Whether a check is a look from now on, where that is possible, or a connection.
    pub(super) fn use_socket_table(&mut self, uses_socket_table: bool) {
        self.uses_socket_table = uses_socket_table && self.has_socket_table;
    }

    /// Whether it checks without being asked.
    pub(super) fn is_active(&self) -> bool {
        self.interval.is_some()
    }

    /// The wait after a check with `sign` that left the port `healthy`; `None` until a delivery is refused. `random` is drawn
    /// from 0 to 1.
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
        let retry_soon = result == HealthCheckResult::Refused || (self.interval.is_none() && !healthy);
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
    fn what_was_refused_is_looked_at_soon_and_for_as_long_as_it_is() {
        let mut schedule = HealthCheckSchedule::passive();
        assert!(!schedule.is_active());
        for _ in 0..50 {
            assert!(
                schedule.next_delay(HealthCheckResult::Refused, false, 1.0).unwrap() <= REFUSED_BACKOFF.1
            );
        }
        // it listens, but does not accept yet
        assert!(schedule.next_delay(HealthCheckResult::Failed, false, 1.0).is_some());
        assert_eq!(schedule.next_delay(HealthCheckResult::Passed, true, 1.0), None);
        assert_eq!(schedule.next_delay(HealthCheckResult::Failed, true, 1.0), None);
        assert!(schedule.next_delay(HealthCheckResult::Refused, false, 0.0).unwrap() >= REFUSED_BACKOFF.0);
    }

    #[test]
    fn an_application_on_this_host_is_looked_for_all_the_time() {
        let mut schedule = HealthCheckSchedule::socket_table();
        assert!(!schedule.is_active(), "nothing waits for it");
        assert_eq!(schedule.next_delay(HealthCheckResult::Passed, true, 0.5), Some(SOCKET_TABLE_INTERVALS.0));
        assert_eq!(
            schedule.next_delay(HealthCheckResult::Refused, false, 0.5),
            Some(SOCKET_TABLE_INTERVALS.1)
        );
    }

    proptest! {
        #[test]
        fn no_wait_is_longer_than_the_interval(interval in 100u64..10_000, random in 0.0..1.0, signs: Vec<bool>) {
            let interval = Duration::from_millis(interval);
            let mut schedule = HealthCheckSchedule::interval(interval);
            for refused in signs {
                let result = if refused { HealthCheckResult::Refused } else { HealthCheckResult::Passed };
                prop_assert!(schedule.next_delay(result, !refused, random).unwrap() <= interval);
            }
        }
    }
}
