//! The second part of a sidecar's report. It is a message of its own, which older gateways skip.

use super::{MAX_ROWS, ObservedBy, TrafficCounts, TrafficKey, WaitingRequests};
use crate::codec::at_most;
use causeway_model::{Label, Locality, ServiceName, Since};
use serde::{Deserialize, Serialize};

/// The name of the group for requests beyond a limit.
pub const OTHER_GROUP: &str = "other";
/// Maximum number of groups in one [`TrafficDetails`].
pub const MAX_GROUP_ROWS: usize = 1024;
/// Maximum number of transfers in one [`TrafficDetails`].
pub const MAX_TRANSFER_ROWS: usize = 512;

/// What a [`TrafficReport`](super::TrafficReport) has no room for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TrafficDetails {
    /// At most [`MAX_ROWS`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_ROWS>")]
    pub peers: Vec<PeerRow>,
    /// At most [`MAX_GROUP_ROWS`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_GROUP_ROWS>")]
    pub groups: Vec<GroupRow>,
    /// The bytes exchanged with other zones.
    #[serde(with = "Since::<5>")]
    pub transfers: Option<TransferReport>,
}

/// The packets that a sidecar has exchanged with sidecars in other zones and regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferReport {
    /// Where it runs.
    pub locality: Locality,
    /// At most [`MAX_TRANSFER_ROWS`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_TRANSFER_ROWS>")]
    pub rows: Vec<TransferRow>,
}

/// The packets exchanged with the sidecars of one namespace in one zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferRow {
    /// The reporting sidecar's side. A server only reports callers in other clusters.
    pub side: ObservedBy,
    /// The namespace of the other side. `None` for those beyond a limit.
    pub peer_namespace: Option<Label>,
    /// Where the other side runs.
    pub peer_locality: Locality,
    /// Bytes of IP packets.
    pub sent: u64,
    /// Bytes of IP packets.
    pub received: u64,
}

/// The current state of the traffic with one peer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PeerRow {
    /// Whose traffic it is.
    pub key: TrafficKey,
    /// Its requests without a response.
    pub waiting: WaitingRequests,
    /// The host name that an endpoint of another cluster has stated; may be empty.
    pub host: String,
}

/// What the requests of a group have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum GroupedBy {
    /// The route rule that matched.
    Route,
    /// The method and the pattern of the path.
    Path,
}

/// The finished requests of one group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupRow {
    /// The reporting sidecar's side. A server leaves out the callers that report for themselves.
    pub side: ObservedBy,
    /// The service.
    pub service: ServiceName,
    /// The kind of the group.
    pub by: GroupedBy,
    /// The rule, the pattern, or [`OTHER_GROUP`].
    pub name: String,
    /// The requests, without bytes and examples.
    pub counts: TrafficCounts,
}
