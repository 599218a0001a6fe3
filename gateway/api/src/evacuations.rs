//! Types for moving traffic away from a zone or cluster.

use crate::error::ApiWarning;
use crate::states::{EvacuationEffect, EvacuationState, ImpededState};
use causeway_model::MaybeKnown;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Starts an evacuation, or changes its settings. It needs a cluster, a zone, or both.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EvacuateRequest {
    /// This cluster (the default), which all callers leave, or a linked one, which this cluster's
    /// callers avoid.
    pub cluster: Option<String>,
    /// Only this zone of the cluster.
    pub zone: Option<String>,
    /// The time in which the traffic moves: 30 by default, and at most a day.
    pub ramp_seconds: Option<u64>,
    /// The time after which the traffic returns; never by default.
    pub duration_seconds: Option<u64>,
    /// Roll back a service if this percentage of its moved calls fails, or hold it if they are
    /// shed, on top of the earlier rate: 1 to 99, and 5 by default.
    pub max_error_increase: Option<u8>,
    /// Never roll back or hold a service.
    pub no_rollback: bool,
}

/// Query parameters of a preview.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EvacuationQuery {
    /// The cluster; this one by default.
    pub cluster: Option<String>,
    /// Only this zone of the cluster.
    pub zone: Option<String>,
}

/// Query parameters of a request to undo an evacuation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UndoEvacuationQuery {
    /// The cluster; this one by default.
    pub cluster: Option<String>,
    /// The zone, if only that is evacuated.
    pub zone: Option<String>,
    /// The time in which the traffic returns; by default, that in which it left.
    pub ramp_seconds: Option<u64>,
}

/// A current or recent evacuation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EvacuationInfo {
    /// The cluster that traffic leaves.
    pub cluster: String,
    /// The zone, if traffic leaves only that.
    pub zone: Option<String>,
    /// The cluster that started it and can undo it.
    pub origin: String,
    /// `evacuating`, `evacuated` or `restoring`; afterwards `undone`, `expired` or `rolled-back`.
    /// It is `partial` if services remain behind after the ramp, and during the ramp of a linked
    /// cluster.
    pub state: MaybeKnown<EvacuationState>,
    /// The percentage of new calls that go elsewhere if they can.
    pub percent: u8,
    /// The services whose moved calls have become worse.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<ImpededService>,
    /// Who started it. This and the following fields are only set in its origin.
    pub by: Option<String>,
    /// When it started, in Unix seconds.
    pub started_at: Option<u64>,
    /// The time in which traffic moves.
    pub ramp_seconds: Option<u64>,
    /// When the traffic starts to return, in Unix seconds.
    pub expires_at: Option<u64>,
    /// The increase of errors that rolls back a service, in percent, unless that is turned off.
    pub max_error_increase: Option<u8>,
    /// When it was undone, expired or rolled back, in Unix seconds.
    pub ended_at: Option<u64>,
    /// Why it was rolled back.
    pub reason: Option<String>,
    /// What remains there. Missing until the registry's leader has measured it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<EvacuationProgress>,
}

/// A service whose moved calls have become worse.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ImpededService {
    /// The service.
    pub service: String,
    /// `returning` while its calls try the evacuated place, then `rolled-back`, or `held` at what
    /// the destinations can carry. `degraded` if they keep moving, for lack of a better place.
    /// `retrying` while they move again after the evacuation was repeated.
    pub state: MaybeKnown<ImpededState>,
    /// The percentage of its new calls that go elsewhere.
    pub percent: u8,
    /// When its calls became worse, in Unix seconds. Only set in the evacuation's origin.
    pub since: Option<u64>,
    /// What was observed. Only set in the evacuation's origin.
    pub reason: Option<String>,
}

/// What remains in an evacuated zone or cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EvacuationProgress {
    /// The new calls per second that still arrive there.
    pub calls_per_second: f64,
    /// The open connections, requests and UDP flows there, also quiet ones, if all are known.
    pub open_connections: Option<u64>,
    /// Whether the endpoints there can be stopped without failing a call.
    pub safe_to_stop: bool,
    /// Why not.
    pub obstacles: Vec<String>,
}

/// What an evacuation does to the current traffic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EvacuationPreview {
    /// The cluster that traffic leaves.
    pub cluster: String,
    /// The zone, if traffic leaves only that.
    pub zone: Option<String>,
    /// The services with endpoints there: those that stay first, then the busiest.
    pub services: Vec<EvacuatedService>,
    /// The evacuation, in the response to a request that starts one.
    pub evacuation: Option<EvacuationInfo>,
    /// In a preview, the evacuation of this zone or cluster that is already in effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<EvacuationInfo>,
    /// Older releases, and clusters that did not answer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
}

/// What an evacuation does to one service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EvacuatedService {
    /// The service.
    pub service: String,
    /// `moves`, `stays`, or `partly` if only some of its calls move.
    pub effect: MaybeKnown<EvacuationEffect>,
    /// Its endpoints in the zone or cluster.
    pub endpoints: u32,
    /// The healthy endpoints elsewhere that this cluster's callers can use.
    pub other_endpoints: u32,
    /// Their clusters, nearest first.
    pub destinations: Vec<String>,
    /// Requests, connections and UDP flows per second in the zone or cluster, from the affected
    /// callers, over the last 10 s.
    pub calls_per_second: f64,
    /// Bytes per second in both directions, including those of open connections.
    pub bytes_per_second: f64,
    /// The open connections, requests and UDP flows of those endpoints, if all are known. An
    /// endpoint with several services counts them for each.
    pub open_connections: Option<u64>,
    /// Why calls stay, and which evacuated places they go to.
    pub notes: Vec<String>,
}
