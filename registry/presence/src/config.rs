//! Intervals and limits.

use crate::PresenceMessage;
use std::time::Duration;

/// Intervals and limits of a [`PresenceTracker`](crate::PresenceTracker). All gateways of a cluster
/// should use the same intervals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PresenceConfig {
    /// How long a local workload stays alive after its last probe or control message. Default: 1.5
    /// s.
    pub lease: Duration,
    /// Idle time after which a sibling counts as dead; keep it at three heartbeats or more.
    /// Default: 1.5 s.
    pub gateway_timeout: Duration,
    /// How long a dead or restarted gateway's rows are kept, so that its sidecars can re-attach.
    /// Default: 5 s.
    pub dead_gateway_grace: Duration,
    /// Interval between heartbeats to each sibling. Default: 500 ms.
    pub heartbeat: Duration,
    /// Interval between table digests to each sibling. Default: 2 s.
    pub digest_interval: Duration,
    /// Minimum time between row requests to one sibling, and between replies to one sibling.
    /// Default: 200 ms.
    pub request_interval: Duration,
    /// Minimum time between deltas to one sibling, unless a message is full. Batches bursts of
    /// changes. Default: 10 ms.
    pub delta_interval: Duration,
    /// Minimum time between [`ServiceChanged`](crate::PresenceEvent::ServiceChanged) events for one
    /// service. The first change is reported immediately; later ones are coalesced. Default: 100
    /// ms.
    pub service_interval: Duration,
    /// A timeout handled this late means that the process itself stalled. All leases are then
    /// extended, at most once per `dead_gateway_grace`. Default: 400 ms.
    pub stall_threshold: Duration,
    /// Maximum number of rows from all siblings. Local rows do not count, so siblings cannot crowd
    /// them out. Default: 400,000, for 100,000 workloads on two gateways each, doubled for dead
    /// gateways in their grace period.
    pub max_rows: usize,
    /// Maximum number of rows per gateway, local or sibling. Default: 100,000.
    pub max_rows_per_gateway: usize,
    /// Maximum number of rows per message, capped at [`PresenceMessage::MAX_ROWS`]. Default: 256.
    pub max_rows_per_message: usize,
    /// Number of removals kept, so that a lagging sibling gets deltas instead of a snapshot. Each
    /// takes about 60 bytes. Default: 65,536, more than leave one gateway at once.
    pub max_tombstones: usize,
}

impl Default for PresenceConfig {
    fn default() -> Self {
        Self {
            lease: Duration::from_millis(1500),
            gateway_timeout: Duration::from_millis(1500),
            dead_gateway_grace: Duration::from_secs(5),
            heartbeat: Duration::from_millis(500),
            digest_interval: Duration::from_secs(2),
            request_interval: Duration::from_millis(200),
            delta_interval: Duration::from_millis(10),
            service_interval: Duration::from_millis(100),
            stall_threshold: Duration::from_millis(400),
            max_rows: 400_000,
            max_rows_per_gateway: 100_000,
            max_rows_per_message: PresenceMessage::MAX_ROWS,
            max_tombstones: 65_536,
        }
    }
}
