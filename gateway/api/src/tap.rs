//! Types for watching individual requests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Starts or renews a tap on this cluster's sidecars, and asks for its events. Poll once a second.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TapQuery {
    /// [`TapPage::next`] of the previous response. Without it, the response has no events.
    pub after: Option<u64>,
    /// The called service.
    pub service: Option<String>,
    /// The caller, as `ACCOUNT.NAMESPACE` or a SPIFFE ID.
    pub caller: Option<String>,
    /// The HTTP method.
    pub method: Option<String>,
    /// The start of the HTTP path.
    pub path: Option<String>,
    /// An HTTP status such as `503`, or a class such as `5xx`.
    pub status: Option<String>,
    /// The shortest duration, in milliseconds.
    pub min_duration_ms: Option<u64>,
    /// Only failures.
    pub failed: Option<bool>,
}

/// New events of a tap.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TapPage {
    /// Oldest first. A request within this cluster appears once for each side.
    pub events: Vec<TapEventInfo>,
    /// Events of any tap that were left out because there were too many.
    pub skipped: u64,
    /// The value of `after` for the next request.
    pub next: u64,
}

/// A finished request or connection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TapEventInfo {
    /// Its start, in Unix milliseconds.
    pub at_ms: u64,
    /// `client` or `server`.
    pub observed_by: String,
    /// The caller's SPIFFE ID.
    pub caller: Option<String>,
    /// The caller as `ACCOUNT.NAMESPACE`.
    pub caller_name: Option<String>,
    /// The caller's cluster.
    pub caller_cluster: Option<String>,
    /// The called service.
    pub service: Option<String>,
    /// The service's port.
    pub port: u16,
    /// The endpoint's cluster.
    pub cluster: Option<String>,
    /// The endpoint's workload ID.
    pub endpoint: Option<String>,
    /// As in the access log.
    pub protocol: String,
    /// The HTTP method.
    pub method: Option<String>,
    /// The HTTP path, without the query.
    pub path: Option<String>,
    /// The HTTP status.
    pub status: Option<u16>,
    /// The gRPC status.
    pub grpc_status: Option<u8>,
    /// Its duration, in milliseconds.
    pub duration_ms: f64,
    /// Application bytes.
    pub bytes_to_server: u64,
    /// Application bytes.
    pub bytes_to_client: u64,
    /// Why it failed.
    pub failure: Option<String>,
    /// Who is responsible for a failure: `client`, `application`, `policy`, `mesh` or `network`.
    pub party: Option<String>,
    /// Its trace ID, in hexadecimal.
    pub trace_id: Option<String>,
}
