//! Decides whether an evacuation has made things worse. No I/O.

use super::observation::FleetObservation;
use causeway_catalog::{ErrorBaseline, ServiceBaseline};
use causeway_model::{ClusterId, ServiceName};
use causeway_wire::evacuation::{CallOutcomes, OtherCopy, ServiceOutcomes};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The windows of a baseline, in seconds. The short one has an incident that has just begun.
pub const BASELINE_WINDOWS: [u32; 2] = [60, 4];
/// Errors count for this many seconds.
pub(super) const WINDOW: u32 = 20;
/// Fewer failures do not undo an evacuation while other moved calls succeed.
const MIN_FAILURES: u64 = 5;
/// The same if none succeeds.
const MIN_FAILED_TRIALS: u64 = 2;
/// Above this earlier rate per thousand calls, so few failures may be chance.
const MAX_TRIAL_BASELINE: u16 = 100;
/// A baseline assumes at least this many calls, so that one failed call is not a rate of 100%.
const MIN_CALLS: u64 = 20;
/// Standard deviations by which failures must exceed the baseline. It is tested all the time.
const DEVIATIONS: f64 = 4.0;
/// How long all other endpoints of a service may be down. Restarts and failovers take less.
const MAX_OUTAGE: Duration = Duration::from_secs(10);

/// The highest plausible failure rates, from observations of the [`BASELINE_WINDOWS`].
pub fn error_baseline(windows: &[FleetObservation]) -> ErrorBaseline {
    let mut rates: BTreeMap<&ServiceName, (u16, BTreeMap<ClusterId, u16>)> = BTreeMap::new();
    for (name, clusters) in windows.iter().flat_map(|window| &window.services) {
        let (highest, callers) = rates.entry(name).or_default();
        let mut all = CallOutcomes::default();
        for (cluster, outcomes) in clusters {
            *highest = plausible_rate(outcomes.servers).max(*highest);
            all.calls = all.calls.saturating_add(outcomes.callers.calls);
            all.failed = all.failed.saturating_add(outcomes.callers.failed);
            if outcomes.callers.calls >= MIN_CALLS || outcomes.callers.failed > 0 {
                let rate = callers.entry(*cluster).or_default();
                *rate = plausible_rate(outcomes.callers).max(*rate);
            }
        }
        *highest = plausible_rate(all).max(*highest);
    }
    let mut services = Vec::new();
    for (name, (highest, callers)) in rates.into_iter().filter(|(_, (highest, _))| *highest > 0) {
        let mut callers: Vec<_> = callers.into_iter().collect();
        let dropped = keep_highest(&mut callers, ErrorBaseline::MAX_CALLERS, |(_, rate)| *rate);
        let highest = highest.max(dropped);
        let callers = callers.try_into().unwrap_or_default();
        services.push(ServiceBaseline { service: name.clone(), highest, callers });
    }
    ErrorBaseline {
        others: keep_highest(&mut services, ErrorBaseline::MAX_SERVICES, |service| service.highest),
        services: services.try_into().unwrap_or_default(),
        unknown: windows.iter().flat_map(|window| window.missing.keys().copied()).collect(),
    }
}

/// Cuts `all` to `limit`, and returns the highest rate that was dropped.
fn keep_highest<T>(all: &mut Vec<T>, limit: usize, rate: impl Fn(&T) -> u16) -> u16 {
    all.sort_by_key(|one| Reverse(rate(one)));
    let dropped = all.get(limit).map_or(0, rate);
    all.truncate(limit);
    dropped
}

/// Failures per thousand calls, plus two standard deviations.
fn plausible_rate(outcomes: CallOutcomes) -> u16 {
    let failed = outcomes.failed.saturating_add(2 * outcomes.failed.isqrt());
    let rate = failed.saturating_mul(1000).div_ceil(outcomes.calls.max(MIN_CALLS));
    u16::try_from(rate.min(1000)).unwrap_or(1000)
}

/// Whether the failures outside the evacuated place exceed `per_mille` by the share `increase`.
fn has_risen(outcomes: CallOutcomes, per_mille: u16, increase: f64) -> bool {
    let calls = outcomes.calls as f64;
    let rate = f64::from(per_mille.min(1000)) / 1000.0;
    let chance = DEVIATIONS * (calls * rate * (1.0 - rate)).sqrt();
    outcomes.failed_elsewhere >= MIN_FAILURES
        && outcomes.failed_elsewhere as f64 > calls * (rate + increase) + chance
}

/// Judges the observations of one evacuation.
pub(super) struct RollbackCheck<'a> {
    own: ClusterId,
    baseline: &'a ErrorBaseline,
    /// The share of moved calls that may fail.
    increase: f64,
    /// When each cluster's callers last had another copy of a service.
    last_copy: BTreeMap<(ServiceName, ClusterId), Instant>,
}

impl<'a> RollbackCheck<'a> {
    pub(super) fn new(own: ClusterId, baseline: &'a ErrorBaseline, max_increase: u8) -> Self {
        Self {
            own,
            baseline,
            increase: f64::from(max_increase) / 100.0,
            last_copy: BTreeMap::new(),
        }
    }

    /// What has become worse at `percent` of the ramp, and the cluster that sees it.
    pub(super) fn judge(
        &mut self,
        now: Instant,
        percent: u8,
        observed: &FleetObservation,
    ) -> Option<(ClusterId, String)> {
        let before = std::mem::take(&mut self.last_copy);
        for (name, clusters) in &observed.services {
            for (&cluster, outcomes) in clusters {
                let key = (name.clone(), cluster);
                let last_copy = match outcomes.other_copy {
                    _ if outcomes.callers.calls == 0 => None,
                    OtherCopy::Available | OtherCopy::Evacuated => Some(now),
                    _ => before.get(&key).copied(),
                };
                self.last_copy.extend(last_copy.map(|at| (key, at)));
                if last_copy.is_some_and(|at| now.duration_since(at) >= MAX_OUTAGE) {
                    return Some((cluster, format!("{name} lost all its other endpoints")));
                }
                if let Some(risen) = self.risen_errors(name, cluster, outcomes, percent) {
                    let failed = risen.failed_elsewhere;
                    let calls = risen.calls;
                    return Some((cluster, format!("{failed} of {calls} calls to {name} failed")));
                }
                if cluster == self.own && self.has_fallen_back(name, outcomes, percent, observed) {
                    return Some((cluster, format!("all moved calls to {name} failed")));
                }
            }
        }
        None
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
        let earlier_rate = || {
            let before = self.baseline.services.iter().find(|baseline| baseline.service == *name);
            before.map_or(self.baseline.others, |baseline| baseline.highest)
        };
        observed.seconds >= WINDOW
            && outcomes.other_copy == OtherCopy::Available
            && !outcomes.is_pinned
            && load.outside.failed >= load.outside.calls.max(MIN_FAILED_TRIALS)
            && load.calls_inside.saturating_mul(u64::from(percent)) / 100 >= MIN_CALLS
            && earlier_rate() <= MAX_TRIAL_BASELINE
    }

    fn risen_errors(
        &self,
        name: &ServiceName,
        cluster: ClusterId,
        outcomes: &ServiceOutcomes,
        percent: u8,
    ) -> Option<CallOutcomes> {
        let ServiceOutcomes { callers, servers, .. } = *outcomes;
        let has_failures = callers.failed_elsewhere > 0 || servers.failed_elsewhere > 0;
        if percent == 0 || !has_failures || self.baseline.unknown.contains(&cluster) {
            return None;
        }
        let before = self.baseline.services.iter().find(|baseline| baseline.service == *name);
        let highest = before.map_or(self.baseline.others, |baseline| baseline.highest);
        let own_rate =
            before.and_then(|baseline| baseline.callers.iter().find(|(of, _)| *of == cluster));
        // These totals include the calls that have not moved yet, except at a destination.
        let scaled = self.increase * f64::from(percent) / 100.0;
        if has_risen(callers, own_rate.map_or(highest, |(_, rate)| *rate), scaled) {
            return Some(callers);
        }
        let increase = if cluster == self.own { scaled } else { self.increase };
        has_risen(servers, highest, increase).then_some(servers)
    }
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn steady_errors_are_tolerated_and_a_failing_destination_is_not() {
        for seed in (0..300).map(|run| run * 101) {
            let rate = 4 + seed % 40;
            let percent = [0, 1, 5, 20][usize::try_from(seed % 4).unwrap()];
            let window = |seconds| seen(1, sample(seed, rate * u64::from(seconds), percent));
            let baseline = error_baseline(&BASELINE_WINDOWS.map(window));
            let mut check = RollbackCheck::new(cluster(1), &baseline, 5);
            let mut judge = |by, outcomes| check.judge(Instant::now(), 100, &seen(by, outcomes));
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
        let baseline = ErrorBaseline::default();
        let mut outcomes = sample(0, 100, 100);
        outcomes.callers.failed_elsewhere = 0;
        let mut check = RollbackCheck::new(cluster(1), &baseline, 5);
        assert_eq!(check.judge(Instant::now(), 50, &seen(1, outcomes)), None);
    }

    #[test]
    fn an_ejected_destination_counts_although_few_calls_fail() {
        let is_undone = |seconds, calls_inside, calls, failed| {
            let mut observed = FleetObservation { seconds, ..seen(1, sample(0, 1000, 0)) };
            let load = observed.load.entry("pay.shop".parse().unwrap()).or_default();
            load.calls_inside = calls_inside;
            load.outside = CallOutcomes { calls, failed, failed_elsewhere: failed };
            let baseline = ErrorBaseline::default();
            let mut check = RollbackCheck::new(cluster(1), &baseline, 5);
            check.judge(Instant::now(), 100, &observed).is_some()
        };
        assert!(is_undone(WINDOW, 1000, 3, 3));
        assert!(!is_undone(4, 1000, 3, 3), "it has just begun");
        assert!(!is_undone(WINDOW, 1000, 4, 3), "a moved call succeeded");
        assert!(!is_undone(WINDOW, 1000, 1, 1), "a single failure");
        assert!(!is_undone(WINDOW, 0, 3, 3), "no call fell back");
    }

    #[test]
    fn only_the_lasting_loss_of_a_copy_counts() {
        use OtherCopy::{Available, Evacuated, Missing, Unhealthy};
        let baseline = ErrorBaseline::default();
        let mut now = Instant::now();
        let mut check = RollbackCheck::new(cluster(1), &baseline, 5);
        let states =
            [Missing, Missing, Missing, Available, Unhealthy, Evacuated, Unhealthy, Missing];
        let undone = states.iter().position(|&other_copy| {
            now += Duration::from_secs(6);
            let outcomes = ServiceOutcomes { other_copy, ..sample(0, 100, 0) };
            check.judge(now, 100, &seen(1, outcomes)).is_some()
        });
        assert_eq!(undone, Some(7));
    }
}
