//! The data that the traffic rules judge.

use crate::health_checks::findings::location;
use causeway_api::LocationKind;
use causeway_api::diagnosis::CauseLocation;
use causeway_api::stats::{EdgeStats, EndpointTraffic, ServiceStats, TrafficPoint, TrafficSummary};

/// The traffic of this many seconds is judged. A cause clears this long after its last symptom.
pub(super) const WINDOW_SECS: u32 = 15;
/// Endpoints are also compared over this many seconds, so that a change shows sooner.
pub(super) const LATEST_SECS: u32 = 6;
/// An ejected endpoint gets a trial within this many seconds.
pub(super) const TRIAL_SECS: u32 = 50;

/// The recent traffic of a service in one cluster.
pub(super) struct ServiceTraffic<'a> {
    pub(super) stats: &'a ServiceStats,
    /// The cluster that runs it, or this one if there is none.
    pub(super) cluster: &'a str,
    pub(super) callers: Vec<&'a EdgeStats>,
    pub(super) endpoints: Vec<EndpointTraffic>,
    /// The same over [`LATEST_SECS`].
    pub(super) latest_endpoints: Vec<EndpointTraffic>,
    /// The same over [`TRIAL_SECS`].
    pub(super) tried_endpoints: Vec<EndpointTraffic>,
    /// The last hour by minute, and the last minute by two seconds. Oldest first.
    pub(super) minutes: Vec<TrafficPoint>,
    pub(super) recent: Vec<TrafficPoint>,
    /// In Unix seconds.
    pub(super) now: u64,
}

impl ServiceTraffic<'_> {
    pub(super) fn location(&self) -> CauseLocation {
        location(LocationKind::Service, &self.stats.service, self.cluster)
    }

    pub(super) fn endpoint_location(&self, endpoint: &EndpointTraffic) -> CauseLocation {
        let name = endpoint.id.clone();
        let host = endpoint.host.clone();
        CauseLocation { kind: LocationKind::Endpoint.into(), name, host, ..self.location() }
    }

    /// The host of all endpoints with traffic, if they share one.
    pub(super) fn only_host(&self) -> Option<String> {
        let host = &self.endpoints.first()?.host;
        let is_shared = self.endpoints.iter().all(|endpoint| endpoint.host == *host);
        if is_shared { host.clone() } else { None }
    }

    /// Whether a call has succeeded in the last [`LATEST_SECS`].
    pub(super) fn has_recent_success(&self) -> bool {
        let from = self.now.saturating_sub(LATEST_SECS.into());
        let mut latest = self.recent.iter().filter(|point| point.at >= from);
        latest.any(|point| point.success_ratio > Some(0.0))
    }

    /// Whether every call fails: all in the window, or all of the latest ones.
    pub(super) fn is_down(&self) -> bool {
        let latest = self.recent.iter().rev().filter_map(|point| point.success_ratio).take(2);
        succeeded(&self.stats.traffic) == 0 || latest.eq([0.0; 2])
    }

    /// What to do if its application does not respond.
    pub(super) fn hang_remedy(&self) -> String {
        let name = &self.stats.service;
        let host = self.only_host().map(|host| format!(" on {host}")).unwrap_or_default();
        format!(
            "check the application{host} for a deadlock, overload or a call of its own that hangs; \
             `causeway stat {name}` shows its paths and the services that it calls"
        )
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

/// The number of those that did not.
pub(super) fn succeeded(traffic: &TrafficSummary) -> u64 {
    calls(traffic).saturating_sub(failed(traffic))
}

/// `part` of `all` in percent, rounded down.
pub(super) fn percent(part: u64, all: u64) -> u64 {
    part.saturating_mul(100).checked_div(all).unwrap_or_default()
}
