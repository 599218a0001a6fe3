//! Applies thresholds to check results to decide a port's health. No I/O.

use crate::config::HealthCheck;
use causeway_model::Health;

/// The result of one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HealthCheckResult {
    /// The application is working.
    Passed,
    /// The check failed, timed out or got an unexpected response.
    Failed,
    /// Nothing is listening. One such result makes the port unhealthy.
    Refused,
}

impl HealthCheckResult {
    /// The stable label value for metrics.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::Refused => "refused",
        }
    }
}

/// The health state of one port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PortHealthState {
    healthy: bool,
    /// Consecutive results that contradict the current state.
    contrary_results: u32,
    /// Contrary results needed to leave the healthy and the unhealthy state.
    thresholds: (u32, u32),
}

impl PortHealthState {
    /// The state before the first check.
    pub(super) fn new(check: &HealthCheck) -> Self {
        Self {
            healthy: check.initial() == Health::Healthy,
            contrary_results: 0,
            thresholds: (check.unhealthy_threshold.max(1), check.healthy_threshold.max(1)),
        }
    }

    /// The state of a passively checked port. Only refusals count against it: an application that
    /// accepts slowly may just be busy.
    pub(super) fn passive(healthy: bool) -> Self {
        Self { healthy, contrary_results: 0, thresholds: (u32::MAX, 1) }
    }

    /// Whether the port is healthy.
    pub(super) fn is_healthy(&self) -> bool {
        self.healthy
    }

    /// Records a result. Returns whether the health changed.
    pub(super) fn record(&mut self, result: HealthCheckResult) -> bool {
        let confirms = (result == HealthCheckResult::Passed) == self.healthy;
        if confirms {
            self.contrary_results = 0;
            return false;
        }
        self.contrary_results = self.contrary_results.saturating_add(1);
        let threshold = if self.healthy { self.thresholds.0 } else { self.thresholds.1 };
        let changed = self.contrary_results >= threshold
            || (self.healthy && result == HealthCheckResult::Refused);
        if changed {
            self.healthy = !self.healthy;
            self.contrary_results = 0;
        }
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn state(healthy: bool, thresholds: (u32, u32)) -> PortHealthState {
        PortHealthState { healthy, contrary_results: 0, thresholds }
    }

    #[test]
    fn health_changes_after_the_threshold_of_consecutive_results() {
        let mut state = state(true, (3, 2));
        for result in [
            HealthCheckResult::Failed,
            HealthCheckResult::Failed,
            HealthCheckResult::Passed,
            HealthCheckResult::Failed,
            HealthCheckResult::Failed,
        ] {
            assert!(!state.record(result));
        }
        assert!(state.record(HealthCheckResult::Failed) && !state.is_healthy());
        assert!(
            !state.record(HealthCheckResult::Passed)
                && !state.record(HealthCheckResult::Failed)
                && !state.record(HealthCheckResult::Passed)
        );
        assert!(state.record(HealthCheckResult::Passed) && state.is_healthy());
    }

    #[test]
    fn one_refusal_is_unhealthy_but_a_slow_unchecked_application_is_not() {
        let mut strict = state(true, (100, 1));
        assert!(strict.record(HealthCheckResult::Refused) && !strict.is_healthy());
        assert!(
            !strict.record(HealthCheckResult::Refused) && strict.record(HealthCheckResult::Passed)
        );
        let mut passive = PortHealthState::passive(true);
        assert!((0..1000).all(|_| !passive.record(HealthCheckResult::Failed)));
        assert!(
            passive.record(HealthCheckResult::Refused) && passive.record(HealthCheckResult::Passed)
        );
    }

    fn result() -> impl Strategy<Value = HealthCheckResult> {
        prop_oneof![
            Just(HealthCheckResult::Passed),
            Just(HealthCheckResult::Failed),
            Just(HealthCheckResult::Refused)
        ]
    }

    proptest! {
        /// Compares with a model that counts the latest consecutive results.
        #[test]
        fn health_follows_from_the_latest_results(
            signs in proptest::collection::vec(result(), 0..60), start: bool, down in 1u32..5,
            up in 1u32..5,
        ) {
            let mut state = state(start, (down, up));
            let mut run: (bool, u32) = (start, 0);
            let mut healthy = start;
            for result in signs {
                let good = result == HealthCheckResult::Passed;
                run = if run.0 == good { (good, run.1 + 1) } else { (good, 1) };
                let before = healthy;
                if healthy && !good && (run.1 >= down || result == HealthCheckResult::Refused) {
                    healthy = false;
                } else if !healthy && good && run.1 >= up {
                    healthy = true;
                }
                prop_assert_eq!(state.record(result), before != healthy);
                prop_assert_eq!(state.is_healthy(), healthy);
            }
        }
    }
}
