//! Traffic statistics in the types of the admin API, for its handlers and for the diagnosis.

pub(crate) mod locality;
mod names;
mod offers;
mod services;
mod summary;

pub(crate) use names::{ClusterDirectory, caller_name};
pub(crate) use offers::OfferIndex;
pub(crate) use services::ServiceTotals;

use crate::scope::NamespaceScope;
use causeway_api::PathTransport;
use causeway_api::diagnosis::DiagnosedCause;
use causeway_api::sidecars::{SidecarInfo, SidecarPathInfo, SidecarProblemInfo};
use causeway_api::stats::{EdgeStats, EndpointTraffic, RequestGroupStats, TrafficPoint};
use causeway_forwarder::Forwarder;
use causeway_gateway_state::telemetry::{EdgeSums, ReportedStatus, TelemetryState};
use causeway_gateway_state::{ClusterPeers, GatewayState, SiblingGateways};
use causeway_model::{ClusterId, NodeId, ServiceName, WorkloadId};
use causeway_stats::{EdgeKey, MAX_WINDOW};
use causeway_wire::peer::PeerMessage;
use causeway_wire::telemetry::details::GroupedBy;
use causeway_wire::telemetry::siblings::AskCauses;
use causeway_wire::telemetry::{ObservedBy, PeerPathStatus, SidecarProblem};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use summary::{point, summarize};

/// How long a sibling may take to name its own problems.
const SIBLING_TIMEOUT: Duration = Duration::from_millis(700);

/// Runs `work`, which may read every service, on a blocking thread.
pub(crate) async fn compute<T: Send + 'static>(
    state: &GatewayState,
    work: impl FnOnce(&GatewayState) -> T + Send + 'static,
) -> T {
    let owned = state.clone();
    state.telemetry.threads.run(move || work(&owned)).await
}

/// Says that calls of the last `seconds` were not counted, if so.
pub(crate) fn series_gaps(telemetry: &TelemetryState, seconds: u32) -> Vec<String> {
    let store = telemetry.store();
    let span = store.span(seconds, telemetry.now());
    let series = "some calls are not counted, because the gateway keeps no more callers or \
        endpoints: look in `causeway edges` for a caller of very many names";
    let reports = "counts may be too low, because a gateway was overloaded or unreachable \
        and has missed reports: look in `causeway diagnose` for it";
    let series = store.lacks_series(&span).then(|| series.to_owned());
    series.into_iter().chain(store.lacks_reports(&span).then(|| reports.to_owned())).collect()
}

/// The same for routes and paths.
pub(crate) fn group_gap(telemetry: &TelemetryState, seconds: u32) -> Option<String> {
    let store = telemetry.store();
    let text = "routes and paths may be missing, because the gateway keeps no more of them: \
        `causeway tap` shows single requests";
    store.lacks_groups(&store.span(seconds, telemetry.now())).then(|| text.to_owned())
}

/// The same for the bytes between zones.
pub(crate) fn transfer_gap(telemetry: &TelemetryState, seconds: u32) -> Option<String> {
    let store = telemetry.store();
    let text = "some bytes between zones are not counted, because the gateway keeps no more \
        pairs of namespaces and zones";
    store.lacks_transfers(&store.span(seconds, telemetry.now())).then(|| text.to_owned())
}

/// The edges that `select` accepts, without the services of their callers.
pub(crate) fn edges_where(
    names: &ClusterDirectory,
    sums: &EdgeSums,
    offers: &OfferIndex,
    select: impl Fn(&EdgeKey) -> bool,
) -> Vec<EdgeStats> {
    let mut merged = BTreeMap::new();
    for (key, side, counts) in sums.edges.iter().filter(|(key, ..)| select(key)) {
        // calls that found no endpoint belong to the same edge as those that did
        let cluster = key.cluster.or(offers.only_cluster(&key.service));
        let edge = merged.entry(EdgeKey { cluster, ..key.clone() }).or_insert((side, Vec::new()));
        edge.1.push((counts, sums.seconds));
    }
    let to_api = merged.into_iter().map(|(key, (side, parts))| EdgeStats {
        caller: key.caller.to_string(),
        caller_name: caller_name(&key.caller),
        caller_cluster: names.name(key.caller_cluster),
        caller_services: Vec::new(),
        service: key.service.to_string(),
        cluster: key.cluster.map(|id| names.name(id)),
        observed_by: side_name(*side).to_owned(),
        traffic: summarize(parts),
    });
    to_api.collect()
}

/// Adds the services of each caller, as far as `offers` has them. They can be hundreds.
pub(crate) fn add_caller_services<'a>(
    edges: impl IntoIterator<Item = &'a mut EdgeStats>,
    offers: &OfferIndex,
) {
    for edge in edges {
        let Ok(caller) = edge.caller.parse() else { continue };
        edge.caller_services = offers.served_by(&caller).iter().map(ToString::to_string).collect();
    }
}

/// The cluster at the other end of an edge, unless both are in the cluster `own`.
pub(crate) fn other_cluster(key: &EdgeKey, own: ClusterId) -> Option<ClusterId> {
    key.cluster.into_iter().chain([key.caller_cluster]).find(|cluster| *cluster != own)
}

/// The name of a side in the admin API.
pub(crate) fn side_name(side: ObservedBy) -> &'static str {
    match side {
        ObservedBy::Client => "client",
        ObservedBy::Server => "server",
    }
}

/// The endpoints of `service` with traffic, over at most the last minute.
pub(crate) fn endpoints(
    state: &GatewayState,
    names: &ClusterDirectory,
    service: &ServiceName,
    window_seconds: u32,
) -> Vec<EndpointTraffic> {
    let store = state.telemetry.store();
    let span = store.span(window_seconds.min(60), state.telemetry.now());
    let all = store.endpoints(service, &span);
    let hosts: Vec<_> = all.iter().map(|(key, _)| store.host(key)).collect();
    drop(store);
    let to_api = all.into_iter().zip(hosts).map(|((key, counts), remote_host)| {
        let local = (key.cluster == state.replica.node.cluster().id).then_some(key.workload);
        let zone = |id| Some(state.workloads.read().presence.get(id)?.row.locality.zone.clone());
        EndpointTraffic {
            id: key.workload.to_string(),
            cluster: names.name(key.cluster),
            host: local
                .map_or(remote_host, |id| Some(state.telemetry.status(id)?.status.host.clone())),
            zone: local.and_then(zone),
            traffic: summarize([(&counts, span.seconds())]),
        }
    });
    to_api.collect()
}

/// The routes or paths of `service` with traffic, the busiest first.
pub(crate) fn groups(
    telemetry: &TelemetryState,
    service: &ServiceName,
    by: GroupedBy,
    window_seconds: u32,
) -> Vec<RequestGroupStats> {
    let store = telemetry.store();
    let span = store.group_span(window_seconds, telemetry.now());
    let mut all = store.groups(service, by, &span);
    all.sort_by_key(|(_, counts)| Reverse(counts.requests));
    let to_api = all.into_iter().map(|(name, counts)| RequestGroupStats {
        name,
        traffic: summarize([(&counts, span.seconds())]),
    });
    to_api.collect()
}

/// The calls to `service` for each minute of the last hour, and each 2 s of the last minute.
pub(crate) fn history(
    telemetry: &TelemetryState,
    service: &ServiceName,
) -> (Vec<TrafficPoint>, Vec<TrafficPoint>) {
    let store = telemetry.store();
    let now = telemetry.now();
    let points = |seconds| {
        let span = store.span(seconds, now);
        let points = store.history(service, &span).into_iter().filter_map(|(at, counts)| {
            let end = (at + span.resolution.step()).min(span.times.end);
            let length = end.saturating_sub(at.max(span.times.start));
            // a minute that has just begun has no meaningful rate
            (length >= 2).then(|| point(at, length, &counts))
        });
        points.collect()
    };
    (points(MAX_WINDOW), points(60))
}

/// The latest status of each live sidecar of this cluster in `scope`.
pub(crate) fn sidecars(
    state: &GatewayState,
    scope: &NamespaceScope,
) -> impl Iterator<Item = SidecarInfo> + use<> {
    let mut statuses = state.telemetry.statuses().latest.clone();
    let names = ClusterDirectory::new(&state.replica);
    statuses.retain(|workload, reported| {
        scope.contains_identity(&reported.identity) && state.workloads.is_alive(*workload)
    });
    statuses.into_iter().map(move |(id, reported)| sidecar_to_api(id, &reported, &names))
}

fn sidecar_to_api(
    id: WorkloadId,
    reported: &ReportedStatus,
    names: &ClusterDirectory,
) -> SidecarInfo {
    let status = &reported.status;
    let problem = |problem: &SidecarProblem| SidecarProblemInfo {
        reason: problem.reason.to_string(),
        service: problem.service.as_ref().map(ToString::to_string),
        text: problem.text.clone(),
    };
    SidecarInfo {
        id: id.to_string(),
        identity: reported.identity.to_string(),
        host: status.host.clone(),
        age_ms: u64::try_from(reported.at.elapsed().as_millis()).unwrap_or(u64::MAX),
        clock_offset_seconds: reported.clock_offset,
        svid_expires_at: status.svid_expires_at,
        cpu_wait_percent: status.cpu_wait_percent,
        gateway_rtt_us: status.gateway_rtt_us,
        transport: if status.uses_tcp { PathTransport::Tcp } else { PathTransport::Udp }.into(),
        log_filter: status.log_filter.clone(),
        paths: status.paths.iter().map(|path| path_to_api(path, names)).collect(),
        problems: status.problems.iter().map(problem).collect(),
    }
}

/// A connection between sidecars in the admin API.
pub(crate) fn path_to_api(path: &PeerPathStatus, names: &ClusterDirectory) -> SidecarPathInfo {
    SidecarPathInfo {
        cluster: names.name(path.cluster),
        endpoint: path.endpoint.to_string(),
        direct: path.is_direct,
        rtt_us: path.rtt_us,
        loss_ratio: f64::from(path.loss_per_mille.min(1000)) / 1000.0,
        congestion_window: path.congestion_window,
        mtu: path.mtu,
        peer_expires_at: path.peer_expires_at,
    }
}

/// The problems that the responsive siblings know about themselves and their paths.
pub(crate) async fn sibling_causes(
    forwarder: &Forwarder,
    siblings: &SiblingGateways,
    peers: &ClusterPeers,
) -> BTreeMap<NodeId, Vec<DiagnosedCause>> {
    let mut nodes = peers.connected();
    let paths = forwarder.paths();
    nodes.retain(|node| {
        let mut own = paths.iter().filter(|path| path.cluster.is_none() && path.node == *node);
        own.any(|path| path.ports_alive > 0)
            && siblings.read().dead_for(Instant::now(), *node).is_none()
    });
    let requests = nodes.into_iter().map(|node| async move {
        match peers.request(node, AskCauses {}.into(), SIBLING_TIMEOUT).await {
            Ok(PeerMessage::Causes(causes)) => {
                let causes = serde_json::from_str(&causes.json).inspect_err(|error| {
                    tracing::debug!(%node, %error, "diagnosing without a gateway");
                });
                Some((node, causes.ok()?))
            }
            Err(error) => {
                tracing::debug!(%node, %error, "diagnosing without a gateway");
                None
            }
            _ => None::<(NodeId, Vec<DiagnosedCause>)>,
        }
    });
    futures_util::future::join_all(requests).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::series_gaps;
    use crate::fixture::Fixture;
    use causeway_wire::telemetry::siblings::RelayedReports;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn reports_that_a_sibling_dropped_are_a_gap() {
        let fixture = Fixture::start().await;
        let telemetry = &fixture.state.telemetry;
        assert!(series_gaps(telemetry, 60).is_empty());
        telemetry.handle_relayed_reports(RelayedReports { reports: vec![Vec::new()] });
        assert!(series_gaps(telemetry, 60).concat().contains("too low"));
        fixture.stop().await;
    }
}
