//! Types for the status summary of a gateway.

use crate::states::LinkState;
use causeway_model::MaybeKnown;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Summary of a gateway and its cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StatusResponse {
    /// Cluster name.
    pub cluster: String,
    /// Cluster ID.
    pub cluster_id: u32,
    /// Trust domain of the cluster.
    pub trust_domain: String,
    /// Node ID of the responding gateway.
    pub node: String,
    /// Display names of the cluster's gateways, by node ID.
    #[serde(default)]
    pub names: BTreeMap<String, String>,
    /// `gateway` or `forwarder`.
    pub role: String,
    /// Release of this gateway.
    pub release: String,
    /// Region of this gateway.
    pub region: String,
    /// Zone of this gateway.
    pub zone: String,
    /// Whether the gateway accepts packets and can persist its state.
    pub ready: bool,
    /// Reasons for not being ready, as `component: cause`; empty when ready.
    #[serde(default)]
    pub not_ready: Vec<String>,
    /// Listen addresses for packets.
    pub listen: Vec<String>,
    /// Advertised addresses, those for its own cluster first.
    #[serde(default)]
    pub advertised: Vec<String>,
    /// State of the registry.
    pub registry: RegistryInfo,
    /// Sidecars attached to this gateway.
    pub attached: u64,
    /// Live workloads in the cluster.
    pub workloads: u64,
    /// Services in the cluster.
    pub services: u64,
    /// Services imported over links.
    pub imports: u64,
    /// Summary of each link.
    pub links: Vec<LinkSummary>,
    /// The federation that the cluster is in, or was removed from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub federation: Option<crate::FederationSummary>,
    /// The current evacuations, and those that were rolled back in the last hour.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub evacuations: Vec<crate::EvacuationInfo>,
    /// Packet counters.
    pub packets: PacketTotals,
    /// Expiry of this gateway's SVID, in Unix seconds.
    pub svid_expires_at: u64,
    /// The namespaces that the request's credential is limited to, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<Vec<String>>,
}

/// Raft state of the registry.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RegistryInfo {
    /// `leader`, `follower`, `learner` or `candidate`.
    pub role: String,
    /// The leader, if there is one.
    pub leader: Option<String>,
    /// Whether the registry currently accepts changes.
    pub writable: bool,
    /// Raft term.
    pub term: u64,
    /// Latest revision applied by this gateway.
    pub revision: u64,
    /// Node IDs of the voters.
    pub voters: Vec<String>,
    /// Node IDs of the learners.
    pub learners: Vec<String>,
}

/// The forwarder's counters.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PacketTotals {
    /// Packets received.
    pub received: u64,
    /// Packets forwarded.
    pub forwarded: u64,
    /// Packets dropped, by reason. Zero counts are omitted.
    pub dropped: BTreeMap<String, u64>,
}

/// Summary of a link's state.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LinkSummary {
    /// The linked cluster.
    pub cluster: String,
    /// As in [`crate::LinkInfo::state`].
    pub state: MaybeKnown<LinkState>,
    /// How long the link has been stale, in seconds.
    pub stale_for: Option<u64>,
    /// Whether the federation made the link.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub federated: bool,
}
