//! Measures what remains in an evacuated place, and whether its workloads can be stopped.

use super::observation::{FleetObservation, FleetWindows};
use super::placement::ServicePlacement;
use crate::state::GatewayState;
use crate::state::assessments::Assessment;
use crate::state::assessments::restriction::{LONG_WINDOW, RestrictionStage};
use crate::state::telemetry::TelemetryState;
use crate::state::telemetry::link_queries::LinkQueryError;
use causeway_api::EvacuationProgress;
use causeway_api::text::{join_limited, pluralize};
use causeway_catalog::EvacuationRecord;
use causeway_model::{ServiceName, WorkloadId};
use causeway_wire::evacuation::OtherCopy;
use std::collections::BTreeSet;

/// Maximum number of names in an obstacle.
const MAX_NAMES: usize = 5;

/// The open connections, requests and UDP flows of some endpoints of this cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct OpenCalls {
    /// Their number.
    pub count: u64,
    /// The number of endpoints that have not reported theirs.
    pub unknown: usize,
}

impl OpenCalls {
    /// Adds up the latest statuses of `instances`.
    pub fn of(telemetry: &TelemetryState, instances: &BTreeSet<WorkloadId>) -> Self {
        let mut open = Self::default();
        for instance in instances {
            match telemetry.status(*instance).and_then(|reported| reported.status.open_calls) {
                Some(count) => open.count += u64::from(count),
                None => open.unknown += 1,
            }
        }
        open
    }
}

pub(super) fn measure(
    state: &GatewayState,
    record: &EvacuationRecord,
    assessment: &Assessment,
    seen: &FleetWindows,
) -> EvacuationProgress {
    let cluster = &record.settings.scope.cluster;
    let mut obstacles = Vec::new();
    let is_retrying =
        assessment.services.values().any(|service| service.stage == RestrictionStage::Retrying);
    if record.percent < 100 || is_retrying {
        obstacles.push("the ramp has not ended".to_owned());
    }
    let limited = |name: &ServiceName| {
        let service = assessment.services.get(name);
        service.is_some_and(|service| {
            service.limit < 100 && service.stage != RestrictionStage::Retrying
        })
    };
    obstacles.extend(list(seen, "held or rolled back", |name, _| limited(name)));
    obstacles.extend(list(seen, "worse where it has moved", |name, place| {
        let stage = assessment.services.get(name).map(|service| service.stage);
        place.is_healthy_inside && stage == Some(RestrictionStage::NoReturn)
    }));
    obstacles.extend(list(seen, "cannot move", |name, place| !can_move(name, place, &seen.long)));
    obstacles
        .extend(list(seen, "recently called there", |name, _| calls_inside(name, &seen.long) > 0));
    let mut open_connections = None;
    if *cluster == state.replica.node.cluster().name {
        let instances = seen.places.values().flat_map(|place| &place.instances).copied().collect();
        let open = OpenCalls::of(&state.telemetry, &instances);
        let label = pluralize(open.count, "open connection");
        obstacles.extend(list(seen, &label, |_, place| {
            OpenCalls::of(&state.telemetry, &place.instances).count > 0
        }));
        obstacles.extend(unknowns(state, open, &seen.long));
        open_connections = (open.unknown == 0).then_some(open.count);
    } else {
        obstacles.push(format!("only an evacuation in cluster {cluster} moves all its callers"));
    }
    let calls =
        seen.places.keys().map(|name| calls_inside(name, &seen.short)).fold(0, u64::saturating_add);
    EvacuationProgress {
        calls_per_second: calls as f64 / f64::from(seen.short.seconds),
        open_connections,
        safe_to_stop: obstacles.is_empty(),
        obstacles,
    }
}

/// Names the services that `matches` selects, if there are any.
fn list(
    seen: &FleetWindows,
    label: &str,
    matches: impl Fn(&ServiceName, &ServicePlacement) -> bool,
) -> Option<String> {
    let found = seen.places.iter().filter(|(name, place)| matches(name, place));
    let names: Vec<String> = found.map(|(name, _)| name.to_string()).collect();
    (!names.is_empty()).then(|| format!("{label}: {}", join_limited(&names, MAX_NAMES, ", ")))
}

fn calls_inside(name: &ServiceName, observed: &FleetObservation) -> u64 {
    observed.load.get(name).map_or(0, |load| load.calls_inside)
}

/// Whether a later call would be served elsewhere, from this cluster and from each one that calls.
fn can_move(name: &ServiceName, place: &ServicePlacement, observed: &FleetObservation) -> bool {
    if place.is_node_local || place.is_pinned {
        return false;
    }
    if place.other_copy != OtherCopy::Available || !place.missing_ports.is_empty() {
        return false;
    }
    let mut clusters = observed.services.get(name).into_iter().flatten();
    clusters.all(|(_, seen)| {
        seen.callers.calls == 0 || (seen.other_copy == OtherCopy::Available && !seen.is_pinned)
    })
}

/// What may hide calls.
fn unknowns(state: &GatewayState, open: OpenCalls, observed: &FleetObservation) -> Vec<String> {
    let mut unknowns = Vec::new();
    if open.unknown > 0 {
        let sidecars = pluralize(open.unknown, "sidecar");
        unknowns.push(format!("no count of open connections from {sidecars} (release 0.3 has it)"));
    }
    let silent =
        observed.missing.iter().filter(|(_, error)| !matches!(error, LinkQueryError::Unsupported));
    let silent: Vec<String> = silent.map(|(id, _)| state.replica.cluster_name(*id)).collect();
    if !silent.is_empty() {
        unknowns.push(format!("no answer from {}", join_limited(silent, MAX_NAMES, ", ")));
    }
    let store = state.telemetry.store();
    let span = store.span(LONG_WINDOW, state.telemetry.now());
    if observed.seconds < LONG_WINDOW || store.lacks_reports(&span) || store.lacks_series(&span) {
        unknowns.push("the statistics are not complete yet".to_owned());
    }
    unknowns
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::ClusterId;
    use causeway_wire::evacuation::{CallOutcomes, ServiceOutcomes};

    #[test]
    fn a_service_can_move_only_if_all_its_callers_can() {
        use OtherCopy::{Available, Missing, NotMerged};
        let name: ServiceName = "pay.shop".parse().unwrap();
        let moves = |own_copy, remote: ServiceOutcomes| {
            let mut place = ServicePlacement::default();
            place.other_copy = own_copy;
            let services = [(name.clone(), [(ClusterId::new(2).unwrap(), remote)].into())].into();
            can_move(&name, &place, &FleetObservation { services, ..FleetObservation::default() })
        };
        let callers = CallOutcomes { calls: 10, ..CallOutcomes::default() };
        let remote = ServiceOutcomes { callers, other_copy: Available, ..Default::default() };
        assert!(moves(Available, remote));
        assert!(moves(Available, ServiceOutcomes::default()), "it has no remote callers");
        assert!(!moves(Missing, remote));
        assert!(!moves(NotMerged, remote));
        assert!(!moves(Available, ServiceOutcomes { other_copy: Missing, ..remote }));
        assert!(!moves(Available, ServiceOutcomes { is_pinned: true, ..remote }));
    }
}
