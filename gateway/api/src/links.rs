//! Types for links to other clusters.

use crate::error::ApiWarning;
use crate::states::{LinkState, PathTransport};
use causeway_model::{MaybeKnown, StalePolicy};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Request to create a link invite.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct InviteRequest {
    /// The only cluster that may accept.
    pub for_cluster: Option<String>,
    /// Lifetime, in seconds. Defaults to 900.
    pub ttl_seconds: Option<u64>,
}

/// Request to accept a link invite.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AcceptInviteRequest {
    /// The invite token.
    pub token: String,
    /// Namespaces in which the peer's services merge with local ones of the same name. Defaults to
    /// all.
    pub merge_namespaces: Option<Vec<String>>,
}

/// A link to another cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LinkInfo {
    /// The linked cluster.
    pub cluster: String,
    /// Its cluster ID.
    pub cluster_id: u32,
    /// Its trust domain.
    pub trust_domain: String,
    /// Its region.
    pub region: String,
    /// `up`, `stale`, `down`, `paused` or `one-way`. `one-way` means that some gateway pair works
    /// in one direction only and no pair works in both.
    pub state: MaybeKnown<LinkState>,
    /// How long the link has been stale, in seconds.
    pub stale_for: Option<u64>,
    /// When the link was established, in Unix seconds.
    pub established_at: u64,
    /// Whether the federation made the link.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub federated: bool,
    /// Number of services imported from the peer.
    pub imports: u64,
    /// Number of services exported to the peer.
    pub exports: u64,
    /// The 20 most recently refused offers, with reasons.
    pub refused: Vec<String>,
    /// Its gateways and the paths to them.
    pub gateways: Vec<LinkGatewayInfo>,
    /// SHA-256 of its root certificates.
    pub roots: Vec<String>,
    /// Its last reported release.
    pub release: Option<String>,
    /// Whether this cluster has paused the link. A paused link shares no services.
    pub paused: bool,
    /// Whether the linked cluster has paused it.
    pub peer_paused: bool,
    /// Namespaces in which the peer's services merge with local ones of the same name; `*` means
    /// all.
    pub merge_namespaces: Vec<String>,
    /// How the peer's services are treated while the link is stale.
    pub stale: StalePolicy,
    /// Whether transit is enabled: the peer may reach others through this cluster, and this cluster
    /// through the peer.
    pub transit: bool,
    /// Transit clusters on the path to the peer, by name if linked and otherwise by ID. Empty if
    /// the peer is reached directly or is unreachable.
    #[serde(default)]
    pub via: Vec<String>,
    /// The paths on which the responding gateway can send to the peer.
    #[serde(default)]
    pub paths: Vec<LinkPathInfo>,
    /// Why traffic takes the paths that it does, as a sentence.
    #[serde(default)]
    pub path_choice: String,
    /// Warnings about names in the request; only set in responses to link changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
}

/// A path to a linked cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LinkPathInfo {
    /// A description, such as `transit via lhr`.
    pub name: String,
    /// `udp`, `tcp` or `transit`.
    pub kind: String,
    /// `default` and `chosen` paths get traffic. The others are `avoided`, `standby` or
    /// `unavailable`.
    pub state: String,
    /// Whether it leads to a network of `prefer-network`.
    pub preferred: bool,
    /// Round-trip time, in microseconds. All measurements are null if the path is unavailable.
    pub rtt_us: Option<u32>,
    /// Outbound packet loss, in percent.
    pub loss: Option<u8>,
    /// The traffic that arrives, in bytes per second.
    pub bytes_per_second: Option<u64>,
}

/// Pauses or resumes a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PauseRequest {
    /// `true` to pause, `false` to resume.
    pub paused: bool,
}

/// Updates the policy of a link. Omitted fields keep their value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LinkPolicyRequest {
    /// Namespaces in which the peer's services merge with local ones of the same name; `*` means
    /// all.
    pub merge_namespaces: Option<Vec<String>>,
    /// How the peer's services are treated while the link is stale.
    pub stale: Option<StalePolicy>,
    /// Whether the peer may reach others through this cluster, and this cluster through the peer.
    pub transit: Option<bool>,
}

/// A gateway of a linked cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LinkGatewayInfo {
    /// Node ID.
    pub node: String,
    /// Its address.
    pub addr: String,
    /// `udp`, or `tcp` while only the TCP fallback reaches it. Null while it does not respond.
    pub transport: Option<MaybeKnown<PathTransport>>,
    /// Whether other gateways have the same address. A load balancer then decides which respond.
    #[serde(default)]
    pub load_balanced: bool,
    /// Number of source ports whose probes get a response, and the total.
    pub ports: (usize, usize),
    /// Round-trip time, in microseconds.
    pub rtt_us: Option<u32>,
    /// Whether a control connection to it is open.
    pub control: bool,
    /// Heartbeat round-trip time on the control connection, in microseconds. This, the losses and
    /// `verdict` describe the path from the responding gateway, and are null until a control
    /// connection has existed.
    pub rtt_control_us: Option<u32>,
    /// Inbound heartbeat loss over the last 20 s, in percent.
    pub loss_in: Option<u8>,
    /// Outbound heartbeat loss, in percent.
    pub loss_out: Option<u8>,
    /// `up`, `silent`, or the failed direction: `one-way: iad/0000000000000001 ->
    /// phx/0000000000000002 is lost`.
    pub verdict: Option<String>,
}
