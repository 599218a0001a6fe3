//! Traffic statistics, live requests and process status, as sidecars report them to gateways.
//!
//! A sidecar sends each [`TrafficReport`] to one gateway, which passes it on to its siblings.

pub mod details;
mod failure_reason;
mod latency;
pub mod links;
pub mod outside;
mod party;
pub mod siblings;
mod spills;
mod tap;

pub use failure_reason::{FailureReason, is_response_timeout};
pub use latency::LatencyHistogram;
pub use party::ResponsibleParty;
pub use spills::{LocalityBoundary, Spill, SpillCounts};
pub use tap::{MAX_TAP_EVENTS, MAX_TAPS, TAP_LEASE, TapEvent, TapFilter, Taps};

use crate::codec::at_most;
use causeway_model::{
    BoundedVec, ClusterId, MaybeKnown, ReasonCode, ServiceName, Since, SpiffeId, WorkloadId,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How often a sidecar with traffic reports it.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How often a sidecar reports its status. A change of its problems is reported at once.
pub const STATUS_INTERVAL: Duration = Duration::from_secs(5);
/// The same while the sidecar is idle and its status does not change.
pub const IDLE_STATUS_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of rows in one [`TrafficReport`].
pub const MAX_ROWS: usize = 512;
/// Maximum number of failure reasons in one [`TrafficCounts`].
pub const MAX_FAILURES: usize = 8;
/// Maximum number of paths in one [`SidecarStatus`].
pub const MAX_PEER_PATHS: usize = 16;
/// Maximum number of problems in one [`SidecarStatus`].
pub const MAX_PROBLEMS: usize = 16;
/// Maximum number of route parents in a status.
pub const MAX_ROUTE_PARENTS: usize = 64;
/// Maximum length of any text in these messages, in bytes. Senders and receivers cut longer ones.
pub const MAX_TEXT: usize = 256;

/// Cuts `text` to [`MAX_TEXT`] bytes, and replaces control characters.
pub fn bounded_text(text: &str) -> String {
    let text = &text[..text.floor_char_boundary(MAX_TEXT)];
    text.replace(char::is_control, "?")
}

/// Which of the two sidecars observed something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ObservedBy {
    /// The caller's sidecar.
    Client,
    /// The service's sidecar.
    Server,
}

/// What a sidecar observed since its previous report.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TrafficReport {
    /// At most [`MAX_ROWS`], with distinct keys.
    #[serde(deserialize_with = "at_most::<_, _, MAX_ROWS>")]
    pub rows: Vec<TrafficRow>,
    /// Records that match a tap; at most [`MAX_TAP_EVENTS`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_TAP_EVENTS>")]
    pub events: Vec<TapEvent>,
    /// Further records that matched a tap.
    pub events_skipped: u32,
    /// Set every [`STATUS_INTERVAL`].
    pub status: Option<SidecarStatus>,
}

/// The traffic between the reporting workload and one peer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrafficRow {
    /// Whose traffic it is.
    pub key: TrafficKey,
    /// How much.
    pub counts: TrafficCounts,
}

/// The key of a [`TrafficRow`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TrafficKey {
    /// The reporting sidecar's side.
    pub side: ObservedBy,
    /// The service. A server only reports those that it serves; a client also unknown ones.
    pub service: ServiceName,
    /// The caller, if a server reports.
    pub caller: Option<SpiffeId>,
    /// The cluster of the other side. `None` if a client found no endpoint.
    pub peer_cluster: Option<ClusterId>,
    /// The endpoint of the last attempt, if a client reports.
    pub endpoint: Option<WorkloadId>,
}

/// Counts of finished requests and connections, and of bytes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TrafficCounts {
    /// HTTP and gRPC requests.
    pub requests: u64,
    /// Those whose caller got an error or no complete response.
    pub failed_requests: u64,
    /// TCP connections and UDP flows that carry no HTTP, counted when accepted or refused.
    pub connections: u64,
    /// Those that were refused, reset or left unanswered. They count when they end.
    pub failed_connections: u64,
    /// Attempts after the first.
    pub retries: u64,
    /// Application bytes, including those of open connections.
    pub bytes_to_server: u64,
    /// Application bytes, including those of open connections.
    pub bytes_to_client: u64,
    /// Time until the response head of each request.
    pub latency: LatencyHistogram,
    /// Why requests and connections failed; at most [`MAX_FAILURES`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_FAILURES>")]
    pub failures: Vec<FailureCount>,
    /// Requests that have not finished. They travel in [`details::PeerRow`].
    #[serde(skip)]
    pub waiting: WaitingRequests,
    /// Requests that the application answered with 429 or `RESOURCE_EXHAUSTED`. They count in
    /// `requests`, but not as failed.
    #[serde(with = "Since::<5>")]
    pub shed_requests: u64,
    /// Requests and connections that left the caller's zone, if a client reports.
    #[serde(with = "Since::<5>")]
    pub spills: SpillCounts,
}

/// The requests that wait for their response at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingRequests {
    /// Their number.
    pub count: u32,
    /// Those that have waited much longer than any earlier request for the same path.
    pub overdue: u32,
    /// The age of the oldest, in milliseconds.
    pub oldest_ms: u32,
}

impl WaitingRequests {
    /// Adds `other`.
    pub fn add(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.overdue = self.overdue.saturating_add(other.overdue);
        self.oldest_ms = self.oldest_ms.max(other.oldest_ms);
    }
}

/// How often one cause made requests or connections fail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureCount {
    /// A reason of the access log, `http-STATUS` or `grpc-STATUS`.
    pub reason: String,
    /// How often.
    pub count: u64,
    /// The latest one's detail, or else its method and path.
    pub example: String,
}

impl TrafficCounts {
    /// Adds `other`.
    pub fn add(&mut self, other: &Self) {
        for (total, more) in [
            (&mut self.requests, other.requests),
            (&mut self.failed_requests, other.failed_requests),
            (&mut self.shed_requests, other.shed_requests),
            (&mut self.connections, other.connections),
            (&mut self.failed_connections, other.failed_connections),
            (&mut self.retries, other.retries),
            (&mut self.bytes_to_server, other.bytes_to_server),
            (&mut self.bytes_to_client, other.bytes_to_client),
        ] {
            *total = total.saturating_add(more);
        }
        self.latency.add(&other.latency);
        self.waiting.add(other.waiting);
        self.spills.add(&other.spills);
        for failure in &other.failures {
            self.add_failure(&failure.reason, failure.count, &failure.example);
        }
    }

    /// Counts failures by reason. Reasons beyond [`MAX_FAILURES`] are only in the totals.
    pub fn add_failure(&mut self, reason: &str, count: u64, example: &str) {
        let has_room = self.failures.len() < MAX_FAILURES;
        match self.failures.iter_mut().find(|known| known.reason == reason) {
            Some(known) => {
                known.count = known.count.saturating_add(count);
                if known.example != example && !example.is_empty() {
                    known.example = bounded_text(example);
                }
            }
            None if has_room => {
                let reason = bounded_text(reason);
                let example = bounded_text(example);
                self.failures.push(FailureCount { reason, count, example });
            }
            None => {}
        }
    }
}

/// The condition of a sidecar process.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SidecarStatus {
    /// Its host name, which is the pod's name on Kubernetes.
    pub host: String,
    /// Its clock, in Unix seconds.
    pub unix_time: u64,
    /// Expiry of its certificate, in Unix seconds.
    pub svid_expires_at: u64,
    /// Share of the last seconds in which its data thread waited for a CPU, in percent.
    pub cpu_wait_percent: u8,
    /// The RTT to the gateway in use, in microseconds.
    pub gateway_rtt_us: Option<u32>,
    /// Whether it reaches that gateway over TCP.
    pub uses_tcp: bool,
    /// Its log filter.
    pub log_filter: String,
    /// Its busiest outbound QUIC connections; at most [`MAX_PEER_PATHS`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_PEER_PATHS>")]
    pub paths: Vec<PeerPathStatus>,
    /// What is wrong now; at most [`MAX_PROBLEMS`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_PROBLEMS>")]
    pub problems: Vec<SidecarProblem>,
    /// Its open inbound connections, requests and UDP flows. `None` from earlier releases.
    #[serde(with = "Since::<5>")]
    pub open_calls: Option<u32>,
    /// Whether it accepts clients outside the mesh.
    #[serde(with = "Since::<5>")]
    pub is_ingress: bool,
    /// The names in its entries as an ingress that only routes give a meaning to.
    #[serde(with = "Since::<5>")]
    pub route_parents: BoundedVec<ServiceName, 0, MAX_ROUTE_PARENTS>,
}

/// A QUIC connection to another sidecar.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PeerPathStatus {
    /// The peer's cluster.
    pub cluster: ClusterId,
    /// The peer.
    pub endpoint: WorkloadId,
    /// Whether packets bypass the gateways.
    pub is_direct: bool,
    /// Smoothed RTT, in microseconds.
    pub rtt_us: u32,
    /// Packets lost recently, per thousand.
    pub loss_per_mille: u16,
    /// Congestion window, in bytes.
    pub congestion_window: u64,
    /// Largest UDP payload that the path is known to carry, in bytes.
    pub mtu: u16,
    /// Expiry of the peer's certificate, in Unix seconds.
    pub peer_expires_at: u64,
}

/// Something that a sidecar knows to be wrong with itself, its host or its application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SidecarProblem {
    /// `dns-loop`, `small-socket-buffers`, `wrong-local-port`, `mtu-too-small` or
    /// `certificate-expired`. Gateways also show reasons that they do not know.
    pub reason: MaybeKnown<ReasonCode>,
    /// The service that it concerns, if only one.
    pub service: Option<ServiceName>,
    /// What was observed, with values.
    pub text: String,
}

/// Changes a process's log filter for a while.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetLogFilter {
    /// As for `--log`. Empty restores the configured filter.
    pub filter: String,
    /// The time after which the configured filter applies again, in seconds.
    pub seconds: u32,
}
