//! The services of the large cluster, and the calls that its sidecars report each second.

use causeway_model::{ClusterFacts, ServiceName};
use causeway_wire::control::ToGateway;
use causeway_wire::telemetry::details::{GroupRow, GroupedBy, TrafficDetails};
use causeway_wire::telemetry::{ObservedBy, TrafficCounts, TrafficKey, TrafficReport, TrafficRow};
use std::ops::Range;
use std::time::Duration;

/// The services of one team, which has a namespace and an identity.
pub(super) const TEAM_SIZE: usize = 50;
/// The sidecars of one team. Each serves all of its services.
pub(super) const REPLICAS: usize = 2;
/// The teams that call each service.
pub(super) const CALLERS: usize = 3;
/// The quietest service. All of its calls fail, which is fewer than at many healthy ones.
pub(super) const FAILING: usize = 7;
/// A service whose requests all take a second.
pub(super) const SLOW: usize = 9;

pub(super) fn name(service: usize) -> ServiceName {
    format!("service-{service}.team-{}", service / TEAM_SIZE).parse().unwrap()
}

pub(super) fn services_of(team: usize) -> Range<usize> {
    team * TEAM_SIZE..(team + 1) * TEAM_SIZE
}

/// The calls of one team to `service` in one report. A third of the services have a few errors.
pub(super) fn counts(service: usize) -> TrafficCounts {
    let requests = if service == FAILING { 1 } else { 1000 + service as u64 % 100 };
    let failed_requests = if service == FAILING { 1 } else { [0, 0, 2][service % 3] };
    let bytes_to_server = 200 * requests;
    let bytes_to_client = 900 * requests;
    let mut counts = TrafficCounts { requests, failed_requests, ..TrafficCounts::default() };
    (counts.bytes_to_server, counts.bytes_to_client) = (bytes_to_server, bytes_to_client);
    if failed_requests > 0 {
        counts.add_failure("http-500", failed_requests, "GET /items");
    }
    let fastest = if service == SLOW { 1000 } else { 2 };
    (0..requests).for_each(|n| counts.latency.record(Duration::from_millis(fastest + n % 10)));
    counts
}

/// The report of a sidecar of `team`: as a server, and as a client of `called`.
pub(super) fn report(
    cluster: &ClusterFacts,
    all: &[TrafficCounts],
    team: usize,
    called: &[usize],
) -> [ToGateway; 2] {
    let row = |side, service: usize| {
        let peer_cluster = Some(cluster.id);
        let counts = all[service].clone();
        let key =
            TrafficKey { side, service: name(service), caller: None, peer_cluster, endpoint: None };
        TrafficRow { key, counts }
    };
    let calls = called.iter().map(|service| row(ObservedBy::Client, *service));
    let paths = calls.clone().map(|TrafficRow { key, counts }| GroupRow {
        side: key.side,
        service: key.service,
        by: GroupedBy::Path,
        name: "GET /items".to_owned(),
        counts,
    });
    let rows = services_of(team).map(|service| row(ObservedBy::Server, service)).chain(calls);
    [
        TrafficReport { rows: rows.collect(), ..TrafficReport::default() }.into(),
        TrafficDetails { peers: Vec::new(), groups: paths.collect(), transfers: None }.into(),
    ]
}
