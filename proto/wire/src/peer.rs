//! `causeway-raft/1`: the protocol between the gateways of one cluster.
//!
//! Each RPC uses its own bidirectional stream: one [`Call`], then one [`Reply`] or [`Refusal`].
//! [`Presence`] frames use one long-lived stream per connection. The registry crates encode the
//! bodies with [`crate::codec`].
//!
//! A joining gateway has no certificate yet, and may only send [`JoinGateway`] on its first
//! connection.

use crate::codec::{at_most, messages};
use crate::evacuation::SharedAssessment;
use crate::link::PairReports;
use crate::telemetry::Taps;
use crate::telemetry::outside::RelayedOutside;
use crate::telemetry::siblings::{
    AskCauses, LocalCauses, RelayedDetails, RelayedLogFilter, RelayedReports,
};
use crate::view::{BundleView, Refusal, VersionInfo};
use causeway_model::{
    ClusterFacts, ClusterId, DryRunRefusal, GatewayFacts, GatewayName, GatewayRole, HostPort,
    Locality, NodeId, Revision,
};
use serde::{Deserialize, Serialize};

/// Maximum number of clusters in one [`Reaches`].
pub const MAX_REACHED: usize = 1024;
/// Maximum number of refusals in [`DryRunCounts`].
pub const MAX_DRY_RUN_REFUSALS: usize = 1024;

/// The registry method of a [`Call`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RegistryMethod {
    /// Raft: append entries.
    Append,
    /// Raft: request a vote.
    Vote,
    /// Raft: install a snapshot, one chunk.
    Snapshot,
    /// A command for the leader to propose.
    Propose,
    /// Adds a node to the group as a learner, or removes one.
    AddLearner,
    /// Gets the leader's commit index, for linearizable reads.
    ReadIndex,
    /// Leadership transfer: start an election immediately.
    Elect,
}

/// A request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Call {
    /// The method.
    pub method: RegistryMethod,
    /// Its argument.
    pub body: Vec<u8>,
}

/// The reply to a [`Call`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Reply {
    /// The result.
    pub body: Vec<u8>,
}

/// A presence update.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Presence {
    /// The encoded message.
    pub body: Vec<u8>,
}

/// The first message of each side on the long-lived stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PeerHello {
    /// The sender's release.
    pub version: VersionInfo,
    /// The sender's node ID.
    pub node: NodeId,
    /// The numbers of the catalog commands that the sender supports.
    pub commands: Vec<u16>,
}

/// The sender's status, sent twice a second on the long-lived stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayStatus {
    /// The sender's release.
    pub release: String,
    /// The revision of its registry replica.
    pub revision: Revision,
    /// The first 8 bytes of SHA-256 of the root that its SVID chains to.
    pub root: [u8; 8],
    /// Whether it can take traffic: its tables are loaded, it is not stopping, and its storage is
    /// writable.
    pub ready: bool,
    /// Whether it is draining.
    pub draining: bool,
    /// The number of sidecar control connections.
    pub attached: u32,
    /// Packets forwarded since it started.
    pub packets: u64,
    /// Its uptime, in seconds.
    pub up_secs: u64,
    /// The lowest trust bundle revision applied by its attached sidecars. `None` without sidecars.
    pub least_bundle: Option<Revision>,
    /// The roots that its attached sidecars' SVIDs chain to, as in `root`; at most 16.
    pub roots: Vec<[u8; 8]>,
    /// The address of its admin API, if it serves one.
    pub admin: Option<HostPort>,
    /// The sender's clock, in Unix seconds.
    pub unix_time: u64,
}

/// The linked clusters that the sender reaches, directly or by transit, and to which it relays
/// packets from the receiver's sidecars. Sent twice a second on the long-lived stream; replaces the
/// previous list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reaches {
    /// At most [`MAX_REACHED`]; a longer list fails to decode.
    #[serde(deserialize_with = "at_most::<_, _, MAX_REACHED>")]
    pub clusters: Vec<ClusterId>,
}

/// The clusters to which the sender has a direct path as well as transit. Not sent if empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReachesDirectly(pub Reaches);

/// Joins the cluster as a gateway, with a token.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JoinGateway {
    /// The token's id.
    pub token: [u8; 8],
    /// [`crate::token::join_proof`] over the TLS session's exporter.
    pub proof: [u8; 32],
    /// A PKCS #10 request (RFC 2986, DER) with the new gateway's public key.
    pub csr: Vec<u8>,
    /// The requested role, which the token must allow.
    pub role: GatewayRole,
    /// Where it runs.
    pub locality: Locality,
    /// Its addresses for its own cluster.
    pub cluster_addrs: Vec<HostPort>,
    /// Its addresses for linked clusters.
    pub link_addrs: Vec<HostPort>,
}

/// The reply to a successful [`JoinGateway`].
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct GatewayJoined {
    /// The cluster.
    pub cluster: ClusterFacts,
    /// The new gateway's node ID.
    pub node: NodeId,
    /// Its certificate chain (DER), leaf first, without the root.
    pub chain: Vec<Vec<u8>>,
    /// The cluster's trust bundle.
    pub bundle: BundleView,
    /// The cluster's gateways.
    pub gateways: Vec<GatewayFacts>,
    /// The seal keys in hexadecimal, one per line. Sent only to signing gateways.
    pub seal_key: Option<String>,
}

impl std::fmt::Debug for GatewayJoined {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "GatewayJoined(node {} of {})", self.node, self.cluster.name)
    }
}

/// Requests a new SVID for the caller's own identity, on an authenticated connection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RenewGateway {
    /// A PKCS #10 request (RFC 2986, DER).
    pub csr: Vec<u8>,
}

/// The reply to [`RenewGateway`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GatewayRenewed {
    /// The certificate chain (DER), leaf first, without the root.
    pub chain: Vec<Vec<u8>>,
}

/// A forwarder's addresses or locality changed. The receiving gateway records this, because
/// forwarders cannot write to the registry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UpdateFacts {
    /// The forwarder's new details.
    pub facts: GatewayFacts,
}

/// The caller's display name, which the receiving gateway keeps in memory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TellName {
    /// The caller's name.
    pub name: GatewayName,
}

/// The reply to [`UpdateFacts`] and [`TellName`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FactsUpdated {}

/// Requests the dry-run denials that the receiver's sidecars have reported.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AskDryRuns {}

/// The reply to [`AskDryRuns`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DryRunCounts {
    /// How long the sender has been counting, in milliseconds.
    pub for_ms: u64,
    /// At most [`MAX_DRY_RUN_REFUSALS`]; a longer list fails to decode.
    #[serde(deserialize_with = "at_most::<_, _, MAX_DRY_RUN_REFUSALS>")]
    pub refusals: Vec<DryRunRefusal>,
    /// The number of further denials without details.
    pub others: u64,
}

/// Requests the receiver's history of documents.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AskHistory {}

/// The reply to [`AskHistory`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HistoryCopy {
    /// One JSON object per line, as in the gateway's file.
    pub lines: String,
}

/// Requests the seal key with which the receiver opens its replica of the registry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AskSealKey {}

/// A seal key for the receiver to store: before a rotation, or in reply to [`AskSealKey`]. Only
/// signing gateways exchange it.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct SealKeyCopy {
    /// The key, in hexadecimal.
    pub key: String,
}

impl std::fmt::Debug for SealKeyCopy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SealKeyCopy(..)")
    }
}

messages! {
    /// Messages between the gateways of one cluster.
    PeerMessage {
        /// A request.
        1 = Call(Call),
        /// The reply to a request.
        2 = Reply(Reply),
        /// A request was refused.
        3 = Refused(Refusal),
        /// The first message on the long-lived stream.
        4 = Hello(PeerHello),
        /// A presence update.
        5 = Presence(Presence),
        /// Joins with a token.
        6 = Join(JoinGateway),
        /// The join succeeded.
        7 = Joined(GatewayJoined),
        /// Requests a new SVID.
        8 = Renew(RenewGateway),
        /// A new SVID.
        9 = Renewed(GatewayRenewed),
        /// A forwarder's addresses changed.
        10 = UpdateFacts(UpdateFacts),
        /// The update was recorded.
        11 = FactsUpdated(FactsUpdated),
        /// The sender's status.
        12 = Status(GatewayStatus),
        /// Which directions work between this cluster's gateways and a linked cluster's. Sent twice
        /// a second on the long-lived stream.
        13 = PairReports(PairReports),
        /// The linked clusters that the sender reaches.
        14 = Reaches(Reaches),
        /// Requests the dry-run denials.
        15 = AskDryRuns(AskDryRuns),
        /// The dry-run denials.
        16 = DryRunCounts(DryRunCounts),
        /// A forwarder's display name.
        17 = TellName(TellName),
        /// Reports of the sender's sidecars. Confirmed with [`FactsUpdated`], like the next two.
        18 = Reports(RelayedReports),
        /// Taps for the receiver's sidecars.
        19 = Taps(Taps),
        /// A change of log filters.
        20 = LogFilter(RelayedLogFilter),
        /// Requests the receiver's own problems.
        21 = AskCauses(AskCauses),
        /// The sender's own problems.
        22 = Causes(LocalCauses),
        /// The linked clusters for which the sender needs no transit.
        23 = ReachesDirectly(ReachesDirectly),
        /// The second parts of sidecars' reports.
        24 = Details(RelayedDetails),
        /// Requests the current seal key.
        25 = AskSealKey(AskSealKey),
        /// A seal key. As a request, it is confirmed with [`FactsUpdated`].
        26 = SealKey(SealKeyCopy),
        /// Connections that leave the mesh.
        27 = Outside(RelayedOutside),
        /// Requests the history of documents.
        28 = AskHistory(AskHistory),
        /// The history of documents.
        29 = History(HistoryCopy),
        /// The state of an evacuation's services. Confirmed with [`FactsUpdated`].
        60 = Assessment(SharedAssessment),
    }
}
