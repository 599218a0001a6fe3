//! Types for traffic statistics. Rates and latencies cover the requested window.

use crate::locality::SpillStats;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Selects traffic statistics.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StatsQuery {
    /// Length of the window, in seconds: 2 to 3,600. Defaults to 60.
    pub window: Option<u32>,
    /// Only services in this namespace.
    pub namespace: Option<String>,
    /// Only this service. Edges match if it is the caller or the callee.
    pub service: Option<String>,
    /// Only services in this cluster.
    pub cluster: Option<String>,
    /// For edges only: at most this many. Failing ones are kept first, then the busiest.
    pub limit: Option<usize>,
}

/// Rates, success and latency of some traffic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TrafficSummary {
    /// HTTP and gRPC requests.
    pub requests: u64,
    /// Requests whose caller got an error or no complete response.
    pub failed_requests: u64,
    /// Requests that the application answered with 429 or `RESOURCE_EXHAUSTED`. They do not count
    /// as failed.
    #[serde(default)]
    pub shed_requests: u64,
    /// TCP connections and UDP flows that carry no HTTP.
    pub connections: u64,
    /// Connections that were refused, reset or left unanswered. They count when they end.
    pub failed_connections: u64,
    /// Attempts after the first.
    pub retries: u64,
    /// Requests per second.
    pub requests_per_second: f64,
    /// Connections per second.
    pub connections_per_second: f64,
    /// Application bytes per second, in both directions.
    pub bytes_per_second: f64,
    /// Share of requests and connections that did not fail, from 0 to 1. Null without any.
    pub success_ratio: Option<f64>,
    /// Median time until the response head, in milliseconds. Null without requests.
    pub p50_ms: Option<f64>,
    /// The 95th percentile of the time until the response head.
    pub p95_ms: Option<f64>,
    /// The 99th percentile of the time until the response head.
    pub p99_ms: Option<f64>,
    /// The longest time until a response head.
    pub max_ms: Option<f64>,
    /// Requests that took at least 500 ms and five times the median.
    pub slow_requests: u64,
    /// Requests that took at least 500 ms.
    #[serde(default)]
    pub requests_over_500ms: u64,
    /// Requests that are waiting for their response now. They are in no other count yet.
    #[serde(default)]
    pub waiting_requests: u64,
    /// Requests that have waited 5 s, and twice as long as any earlier one for the same path.
    #[serde(default)]
    pub overdue_requests: u64,
    /// The age of the oldest waiting request, in milliseconds.
    pub oldest_waiting_ms: Option<u64>,
    /// Why requests and connections failed, most frequent first.
    pub failures: Vec<FailureInfo>,
}

/// One cause of failures.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FailureInfo {
    /// A reason of the access log, `http-STATUS` or `grpc-STATUS`.
    pub reason: String,
    /// Who is responsible: `client`, `application`, `policy`, `mesh` or `network`.
    #[serde(default)]
    pub party: String,
    /// How often.
    pub count: u64,
    /// A recent one's detail, or else its method and path. May be empty.
    pub example: String,
}

/// The traffic of all known services, including idle ones, ordered by service and cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StatsResponse {
    /// The responding gateway's time, in Unix seconds.
    pub at: u64,
    /// The time covered, which is shorter than requested if the gateway started later.
    pub window_seconds: u32,
    /// This cluster first, then the linked ones.
    pub clusters: Vec<ClusterStats>,
    /// One entry per service and cluster.
    pub services: Vec<ServiceStats>,
    /// What is missing because a limit was reached.
    #[serde(default)]
    pub gaps: Vec<String>,
}

/// A cluster in [`StatsResponse`].
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterStats {
    /// Its name.
    pub cluster: String,
    /// Its region.
    pub region: String,
    /// Whether it is the responding gateway's cluster.
    pub local: bool,
    /// Why only this cluster's calls to it are known, if it did not answer.
    pub incomplete: Option<String>,
    /// Application bytes per second between it and this cluster; 0 for this cluster.
    pub link_bytes_per_second: f64,
}

/// The traffic of a service in one cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceStats {
    /// The service.
    pub service: String,
    /// The cluster that runs it. Null for calls that found no endpoint in any cluster, unless only
    /// one cluster offers the service.
    pub cluster: Option<String>,
    /// Endpoints that accept new requests.
    pub healthy_endpoints: u32,
    /// All endpoints.
    pub endpoints: u32,
    /// Whether the link to its cluster is down or paused. The numbers of endpoints are then the
    /// last known ones.
    pub unreachable: bool,
    /// Its traffic, from all callers.
    pub traffic: TrafficSummary,
}

/// The calls from, to and within this cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EdgesResponse {
    /// As in [`StatsResponse`].
    pub window_seconds: u32,
    /// Ordered by service, cluster and caller.
    pub edges: Vec<EdgeStats>,
    /// The number of further edges, beyond the query's `limit`.
    #[serde(default)]
    pub omitted: usize,
    /// As in [`StatsResponse`].
    #[serde(default)]
    pub gaps: Vec<String>,
}

/// The calls of one identity to one service.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EdgeStats {
    /// The caller's SPIFFE ID.
    pub caller: String,
    /// The caller as `ACCOUNT.NAMESPACE`.
    pub caller_name: String,
    /// The caller's cluster.
    pub caller_cluster: String,
    /// The services that the caller is known to serve there.
    pub caller_services: Vec<String>,
    /// The called service.
    pub service: String,
    /// As in [`ServiceStats::cluster`].
    pub cluster: Option<String>,
    /// The sidecar that measured it: `client` for this cluster's callers, or else `server`.
    pub observed_by: String,
    /// The traffic.
    pub traffic: TrafficSummary,
}

/// Everything about the traffic of one service.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceActivity {
    /// The service.
    pub service: String,
    /// As in [`StatsResponse`].
    pub window_seconds: u32,
    /// Its traffic in each cluster.
    pub clusters: Vec<ServiceStats>,
    /// Calls to it.
    pub callers: Vec<EdgeStats>,
    /// Calls by the identities that serve it.
    pub callees: Vec<EdgeStats>,
    /// Its endpoints with traffic, over at most the last minute.
    pub endpoints: Vec<EndpointTraffic>,
    /// The requests of this cluster's callers by route rule, the busiest first.
    #[serde(default)]
    pub routes: Vec<RequestGroupStats>,
    /// The requests from, to and within this cluster by method and path, the busiest first.
    #[serde(default)]
    pub paths: Vec<RequestGroupStats>,
    /// The calls of this cluster that left their zone, the most first.
    #[serde(default)]
    pub spills: Vec<SpillStats>,
    /// The sum of `callers` for each minute of the last hour, oldest first.
    pub history: Vec<TrafficPoint>,
    /// The sum of `callers` for every two seconds of the last minute.
    pub recent: Vec<TrafficPoint>,
    /// As in [`StatsResponse`].
    #[serde(default)]
    pub gaps: Vec<String>,
}

/// The requests to a service that have one route rule or path.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RequestGroupStats {
    /// The rule, a pattern such as `GET /orders/{id}`, or `other` for those beyond a limit.
    pub name: String,
    /// Their traffic, without bytes and waiting requests.
    pub traffic: TrafficSummary,
}

/// The traffic of one endpoint: as its sidecar saw it, or for remote ones as local callers did.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EndpointTraffic {
    /// Its workload ID.
    pub id: String,
    /// Its cluster.
    pub cluster: String,
    /// Its host or pod, if known.
    pub host: Option<String>,
    /// Its zone, if it is in this cluster.
    pub zone: Option<String>,
    /// The traffic.
    pub traffic: TrafficSummary,
}

/// One interval of a time series.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TrafficPoint {
    /// Its start, in Unix seconds.
    pub at: u64,
    /// Requests and connections per second.
    pub per_second: f64,
    /// As in [`TrafficSummary`].
    pub success_ratio: Option<f64>,
    /// As in [`TrafficSummary`].
    pub p50_ms: Option<f64>,
    /// As in [`TrafficSummary`].
    pub p99_ms: Option<f64>,
    /// As in [`TrafficSummary`].
    pub slow_requests: u64,
}
