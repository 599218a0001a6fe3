//! The data that the traffic rules judge.

use crate::health_checks::findings::location;
use causeway_api::diagnosis::CauseLocation;
use causeway_api::stats::{EdgeStats, EndpointTraffic, ServiceStats, TrafficPoint, TrafficSummary};

/// The traffic of this many seconds is judged. A cause clears this long after its last symptom.
pub(super) const WINDOW_SECS: u32 = 15;
/// Endpoints are also compared over this many seconds, so that a change shows sooner.
pub(super) const LATEST_SECS: u32 = 6;

/// The recent traffic of a service in one cluster.
pub(super) struct ServiceTraffic<'a> {
    pub(super) stats: &'a ServiceStats,
    /// The cluster that runs it, or this one if there is none.
    pub(super) cluster: &'a str,
    pub(super) callers: Vec<&'a EdgeStats>,
    pub(super) endpoints: Vec<EndpointTraffic>,
    /// The same over [`LATEST_SECS`].
    pub(super) latest_endpoints: Vec<EndpointTraffic>,
    /// The last hour by minute, and the last minute by two seconds. Oldest first.
    pub(super) minutes: Vec<TrafficPoint>,
    pub(super) recent: Vec<TrafficPoint>,
    /// In Unix seconds.
    pub(super) now: u64,
}

impl ServiceTraffic<'_> {
    pub(super) fn location(&self) -> CauseLocation {
        location("service", &self.stats.service, self.cluster)
    }

    pub(super) fn endpoint_location(&self, endpoint: &EndpointTraffic) -> CauseLocation {
        CauseLocation { kind: "endpoint".to_owned(), name: endpoint.id.clone(), ..self.location() }
    }

    /// The callers whose traffic `is_affected`.
    pub(super) fn affected(&self, is_affected: impl Fn(&TrafficSummary) -> bool) -> Vec<String> {
        self.callers.iter().filter(|edge| is_affected(&edge.traffic)).map(|e| caller(e)).collect()
    }
}

/// Formats the caller of `edge` as `ACCOUNT.NAMESPACE in CLUSTER`.
pub(super) fn caller(edge: &EdgeStats) -> String {
    format!("{} in {}", edge.caller_name, edge.caller_cluster)
}

/// Where to look for the application of `endpoint`.
pub(super) fn host(endpoint: &EndpointTraffic) -> String {
    match &endpoint.host {
        Some(host) => format!("on {host}"),
        None => format!("of workload {} in {}", endpoint.id, endpoint.cluster),
    }
}

/// The number of requests and connections.
pub(super) fn calls(traffic: &TrafficSummary) -> u64 {
    traffic.requests.saturating_add(traffic.connections)
}

/// The number of those that failed.
pub(super) fn failed(traffic: &TrafficSummary) -> u64 {
    traffic.failed_requests.saturating_add(traffic.failed_connections)
}

/// `part` of `all` in percent, rounded down.
pub(super) fn percent(part: u64, all: u64) -> u64 {
    part.saturating_mul(100).checked_div(all).unwrap_or_default()
}
