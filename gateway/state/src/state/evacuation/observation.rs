//! Collects how the calls that an evacuation affects fare, here and in linked clusters.

use super::placement::{ServicePlacement, cluster_id, locate_services};
use crate::state::GatewayState;
use crate::state::telemetry::QueryThreads;
use crate::state::telemetry::link_queries::LinkQueryError;
use crate::verdict::MIN_EVIDENCE;
use causeway_model::{ClusterFacts, ClusterId, EvacuationScope, ServiceName};
use causeway_wire::evacuation::{
    AskEvacuationReport, CallOutcomes, CallSample, EvacuationReport, LINK_EVACUATIONS,
    MAX_REPORTED_SERVICES, OtherCopy, ServiceOutcomes,
};
use causeway_wire::telemetry::links::LinkQuery;
use causeway_wire::telemetry::{ResponsibleParty, TrafficCounts, WaitingRequests};
use futures_util::future::join_all;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Statistics by endpoint are kept for this many seconds.
const MAX_WINDOW: u32 = 60;
/// An endpoint whose requests are all younger than this has no overdue ones.
const MIN_STALL_MS: u32 = 4000;

/// The requests that hang within an evacuated cluster. Callers do not report the endpoint, and an
/// endpoint without earlier responses does not know that a request is overdue.
#[derive(Debug, Default)]
struct StalledRequests {
    /// Those that the callers report as overdue.
    overdue: u64,
    /// Those that wait at stalled endpoints in the evacuated zone.
    inside: u64,
    /// The same for other zones.
    outside: u64,
}

impl StalledRequests {
    fn add_endpoint(&mut self, waiting: WaitingRequests, is_inside: bool) {
        if waiting.oldest_ms >= MIN_STALL_MS {
            let total = if is_inside { &mut self.inside } else { &mut self.outside };
            *total += u64::from(waiting.count);
        }
    }

    /// The overdue requests that can only be in the evacuated zone.
    fn overdue_inside(&self) -> u64 {
        self.overdue.saturating_sub(self.outside).min(self.inside)
    }

    /// The overdue requests that can only be in other zones.
    fn overdue_elsewhere(&self) -> u64 {
        self.overdue.saturating_sub(self.inside).min(self.outside)
    }
}

/// The traffic of one service, as this cluster sees it.
#[derive(Debug, Default)]
pub struct ObservedService {
    /// The number of calls in the evacuated zone or cluster.
    pub calls_inside: u64,
    /// Their bytes.
    pub bytes_inside: u64,
    /// How the calls to the current endpoints there fared.
    pub(super) inside: CallSample,
    /// The calls of this cluster's callers to other clusters than the evacuated one.
    other_clusters: TrafficCounts,
    outcomes: ServiceOutcomes,
    stalled: StalledRequests,
    /// Whether any call entered or left this cluster.
    crosses_links: bool,
}

/// The services that have traffic, and endpoints in the evacuated zone or cluster.
#[derive(Debug, Default)]
pub struct FleetObservation {
    /// The time that this gateway's statistics cover.
    pub seconds: u32,
    /// The load, from those statistics.
    pub load: BTreeMap<ServiceName, ObservedService>,
    /// The outcomes, as each cluster sees them.
    pub services: BTreeMap<ServiceName, BTreeMap<ClusterId, ServiceOutcomes>>,
    /// The linked clusters that did not answer.
    pub missing: BTreeMap<ClusterId, LinkQueryError>,
}

impl FleetObservation {
    /// Whether the callers of any cluster can use another copy of `service`.
    pub(super) fn has_other_copy(&self, service: &ServiceName) -> bool {
        let mut clusters = self.services.get(service).into_iter().flatten();
        clusters.any(|(_, outcomes)| outcomes.other_copy == OtherCopy::Available)
    }
}

/// Everything that one check of an evacuation looks at.
pub(super) struct FleetWindows {
    pub(super) short: FleetObservation,
    pub(super) long: FleetObservation,
    /// All services with endpoints in the evacuated place, also those without traffic.
    pub(super) places: BTreeMap<ServiceName, ServicePlacement>,
}

/// Observes the last `seconds` in this cluster, and in the linked ones outside `scope`.
pub async fn observe_fleet(
    state: &GatewayState,
    scope: &EvacuationScope,
    seconds: u32,
) -> FleetObservation {
    let catalog = state.replica.catalog();
    let own = state.replica.node.cluster();
    let leaves_asker = scope.cluster == own.name;
    let zone = if leaves_asker { scope.zone.clone() } else { None };
    let question = AskEvacuationReport { leaves_asker, zone, seconds };
    let peers: Vec<ClusterId> = catalog
        .links()
        .filter(|link| !link.paused && !link.peer_paused && link.peer.name != scope.cluster)
        .map(|link| link.peer.id)
        .collect();
    let questions: Vec<_> = peers.iter().map(|peer| ask(state, *peer, question.clone())).collect();
    let answers = join_all(questions).await;
    let mut fleet = FleetObservation {
        load: observe(state, &state.telemetry.threads, Some(scope), seconds).await,
        seconds: state.telemetry.store().span(seconds, state.telemetry.now()).seconds(),
        ..FleetObservation::default()
    };
    for (name, observed) in &fleet.load {
        fleet.services.entry(name.clone()).or_default().insert(own.id, observed.outcomes);
    }
    for (peer, answer) in peers.into_iter().zip(answers) {
        match answer {
            Ok(report) => add_report(state, &mut fleet, peer, report),
            Err(error) => drop(fleet.missing.insert(peer, error)),
        }
    }
    let names: Vec<ServiceName> = fleet.services.keys().cloned().collect();
    let affected = locate_services(&state.services, scope, &names).await;
    fleet.services.retain(|name, _| affected.contains_key(name));
    fleet
}

async fn ask(
    state: &GatewayState,
    peer: ClusterId,
    question: AskEvacuationReport,
) -> Result<EvacuationReport, LinkQueryError> {
    let link = state.telemetry.links.link_connection(peer)?;
    if link.protocol < LINK_EVACUATIONS {
        return Err(LinkQueryError::Unsupported);
    }
    match link.ask(question.into()).await? {
        LinkQuery::Evacuation(report) => Ok(report),
        _ => Err(LinkQueryError::Unsupported),
    }
}

/// A linked cluster only has a say about the services that it shares with this one.
fn add_report(
    state: &GatewayState,
    fleet: &mut FleetObservation,
    peer: ClusterId,
    report: EvacuationReport,
) {
    for (name, outcomes) in report.services {
        let offers = state.links.with_peer(peer, |linked| linked.imports.by_name(&name).is_some());
        if offers == Some(true) || is_exported(state, &name, peer) {
            fleet.services.entry(name).or_default().insert(peer, outcomes);
        }
    }
}

fn is_exported(state: &GatewayState, service: &ServiceName, to: ClusterId) -> bool {
    let catalog = state.replica.catalog();
    let link = catalog.link_by_id(to).filter(|link| !link.paused);
    let export = catalog.export_of(service).zip(link);
    export.is_some_and(|(export, link)| catalog.is_exported_to(export, &link.peer.name))
}

/// Answers `asker`, with totals for the services that one of the two exports to the other.
pub async fn report_to_peer(
    state: &GatewayState,
    asker: &ClusterFacts,
    question: AskEvacuationReport,
) -> EvacuationReport {
    let scope = EvacuationScope { cluster: asker.name.clone(), zone: question.zone };
    let scope = question.leaves_asker.then_some(&scope);
    let is_far = asker.locality.region != state.replica.node.cluster().locality.region;
    let mut services = Vec::new();
    let threads = &state.telemetry.link_threads;
    for (name, observed) in observe(state, threads, scope, question.seconds.min(MAX_WINDOW)).await {
        let mut outcomes = observed.outcomes;
        if !is_exported(state, &name, asker.id) {
            outcomes.servers = CallOutcomes::default();
        }
        // The asker sees the calls to its own endpoints, and must not see those of third clusters.
        outcomes.elsewhere = sample(&observed.other_clusters);
        if is_far && !observed.crosses_links {
            // These calls would have stayed here anyway.
            outcomes.elsewhere = CallSample::default();
            outcomes.callers.failed_elsewhere = 0;
            outcomes.servers.failed_elsewhere = 0;
        }
        if outcomes.callers.calls > 0 || outcomes.servers.calls > 0 {
            services.push((name, outcomes));
        }
    }
    services.sort_by_key(|(_, outcomes)| {
        Reverse(outcomes.callers.failed.max(outcomes.servers.failed).max(outcomes.elsewhere.shed))
    });
    services.truncate(MAX_REPORTED_SERVICES);
    EvacuationReport { services }
}

/// This cluster's traffic in the last `seconds`. Without a `scope`, only its endpoints count.
async fn observe(
    state: &GatewayState,
    threads: &QueryThreads,
    scope: Option<&EvacuationScope>,
    seconds: u32,
) -> BTreeMap<ServiceName, ObservedService> {
    let own = state.replica.node.cluster().id;
    let telemetry = state.telemetry.clone();
    let sums = threads.run(move || telemetry.edges(seconds)).await;
    let names: BTreeSet<_> = sums.edges.iter().map(|(key, ..)| key.service.clone()).collect();
    let names: Vec<ServiceName> = names.into_iter().collect();
    let places = match scope {
        Some(scope) => locate_services(&state.services, scope, &names).await,
        None => BTreeMap::new(),
    };
    let evacuated = scope.and_then(|scope| cluster_id(&state.services, scope));
    let mut all: BTreeMap<ServiceName, ObservedService> = BTreeMap::new();
    for (key, _, counts) in &sums.edges {
        let service = all.entry(key.service.clone()).or_default();
        service.crosses_links |= key.cluster.is_some_and(|cluster| cluster != key.caller_cluster);
        if key.caller_cluster == own && places.contains_key(&key.service) {
            let is_elsewhere = key.cluster.is_some() && key.cluster != evacuated;
            add_calls(&mut service.outcomes.callers, counts, is_elsewhere);
            if is_elsewhere {
                service.other_clusters.add(counts);
            } else if key.cluster == Some(own) {
                service.stalled.overdue += u64::from(counts.waiting.overdue);
            }
        }
    }
    for (name, service) in &mut all {
        service.add_endpoints(state, name, seconds, evacuated, places.get(name));
        tokio::task::consume_budget().await;
    }
    all
}

impl ObservedService {
    /// Local endpoints count as their own sidecars saw them, and remote ones as their callers did.
    fn add_endpoints(
        &mut self,
        state: &GatewayState,
        name: &ServiceName,
        seconds: u32,
        evacuated: Option<ClusterId>,
        place: Option<&ServicePlacement>,
    ) {
        if let Some(place) = place {
            self.outcomes.other_copy = place.other_copy;
            self.outcomes.is_pinned = place.is_pinned;
        }
        let mut inside = TrafficCounts::default();
        let mut outside = TrafficCounts::default();
        let store = state.telemetry.store();
        for (key, counts) in store.endpoints(name, &store.span(seconds, state.telemetry.now())) {
            let in_cluster = Some(key.cluster) == evacuated;
            let in_other_zone =
                place.is_some_and(|place| place.other_zones.contains(&key.workload));
            let is_inside = in_cluster && !in_other_zone;
            if is_inside {
                let bytes = counts.bytes_to_client.saturating_add(counts.bytes_to_server);
                self.calls_inside = self.calls_inside.saturating_add(calls(&counts));
                self.bytes_inside = self.bytes_inside.saturating_add(bytes);
            } else {
                outside.add(&counts);
            }
            if in_cluster && place.is_some_and(|place| place.instances.contains(&key.workload)) {
                inside.add(&counts);
            }
            if key.cluster == state.replica.node.cluster().id {
                add_calls(&mut self.outcomes.servers, &counts, !is_inside);
                self.stalled.add_endpoint(counts.waiting, is_inside);
            } else if in_cluster && in_other_zone {
                let failed = &mut self.outcomes.callers.failed_elsewhere;
                *failed = failed.saturating_add(failures(&counts));
            }
        }
        let failed = &mut self.outcomes.callers.failed_elsewhere;
        *failed = failed.saturating_add(self.stalled.overdue_elsewhere());
        let hanging = u32::try_from(self.stalled.overdue_inside()).unwrap_or(u32::MAX);
        inside.waiting.overdue = inside.waiting.overdue.max(hanging);
        if outside.failed_requests.saturating_add(outside.shed_requests)
            > outside.failed_connections
        {
            // Callers soon avoid a failing HTTP port, so the other ports would hide its failures.
            inside.connections = 0;
        }
        self.inside = sample(&inside);
        self.outcomes.elsewhere = sample(&outside);
    }
}

/// The calls in `counts`, in the form that a [verdict](crate::verdict) needs.
pub fn sample(counts: &TrafficCounts) -> CallSample {
    let millis = |percent| {
        if counts.latency.count() < MIN_EVIDENCE {
            return 0;
        }
        let latency = counts.latency.percentile(percent).unwrap_or_default();
        u32::try_from(latency.as_millis()).unwrap_or(u32::MAX)
    };
    CallSample {
        calls: calls(counts),
        failed: failures(counts),
        shed: counts.shed_requests.min(counts.requests),
        p50_ms: millis(50),
        p90_ms: millis(90),
    }
}

fn calls(counts: &TrafficCounts) -> u64 {
    let requests = counts.requests.saturating_add(counts.waiting.overdue.into());
    requests.saturating_add(counts.connections.max(counts.failed_connections))
}

/// The failures that are not the caller's own fault, and the requests that hang.
fn failures(counts: &TrafficCounts) -> u64 {
    let all = counts.failed_requests.saturating_add(counts.failed_connections);
    let all = all.saturating_add(counts.waiting.overdue.into());
    let by_reason = counts.failures.iter();
    let own = by_reason
        .filter(|failure| ResponsibleParty::of(&failure.reason) == ResponsibleParty::Client);
    own.fold(all, |left, failure| left.saturating_sub(failure.count))
}

fn add_calls(total: &mut CallOutcomes, counts: &TrafficCounts, is_elsewhere: bool) {
    total.calls = total.calls.saturating_add(calls(counts));
    total.failed = total.failed.saturating_add(failures(counts));
    if is_elsewhere {
        total.failed_elsewhere = total.failed_elsewhere.saturating_add(failures(counts));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overdue_requests_count_in_the_zone_where_they_wait() {
        let elsewhere = |overdue, inside_ms, outside_ms| {
            let waiting = |oldest_ms| WaitingRequests { count: 8, overdue: 0, oldest_ms };
            let mut stalled = StalledRequests { overdue, ..StalledRequests::default() };
            stalled.add_endpoint(waiting(inside_ms), true);
            stalled.add_endpoint(waiting(outside_ms), false);
            stalled.overdue_elsewhere()
        };
        assert_eq!(elsewhere(8, 10, 6000), 8, "the destination hangs");
        assert_eq!(elsewhere(8, 6000, 10), 0, "the evacuated zone hangs");
        assert_eq!(elsewhere(8, 6000, 6000), 0, "either may hang");
        assert_eq!(elsewhere(0, 10, 6000), 0, "long polls");
    }
}
