//! What gateways and linked clusters exchange about evacuations.

use crate::codec::at_most;
use causeway_model::{EvacuatedShares, EvacuationScope, Revision, ServiceName, Since};
use serde::{Deserialize, Serialize};

/// The first link protocol version with these messages.
pub const LINK_EVACUATIONS: u16 = 3;
/// The first control protocol version in which sidecars read [`crate::view::Offer::evacuated`].
pub const SIDECAR_EVACUATIONS: u16 = 9;
/// Maximum number of services in an [`EvacuationReport`].
pub const MAX_REPORTED_SERVICES: usize = 4096;
/// Maximum number of services in [`ServiceLimits`].
pub const MAX_LIMITED_SERVICES: usize = 512;
const MAX_EVACUATIONS: usize = EvacuationScope::MAX_PER_CLUSTER;

/// The evacuations of the sender's cluster. Sent before its exports, and after each change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerEvacuations {
    /// The registry revision. The newest wins across gateways.
    pub revision: Revision,
    /// Replaces the previous list.
    pub shares: EvacuatedShares,
    /// The exported services that move less than that.
    #[serde(with = "Since::<5>")]
    pub limits: PeerLimits,
}

/// The services that the sender's evacuations hold or have rolled back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerLimits {
    /// The highest wins among the messages with the same registry revision.
    pub version: u64,
    /// The evacuations that have such services.
    #[serde(deserialize_with = "at_most::<_, _, MAX_EVACUATIONS>")]
    pub evacuations: Vec<ServiceLimits>,
}

/// The services that one evacuation holds or has rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceLimits {
    /// The evacuated zone; `None` for the whole cluster.
    pub zone: Option<String>,
    /// Each service, with the highest percentage of its calls that may move.
    #[serde(deserialize_with = "at_most::<_, _, MAX_LIMITED_SERVICES>")]
    pub services: Vec<(ServiceName, u8)>,
}

/// What the registry's leader has found out about one evacuation, for its siblings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedAssessment {
    /// The assessment in JSON, as gateways also store it.
    pub json: String,
}

/// Requests an [`EvacuationReport`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskEvacuationReport {
    /// Whether traffic leaves the asking cluster. If not, the receiver's callers are unaffected.
    pub leaves_asker: bool,
    /// The zone, if traffic leaves only that.
    pub zone: Option<String>,
    /// The length of the window; at most 60.
    pub seconds: u32,
}

/// What one cluster sees of the services that an evacuation may affect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvacuationReport {
    /// The services with traffic, those with the most failures first.
    #[serde(deserialize_with = "at_most::<_, _, MAX_REPORTED_SERVICES>")]
    pub services: Vec<(ServiceName, ServiceOutcomes)>,
}

/// The calls to one service, as one cluster sees them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceOutcomes {
    /// Those of its callers, if they can use endpoints in the evacuated zone or cluster.
    pub callers: CallOutcomes,
    /// The attempts that its endpoints handled. Only reported for exports to the asking cluster.
    pub servers: CallOutcomes,
    /// Where else its callers can go.
    pub other_copy: OtherCopy,
    /// Whether a route or a cluster-specific name pins calls to the evacuated cluster.
    pub is_pinned: bool,
    /// The calls outside the evacuated zone or cluster.
    #[serde(with = "Since::<5>")]
    pub elsewhere: CallSample,
}

/// How some calls fared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallSample {
    /// The number of requests, connections and UDP flows.
    pub calls: u64,
    /// Those that failed, without the shed ones.
    pub failed: u64,
    /// Those that were turned away as too many.
    pub shed: u64,
    /// The median latency in milliseconds; 0 if there were too few requests.
    pub p50_ms: u32,
    /// The 90th percentile, likewise.
    pub p90_ms: u32,
}

/// Counts of requests, connections and UDP flows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallOutcomes {
    /// All of them.
    pub calls: u64,
    /// Those that failed.
    pub failed: u64,
    /// Those that failed outside the evacuated zone or cluster.
    pub failed_elsewhere: u64,
}

/// The state of a service outside an evacuated zone or cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OtherCopy {
    /// It has no endpoints there.
    #[default]
    Missing,
    /// Another cluster offers it, but the offers are not merged.
    NotMerged,
    /// Its endpoints are unhealthy, or their link is unresponsive.
    Unhealthy,
    /// Its healthy endpoints are evacuated too.
    Evacuated,
    /// It can take the calls.
    Available,
}
