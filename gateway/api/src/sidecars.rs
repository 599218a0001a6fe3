//! Types for the condition of sidecars, and for changing log filters.

use crate::states::PathTransport;
use causeway_model::MaybeKnown;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The latest status of a sidecar in this cluster. Older releases send none.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SidecarInfo {
    /// Its workload ID.
    pub id: String,
    /// Its SPIFFE ID.
    pub identity: String,
    /// Its host or pod.
    pub host: String,
    /// Age of this status, in milliseconds.
    pub age_ms: u64,
    /// Seconds by which its clock is ahead of the gateway's.
    pub clock_offset_seconds: i64,
    /// Expiry of its certificate, in Unix seconds.
    pub svid_expires_at: u64,
    /// Share of the last seconds in which it waited for a CPU, in percent.
    pub cpu_wait_percent: u8,
    /// The RTT to its gateway, in microseconds.
    pub gateway_rtt_us: Option<u32>,
    /// `udp` or `tcp`.
    pub transport: MaybeKnown<PathTransport>,
    /// Its log filter.
    pub log_filter: String,
    /// Its busiest connections to other sidecars.
    pub paths: Vec<SidecarPathInfo>,
    /// What it knows to be wrong.
    pub problems: Vec<SidecarProblemInfo>,
}

/// A connection between two sidecars.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SidecarPathInfo {
    /// The peer's cluster.
    pub cluster: String,
    /// The peer's workload ID.
    pub endpoint: String,
    /// Whether packets bypass the gateways.
    pub direct: bool,
    /// The RTT, in microseconds.
    pub rtt_us: u32,
    /// Share of packets lost recently, from 0 to 1.
    pub loss_ratio: f64,
    /// Congestion window, in bytes.
    pub congestion_window: u64,
    /// Largest UDP payload that the path is known to carry, in bytes.
    pub mtu: u16,
    /// Expiry of the peer's certificate, in Unix seconds.
    pub peer_expires_at: u64,
}

/// A problem that a sidecar reports.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SidecarProblemInfo {
    /// A stable reason.
    pub reason: String,
    /// The service that it concerns, if only one.
    pub service: Option<String>,
    /// What was observed.
    pub text: String,
}

/// Changes the log filter of some processes in this cluster for a while.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LogLevelRequest {
    /// `gateways`, a gateway's name or node ID, a workload ID, or a service for all its sidecars.
    pub target: String,
    /// As for `--log`. Null restores the configured filter.
    pub filter: Option<String>,
    /// The time after which the configured filter applies again: 1 to 86,400 s. Defaults to 900.
    pub seconds: Option<u32>,
}

/// The processes that were told to change their log filter.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LogLevelResponse {
    /// Node IDs or workload IDs.
    pub processes: Vec<String>,
    /// Processes that could not be told, each with the reason.
    pub skipped: Vec<String>,
    /// The time after which the configured filter applies again, in seconds.
    pub seconds: u32,
}
