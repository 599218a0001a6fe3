//! Taps: requests for individual records, and those records.

use super::ObservedBy;
use crate::codec::at_most;
use causeway_model::{ClusterId, ServiceName, SpiffeId, WorkloadId};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Maximum number of active taps.
pub const MAX_TAPS: usize = 16;
/// Maximum number of events in one report.
pub const MAX_TAP_EVENTS: usize = 100;
/// How long a tap stays active unless it is sent again.
pub const TAP_LEASE: Duration = Duration::from_secs(10);

/// Starts or renews taps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Taps {
    /// At most [`MAX_TAPS`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_TAPS>")]
    pub filters: Vec<TapFilter>,
}

/// Selects records. All conditions that are set must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TapFilter {
    /// The called service.
    pub service: Option<ServiceName>,
    /// A part of the caller's SPIFFE ID.
    pub caller: Option<String>,
    /// The HTTP method.
    pub method: Option<String>,
    /// The start of the HTTP path.
    pub path_prefix: Option<String>,
    /// The lowest and highest HTTP status.
    pub status: Option<(u16, u16)>,
    /// The shortest duration, in microseconds.
    pub min_duration_us: u64,
    /// Whether only failures match.
    pub only_failed: bool,
}

/// A finished request or connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TapEvent {
    /// Its start, in Unix milliseconds.
    pub unix_ms: u64,
    /// The reporting sidecar's side.
    pub side: ObservedBy,
    /// The caller.
    pub caller: Option<SpiffeId>,
    /// The called service.
    pub service: Option<ServiceName>,
    /// Its port.
    pub port: u16,
    /// The other side.
    pub peer: Option<(ClusterId, WorkloadId)>,
    /// As in the access log.
    pub protocol: String,
    /// The HTTP method.
    pub method: Option<String>,
    /// The HTTP path, without the query. For a connection that leaves the mesh, its host.
    pub path: Option<String>,
    /// The HTTP status.
    pub status: Option<u16>,
    /// The gRPC status.
    pub grpc_status: Option<u8>,
    /// Its duration, in microseconds.
    pub duration_us: u64,
    /// Application bytes.
    pub bytes_to_server: u64,
    /// Application bytes.
    pub bytes_to_client: u64,
    /// Why it failed, as in [`super::FailureCount::reason`].
    pub failure: Option<String>,
    /// Its trace ID.
    pub trace_id: Option<[u8; 16]>,
}

impl TapFilter {
    /// Whether `event` meets all conditions.
    pub fn matches(&self, event: &TapEvent) -> bool {
        let is_caller = |part: &String| {
            event.caller.as_ref().is_some_and(|caller| caller.to_string().contains(part))
        };
        let is_path = |start: &String| event.path.as_ref().is_some_and(|p| p.starts_with(start));
        let is_status = |(low, high)| event.status.is_some_and(|s| (low..=high).contains(&s));
        (self.service.is_none() || self.service == event.service)
            && (self.method.is_none() || self.method == event.method)
            && (!self.only_failed || event.failure.is_some())
            && event.duration_us >= self.min_duration_us
            && self.status.is_none_or(is_status)
            && self.path_prefix.as_ref().is_none_or(is_path)
            && self.caller.as_ref().is_none_or(is_caller)
    }
}
