//! Questions to a gateway of a linked cluster, each on its own stream of the link connection.
//!
//! A gateway only answers about services that it exports to the asking cluster.

use super::TrafficCounts;
use crate::codec::{at_most, messages};
use crate::evacuation::{AskEvacuationReport, EvacuationReport};
use crate::view::{Refusal, VersionInfo};
use causeway_model::{PortKey, ServiceName, SpiffeId, WorkloadId};
use serde::{Deserialize, Serialize};

/// The first link protocol version in which gateways answer a [`LinkQuery`].
pub const LINK_QUERIES: u16 = 2;
/// The first link protocol version in which gateways read the fields of format version 5.
pub const LINK_FORMAT_5: u16 = 4;
/// Maximum number of services in [`ExportStats`].
pub const MAX_EXPORT_STATS: usize = 4096;
/// Maximum number of [`ExportStats`] with services in one answer. Older gateways read only one.
///
/// An answer of several, or of one with [`MAX_EXPORT_STATS`] services, is only complete if an empty
/// one follows.
pub const MAX_STATS_PAGES: usize = 4;

/// The version that this release sends in the hello of a link.
pub fn link_version() -> VersionInfo {
    VersionInfo { protocol: LINK_FORMAT_5, ..VersionInfo::current() }
}

/// The format version of the messages to a linked gateway with the version `protocol`.
pub fn link_format(protocol: u16) -> u16 {
    if protocol >= LINK_FORMAT_5 { 5 } else { causeway_model::format::BASELINE }
}

/// Requests [`ExportStats`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskStats {
    /// The length of the window.
    pub seconds: u32,
}

/// The traffic of exported services, without the asking cluster's own calls or any examples.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ExportStats {
    /// The time covered.
    pub seconds: u32,
    /// Services with failures first, then the busiest; at most [`MAX_EXPORT_STATS`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_EXPORT_STATS>")]
    pub services: Vec<(ServiceName, TrafficCounts)>,
}

/// Requests the [`CallTrace`] of a call that a workload of the asking cluster might make.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskCall {
    /// The workload's identity.
    pub caller: SpiffeId,
    /// The service.
    pub service: ServiceName,
    /// Its port.
    pub port: PortKey,
    /// The method and path of an HTTP request.
    pub request: Option<(String, String)>,
    /// The endpoint that the caller is connected to.
    pub endpoint: Option<WorkloadId>,
}

/// What a call would meet in the service's cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallTrace {
    /// Whether the server's sidecar would accept it.
    pub is_allowed: bool,
    /// Why.
    pub decision: String,
    /// The requested endpoint, or else a healthy one.
    pub endpoint: Option<TracedEndpoint>,
}

/// The server's sidecar in a [`CallTrace`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TracedEndpoint {
    /// Its workload ID.
    pub workload: WorkloadId,
    /// Its identity.
    pub identity: SpiffeId,
    /// Whether it accepts new requests.
    pub is_healthy: bool,
    /// Expiry of its certificate in Unix seconds, if it has reported its status.
    pub svid_expires_at: Option<u64>,
    /// The RTT to its gateway, in microseconds.
    pub gateway_rtt_us: Option<u32>,
    /// Whether it reaches that gateway over TCP.
    pub uses_tcp: bool,
}

/// Asks the receiver to read and discard all unidirectional streams of the connection, until this
/// stream ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartBench {}

/// The bytes discarded so far. Sent at the start and then periodically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BenchProgress {
    /// Their number.
    pub bytes: u64,
    /// The time since the start, in microseconds.
    pub elapsed_us: u64,
}

messages! {
    /// A question or its answer.
    LinkQuery {
        /// The question was refused.
        1 = Refused(Refusal),
        /// Requests traffic statistics.
        2 = AskStats(AskStats),
        /// Traffic statistics.
        3 = Stats(ExportStats),
        /// Asks what a call would meet.
        4 = AskCall(AskCall),
        /// What it would meet.
        5 = Call(CallTrace),
        /// Starts a throughput measurement.
        6 = StartBench(StartBench),
        /// Its progress.
        7 = BenchProgress(BenchProgress),
        /// Asks how calls fare before or during an evacuation.
        20 = AskEvacuation(AskEvacuationReport),
        /// How they fare.
        21 = Evacuation(EvacuationReport),
    }
}
