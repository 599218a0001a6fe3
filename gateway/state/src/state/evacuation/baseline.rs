//! Records what was normal for each service before an evacuation. No I/O.

use super::observation::FleetObservation;
use crate::state::assessments::LoadBaseline;
use crate::verdict::LATENCY_FLOOR_MS;
use causeway_catalog::{ErrorBaseline, ServiceBaseline};
use causeway_model::{ClusterId, ServiceName};
use causeway_wire::evacuation::CallOutcomes;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The windows of a baseline, in seconds. The short one has an incident that has just begun.
pub const BASELINE_WINDOWS: [u32; 2] = [60, 4];
/// A baseline assumes at least this many calls, so that one failed call is not a rate of 100%.
const MIN_CALLS: u64 = 20;
/// Maximum number of services with a [`LoadBaseline`].
const MAX_LOAD_BASELINES: usize = 2048;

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

/// The highest latencies and plausible rates of shed calls in `before`.
pub(super) fn load_baselines(before: &FleetObservation) -> BTreeMap<ServiceName, LoadBaseline> {
    let mut notable = Vec::new();
    for (name, clusters) in &before.services {
        let inside = before.load.get(name).map(|load| load.inside);
        let mut baseline = LoadBaseline::default();
        for sample in clusters.values().map(|outcomes| outcomes.elsewhere).chain(inside) {
            let shed =
                CallOutcomes { calls: sample.calls, failed: sample.shed, failed_elsewhere: 0 };
            baseline.shed_per_mille = baseline.shed_per_mille.max(plausible_rate(shed));
            baseline.p90_ms = baseline.p90_ms.max(sample.p90_ms);
        }
        if baseline.shed_per_mille > 0 || baseline.p90_ms > LATENCY_FLOOR_MS {
            notable.push((name.clone(), baseline));
        }
    }
    notable.sort_by_key(|(_, baseline)| Reverse(*baseline));
    notable.into_iter().take(MAX_LOAD_BASELINES).collect()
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
