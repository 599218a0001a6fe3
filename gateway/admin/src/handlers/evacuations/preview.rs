//! Shows which load an evacuation moves, and why the rest stays.

use super::MAX_NAMES;
use causeway_api::text::{join_limited, pluralize};
use causeway_api::{
    ApiWarning, EvacuatedService, EvacuationEffect, EvacuationInfo, EvacuationPreview,
    ImpededService, ImpededState,
};
use causeway_gateway_state::GatewayState;
use causeway_gateway_state::evacuation::{
    FleetObservation, OpenCalls, ServicePlacement, ignores_limits, locate_all, observe_fleet,
};
use causeway_gateway_state::telemetry::link_queries::LinkQueryError;
use causeway_model::{EvacuationScope, ServiceName};
use causeway_wire::evacuation::OtherCopy;
use causeway_wire::view::VersionInfo;
use std::collections::BTreeMap;

/// The load is that of this many seconds.
const WINDOW: u32 = 10;
/// Statistics of fewer seconds say nothing about earlier errors.
const MIN_WINDOW: u32 = 4;
/// What the releases without evacuations call themselves.
const OLDER_RELEASE: &str = "0.1.0";
const PINNED: &str = "calls that a route or a name pins to the cluster stay";

pub(super) async fn build(
    state: &GatewayState,
    scope: &EvacuationScope,
    current: Option<EvacuationInfo>,
) -> EvacuationPreview {
    let observed = observe_fleet(state, scope, WINDOW).await;
    let mut services = Vec::new();
    for (name, place) in locate_all(&state.services, scope).await {
        let mut service = describe(state, &name, &place, &observed);
        if scope.cluster == state.replica.node.cluster().name {
            let open = OpenCalls::of(&state.telemetry, &place.instances);
            service.open_connections = (open.unknown == 0).then_some(open.count);
        }
        services.push(service);
    }
    add_restrictions(&mut services, current.as_ref());
    EvacuationPreview {
        cluster: scope.cluster.to_string(),
        zone: scope.zone.clone(),
        services,
        evacuation: None,
        current,
        warnings: warnings(state, scope, &observed),
    }
}

/// Marks the services that `evacuation` keeps back, and puts those that stay first.
pub(super) fn add_restrictions(
    services: &mut [EvacuatedService],
    evacuation: Option<&EvacuationInfo>,
) {
    for impeded in evacuation.iter().flat_map(|evacuation| &evacuation.services) {
        if let Some(service) = services.iter_mut().find(|row| row.service == impeded.service) {
            add_restriction(service, impeded);
        }
    }
    services.sort_by(|a, b| {
        let moves =
            (a.effect == EvacuationEffect::Moves).cmp(&(b.effect == EvacuationEffect::Moves));
        moves.then(b.calls_per_second.total_cmp(&a.calls_per_second))
    });
}

fn add_restriction(service: &mut EvacuatedService, impeded: &ImpededService) {
    let ImpededService { state, percent, reason, .. } = impeded;
    let follows_ramp = *state == ImpededState::Degraded || *state == ImpededState::Retrying;
    let final_percent = if follows_ramp { 100 } else { *percent };
    if final_percent == 0 {
        service.effect = EvacuationEffect::Stays.into();
    } else if final_percent < 100 && service.effect == EvacuationEffect::Moves {
        service.effect = EvacuationEffect::Partly.into();
    }
    let reason = reason.as_deref().unwrap_or_default();
    service.notes.push(format!("{state}, {percent}% moved, because {reason}"));
}

fn obstacle(other_copy: OtherCopy) -> Option<&'static str> {
    match other_copy {
        OtherCopy::Available => None,
        OtherCopy::Missing => Some("no other copy"),
        OtherCopy::NotMerged => Some("may not leave its cluster: the other copy is not merged"),
        OtherCopy::Unhealthy => Some("the other copies are unhealthy or unreachable"),
        OtherCopy::Evacuated => Some("the other copies are evacuated too"),
    }
}

fn describe(
    state: &GatewayState,
    name: &ServiceName,
    place: &ServicePlacement,
    observed: &FleetObservation,
) -> EvacuatedService {
    let node_local = place.is_node_local.then_some("may not leave the caller's node");
    let own_obstacle = node_local.or(obstacle(place.other_copy));
    let local_name = place
        .lacks_failover
        .then_some("its local name stays in this cluster, because failover is not set");
    let own_note = node_local.or(local_name).or(own_obstacle).or(place.is_pinned.then_some(PINNED));
    let mut moves = own_obstacle.is_none();
    let mut notes: Vec<String> = own_note.iter().map(ToString::to_string).collect();
    if moves {
        notes
            .extend(place.missing_ports.iter().map(|port| format!("no other copy of port {port}")));
    }
    let mut remote: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (&cluster, seen) in observed.services.get(name).into_iter().flatten() {
        if cluster != state.replica.node.cluster().id && seen.callers.calls > 0 {
            moves |= seen.other_copy == OtherCopy::Available;
            let note = obstacle(seen.other_copy).or(seen.is_pinned.then_some(PINNED));
            if note != own_note {
                let callers = remote.entry(note.unwrap_or("moves")).or_default();
                callers.push(state.replica.cluster_name(cluster));
            }
        }
    }
    for (note, callers) in remote {
        notes.push(format!("from {}: {note}", join_limited(callers, MAX_NAMES, ", ")));
    }
    let effect = match moves {
        false => EvacuationEffect::Stays,
        true if notes.is_empty() => EvacuationEffect::Moves,
        true => EvacuationEffect::Partly,
    };
    for other in place.evacuated_destinations.iter().take(MAX_NAMES) {
        notes.push(format!("calls can go to {other}, although it is evacuated"));
    }
    let load = observed.load.get(name);
    let rate = |count: Option<u64>| count.unwrap_or(0) as f64 / f64::from(observed.seconds);
    EvacuatedService {
        service: name.to_string(),
        effect: effect.into(),
        endpoints: place.inside,
        other_endpoints: place.replacements,
        destinations: place.destinations.iter().map(ToString::to_string).collect(),
        calls_per_second: rate(load.map(|load| load.calls_inside)),
        bytes_per_second: rate(load.map(|load| load.bytes_inside)),
        open_connections: None,
        notes,
    }
}

fn warnings(
    state: &GatewayState,
    scope: &EvacuationScope,
    observed: &FleetObservation,
) -> Vec<ApiWarning> {
    let own = &state.replica.node.cluster().name;
    let mut all = Vec::new();
    let mut warn = |reason: &str, name: &str, message| {
        let reason = reason.to_owned();
        let path = "cluster".to_owned();
        let name = name.to_owned();
        all.push(ApiWarning { reason, path, name, closest: None, message });
    };
    for (cluster, error) in &observed.missing {
        let name = state.replica.cluster_name(*cluster);
        let (reason, callers) = match error {
            LinkQueryError::Unsupported => ("older-release", "move each service in one step"),
            _ => ("cluster-unwatched", "follow once the link works"),
        };
        let mut message = format!("errors in cluster {name} cannot undo the evacuation: {error}");
        if scope.cluster == *own {
            message += &format!("; its callers {callers}");
        }
        warn(reason, &name, message);
    }
    let mut callers = vec![state.replica.node.cluster().id];
    if scope.cluster == *own {
        callers.extend(state.replica.catalog().links().map(|link| link.peer.id));
    }
    for cluster in callers.into_iter().filter(|cluster| ignores_limits(state, *cluster)) {
        let name = state.replica.cluster_name(cluster);
        let message = format!(
            "gateways of {name} run release 0.2 and move all services alike, so the errors of one \
             service there undo the whole evacuation: upgrade them, or use --no-rollback"
        );
        warn("older-release", &name, message);
    }
    let live = state.workloads.read();
    let older =
        live.presence.workloads().filter(|workload| workload.row.release == OLDER_RELEASE).count();
    if older > 0 && VersionInfo::current().release != OLDER_RELEASE {
        let sidecars = pluralize(older, "sidecar");
        let message = format!(
            "this cluster has {sidecars} of release {OLDER_RELEASE}, which move their calls in one \
             step: upgrade them for a gradual ramp"
        );
        warn("older-release", own.as_str(), message);
    }
    if observed.seconds < MIN_WINDOW {
        let message = "this gateway has just started and knows no earlier load or errors: if calls \
            already fail, use another gateway or --no-rollback";
        warn("statistics-incomplete", own.as_str(), message.to_owned());
    }
    all
}
