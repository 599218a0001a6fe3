//! Types for tracing the path of a call and for measuring a link.

use crate::states::HopKind;
use causeway_model::MaybeKnown;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Describes a call from a workload of this cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TracePathQuery {
    /// The caller: `ACCOUNT.NAMESPACE`, a service that it serves, its SPIFFE ID or workload ID.
    pub from: String,
    /// `SERVICE.NAMESPACE`, with `:PORT` unless the service's first port is meant.
    pub to: String,
    /// The HTTP method for access policies. Defaults to `GET` on HTTP ports.
    pub method: Option<String>,
    /// The HTTP path for access policies. Defaults to `/` on HTTP ports.
    pub path: Option<String>,
}

/// The hops of a call, from the latest measurements. No request reaches the application.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PathTrace {
    /// The caller's SPIFFE ID.
    pub from: String,
    /// The service and port.
    pub to: String,
    /// One path for each cluster that offers the service, nearest first.
    pub paths: Vec<ClusterPath>,
}

/// The path to a service's endpoints in one cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterPath {
    /// That cluster.
    pub cluster: String,
    /// Whether no hop has a problem.
    pub works: bool,
    /// Whether that cluster described its server and policy decision. If not, calls may still be
    /// denied there.
    pub verified: bool,
    /// The caller's open connection to that cluster, if it reported one.
    pub connection: Option<crate::sidecars::SidecarPathInfo>,
    /// From the caller's sidecar to the service's.
    pub hops: Vec<PathHop>,
}

/// A process on the path. Unknown values are null.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PathHop {
    /// `client`, `gateway` or `server`.
    pub kind: MaybeKnown<HopKind>,
    /// Its host, name or ID.
    pub name: String,
    /// Its cluster.
    pub cluster: String,
    /// The RTT from the previous hop, in microseconds.
    pub rtt_us: Option<u32>,
    /// The largest UDP payload that is known to get here from the previous hop, in bytes.
    pub mtu: Option<u16>,
    /// `udp` or `tcp`, from the previous hop.
    pub transport: Option<String>,
    /// The SPIFFE ID in its certificate.
    pub identity: Option<String>,
    /// Expiry of its certificate, in Unix seconds.
    pub certificate_expires_at: Option<u64>,
    /// What it decides about the call, and why.
    pub decision: Option<String>,
    /// Why the call would fail here.
    pub problem: Option<String>,
}

/// Measures a link by sending data to it at full speed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LinkBenchRequest {
    /// For how long: 1 to 20 s. Defaults to 3.
    pub seconds: Option<u32>,
}

/// What one QUIC connection from this gateway to a linked one achieved.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LinkBenchResult {
    /// The linked cluster.
    pub cluster: String,
    /// The node ID of its gateway.
    pub gateway: String,
    /// `udp` or `tcp`.
    pub transport: String,
    /// The duration, in seconds.
    pub seconds: f64,
    /// Bytes that arrived.
    pub bytes: u64,
    /// The rate at which data arrived in the second half.
    pub bits_per_second: f64,
    /// The RTT before, in microseconds.
    pub idle_rtt_us: u64,
    /// The RTT at the end, in microseconds.
    pub loaded_rtt_us: u64,
    /// Share of packets lost, from 0 to 1.
    pub loss_ratio: f64,
    /// The size of its datagrams, in bytes.
    pub mtu: u16,
}
