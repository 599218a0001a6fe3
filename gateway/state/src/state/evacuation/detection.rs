//! Finds the harm that an evacuation does to a service, in what each cluster sees. No I/O.

use super::observation::FleetObservation;
use crate::state::assessments::LoadBaseline;
use crate::state::assessments::restriction::{FallbackCause, Harm, LONG_WINDOW, WindowEvidence};
use crate::verdict::{Expectation, Regression, RegressionKind};
use causeway_catalog::{ErrorBaseline, ServiceBaseline};
use causeway_model::{ClusterId, ServiceName};
use causeway_wire::evacuation::{CallOutcomes, CallSample, OtherCopy, ServiceOutcomes};
use std::collections::BTreeMap;

/// So many failures count if no moved call succeeds.
const MIN_FAILED_TRIALS: u64 = 2;
/// Above this earlier failure rate, so few failures may be chance.
const MAX_TRIAL_BASELINE: f64 = 0.1;
/// So many calls must have fallen back to the evacuated endpoints then.
const MIN_FALLBACKS: u64 = 20;
/// For how many seconds all other endpoints may be down. Restarts and failovers take less.
const MAX_OUTAGE: u64 = 10;

/// Compares observations with the time before one evacuation.
pub(super) struct HarmDetector<'a> {
    pub(super) own: ClusterId,
    pub(super) errors: &'a ErrorBaseline,
    pub(super) loads: &'a BTreeMap<ServiceName, LoadBaseline>,
    /// The percentage of moved calls that may fail, or be shed.
    pub(super) max_increase: u8,
}

impl HarmDetector<'_> {
    /// What is normal for the calls to `name`.
    pub(super) fn expectation(&self, name: &ServiceName) -> Expectation {
        let load = self.loads.get(name).copied().unwrap_or_default();
        let failures = self.errors_of(name).map_or(self.errors.others, |errors| errors.highest);
        Expectation {
            failure_rate: f64::from(failures) / 1000.0,
            shed_rate: f64::from(load.shed_per_mille) / 1000.0,
            p90_ms: load.p90_ms,
            tolerance: f64::from(self.max_increase) / 100.0,
        }
    }

    /// What `observed` shows about `name`, while `percent` of its calls move.
    pub(super) fn examine(
        &self,
        name: &ServiceName,
        percent: u8,
        observed: &FleetObservation,
    ) -> WindowEvidence {
        let expected = self.expectation(name);
        let mut found = Vec::new();
        for (&seen_in, outcomes) in observed.services.get(name).into_iter().flatten() {
            if percent == 0 || self.errors.unknown.contains(&seen_in) {
                continue;
            }
            let regression = expected
                .overload(outcomes.elsewhere)
                .or_else(|| self.risen_errors(name, seen_in, outcomes, percent));
            if let Some(regression) = regression {
                found.push(Harm { regression, seen_in, fallback: None });
            } else if seen_in == self.own && self.has_fallen_back(name, outcomes, percent, observed)
            {
                found.push(total_loss(seen_in, FallbackCause::Ejected));
            }
        }
        WindowEvidence {
            harm: found.into_iter().max_by_key(|harm| harm.regression.severity()),
            inside: observed.load.get(name).map(|load| load.inside).unwrap_or_default(),
        }
    }

    fn errors_of(&self, name: &ServiceName) -> Option<&ServiceBaseline> {
        self.errors.services.iter().find(|baseline| baseline.service == *name)
    }

    /// Whether callers have ejected the destination and use the evacuated endpoints instead. Only
    /// their trial calls fail then, which are too few to raise the error rate.
    fn has_fallen_back(
        &self,
        name: &ServiceName,
        outcomes: &ServiceOutcomes,
        percent: u8,
        observed: &FleetObservation,
    ) -> bool {
        let Some(load) = observed.load.get(name) else { return false };
        observed.seconds >= LONG_WINDOW
            && outcomes.other_copy == OtherCopy::Available
            && !outcomes.is_pinned
            && outcomes.elsewhere.failed >= outcomes.elsewhere.calls.max(MIN_FAILED_TRIALS)
            && load.calls_inside.saturating_mul(u64::from(percent)) / 100 >= MIN_FALLBACKS
            && self.expectation(name).failure_rate <= MAX_TRIAL_BASELINE
    }

    fn risen_errors(
        &self,
        name: &ServiceName,
        cluster: ClusterId,
        outcomes: &ServiceOutcomes,
        percent: u8,
    ) -> Option<Regression> {
        let ServiceOutcomes { callers, servers, elsewhere, .. } = *outcomes;
        if callers.failed_elsewhere == 0 && servers.failed_elsewhere == 0 {
            return None;
        }
        let mut of_servers = self.expectation(name);
        let mut of_callers = of_servers;
        let mut rates = self.errors_of(name).into_iter().flat_map(|errors| errors.callers.iter());
        if let Some((_, per_mille)) = rates.find(|(of, _)| *of == cluster) {
            of_callers.failure_rate = f64::from(*per_mille) / 1000.0;
        }
        // These totals include the calls that have not moved yet, except at a destination.
        of_callers.tolerance *= f64::from(percent) / 100.0;
        if cluster == self.own {
            of_servers.tolerance = of_callers.tolerance;
        }
        let sample = |totals: CallOutcomes| CallSample {
            calls: totals.calls,
            failed: totals.failed_elsewhere,
            ..CallSample::default()
        };
        let mut risen = of_callers.errors(sample(callers)).or(of_servers.errors(sample(servers)))?;
        // The moved calls alone show what callers get there, if they include these failures.
        if elsewhere.failed >= risen.sample.failed / 2 && elsewhere.calls < risen.sample.calls {
            risen.sample = elsewhere;
        }
        Some(risen)
    }
}

/// Destinations that callers cannot use count as failing every call.
fn total_loss(seen_in: ClusterId, cause: FallbackCause) -> Harm {
    let sample = CallSample { calls: 1, failed: 1, ..CallSample::default() };
    let regression = Regression { kind: RegressionKind::Errors, sample };
    Harm { regression, seen_in, fallback: Some(cause) }
}

/// When each cluster's callers last had another copy of a service, in seconds.
#[derive(Default)]
pub(super) struct CopyHistory(BTreeMap<(ServiceName, ClusterId), u64>);

impl CopyHistory {
    /// Adds `observed`, and returns the services that have lost all their other endpoints.
    pub(super) fn update(
        &mut self,
        now: u64,
        observed: &FleetObservation,
    ) -> BTreeMap<ServiceName, Harm> {
        let before = std::mem::take(&mut self.0);
        let mut lost = BTreeMap::new();
        for (name, clusters) in &observed.services {
            for (&cluster, outcomes) in clusters {
                let key = (name.clone(), cluster);
                let last_copy = match outcomes.other_copy {
                    _ if outcomes.callers.calls == 0 => None,
                    OtherCopy::Available | OtherCopy::Evacuated => Some(now),
                    _ => before.get(&key).copied(),
                };
                self.0.extend(last_copy.map(|at| (key, at)));
                if last_copy.is_some_and(|at| now.saturating_sub(at) >= MAX_OUTAGE) {
                    lost.insert(name.clone(), total_loss(cluster, FallbackCause::Lost));
                }
            }
        }
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::super::baseline::{BASELINE_WINDOWS, error_baseline, load_baselines};
    use super::*;
    use causeway_model::splitmix64;

    fn cluster(id: u32) -> ClusterId {
        ClusterId::new(id).unwrap()
    }

    fn seen(by: u32, outcomes: ServiceOutcomes) -> FleetObservation {
        let services = [("pay.shop".parse().unwrap(), [(cluster(by), outcomes)].into())].into();
        FleetObservation { services, ..FleetObservation::default() }
    }

    /// Callers whose calls each fail with a probability of `percent`.
    fn sample(seed: u64, calls: u64, percent: u64) -> ServiceOutcomes {
        let fails = |call: &u64| splitmix64(splitmix64(seed) ^ call) % 100 < percent;
        let failed = (0..calls).filter(fails).count() as u64;
        let callers = CallOutcomes { calls, failed, failed_elsewhere: failed };
        ServiceOutcomes { callers, other_copy: OtherCopy::Available, ..Default::default() }
    }

    /// The harm to the service in `observed`, compared to the windows `before`.
    fn harm(before: &[FleetObservation], observed: &FleetObservation) -> Option<Harm> {
        let errors = &error_baseline(before);
        let loads = &before.first().map(load_baselines).unwrap_or_default();
        let detector = HarmDetector { own: cluster(1), errors, loads, max_increase: 5 };
        detector.examine(&"pay.shop".parse().unwrap(), 100, observed).harm
    }

    #[test]
    fn overload_counts_in_any_cluster_unless_it_was_there_before() {
        let healthy = CallSample { calls: 401, p50_ms: 12, p90_ms: 20, ..CallSample::default() };
        let window = |elsewhere| seen(2, ServiceOutcomes { elsewhere, ..sample(0, 401, 0) });
        for overloaded in [
            CallSample { shed: 301, ..healthy },
            CallSample { p50_ms: 3400, p90_ms: 4000, ..healthy },
        ] {
            assert!(
                harm(&[window(healthy)], &window(overloaded)).unwrap().regression.is_overload()
            );
            assert_eq!(harm(&[window(overloaded)], &window(overloaded)), None);
        }
    }

    #[test]
    fn steady_errors_are_tolerated_and_a_failing_destination_is_not() {
        for seed in (0..300).map(|run| run * 101) {
            let rate = 4 + seed % 40;
            let percent = [0, 1, 5, 20][usize::try_from(seed % 4).unwrap()];
            let window = |seconds| seen(1, sample(seed, rate * u64::from(seconds), percent));
            let before = BASELINE_WINDOWS.map(window);
            let judge = |by, outcomes| harm(&before, &seen(by, outcomes));
            for round in 1..20 {
                let steady = sample(seed + round, rate * 20, percent);
                assert_eq!(judge(1, steady), None, "seed {seed}");
                // The destination had no traffic before, and now gets the failing calls.
                let moved = ServiceOutcomes { servers: steady.callers, ..Default::default() };
                assert_eq!(judge(2, moved), None, "seed {seed}");
            }
            assert!(judge(1, sample(seed, rate * 20, 100)).is_some(), "seed {seed}");
        }
    }

    #[test]
    fn failures_in_the_evacuated_place_do_not_count() {
        let mut outcomes = sample(0, 100, 100);
        outcomes.callers.failed_elsewhere = 0;
        assert_eq!(harm(&[], &seen(1, outcomes)), None);
    }

    #[test]
    fn an_ejected_destination_counts_although_few_calls_fail() {
        let is_undone = |seconds, calls_inside, calls, failed| {
            let elsewhere = CallSample { calls, failed, ..CallSample::default() };
            let outcomes = ServiceOutcomes { elsewhere, ..sample(0, 1000, 0) };
            let mut observed = FleetObservation { seconds, ..seen(1, outcomes) };
            let load = observed.load.entry("pay.shop".parse().unwrap()).or_default();
            load.calls_inside = calls_inside;
            harm(&[], &observed).is_some()
        };
        assert!(is_undone(LONG_WINDOW, 1000, 3, 3));
        assert!(!is_undone(4, 1000, 3, 3), "it has just begun");
        assert!(!is_undone(LONG_WINDOW, 1000, 4, 3), "a moved call succeeded");
        assert!(!is_undone(LONG_WINDOW, 1000, 1, 1), "a single failure");
        assert!(!is_undone(LONG_WINDOW, 0, 3, 3), "no call fell back");
    }

    #[test]
    fn only_the_lasting_loss_of_a_copy_counts() {
        use OtherCopy::{Available, Evacuated, Missing, Unhealthy};
        let mut now = 0;
        let mut history = CopyHistory::default();
        let states =
            [Missing, Missing, Missing, Available, Unhealthy, Evacuated, Unhealthy, Missing];
        let undone = states.iter().position(|&other_copy| {
            now += 6;
            let outcomes = ServiceOutcomes { other_copy, ..sample(0, 100, 0) };
            !history.update(now, &seen(1, outcomes)).is_empty()
        });
        assert_eq!(undone, Some(7));
    }
}
