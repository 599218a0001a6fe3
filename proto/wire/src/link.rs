//! `causeway-link/1`: the protocol between gateways of linked clusters.
//!
//! The dialing gateway opens one bidirectional stream, which carries frames both ways for the life
//! of the connection. Without a certificate, a client may only present a token, in [`Pair`] or
//! [`JoinFederation`].
//!
//! Otherwise both sides are gateways of linked trust domains and the protocol is
//! symmetric. Each sends [`LinkHello`], followed by cluster facts, exports, endpoints of services
//! in use, gone instances, reachability reports and transit routes. A [`Heartbeat`] frame may also
//! be sent alone in a QUIC datagram (RFC 9221).

use crate::codec::{at_most, messages};
use crate::evacuation::PeerEvacuations;
use crate::federation::{
    HaveStatements, JoinFederation, MemberRoutes, StatementBatch, StatementDigest, WantStatements,
};
use crate::view::{
    BundleView, EndpointView, ExportSummary, OfferDnsListing, PolicyDigest, Refusal, VersionInfo,
};
use causeway_model::{
    ClusterFacts, ClusterId, Epoch, GatewayFacts, NodeId, Revision, Revocation, ServiceHandle,
    ServiceName, Since, WorkloadId,
};
use serde::{Deserialize, Serialize};

/// Maximum number of exports in one [`Exports`].
pub const MAX_EXPORTS_PER_FRAME: usize = 512;
/// Maximum number of reports in one [`PairReports`]: enough for 16 gateways in each cluster.
pub const MAX_PAIR_REPORTS: usize = 256;
/// Maximum number of paths in one [`Routes`].
pub const MAX_PATHS: usize = 256;
/// Maximum number of clusters in a [`TransitPath`]: [`crate::envelope::MAX_HOPS`] transit clusters
/// plus the destination.
pub const MAX_PATH: usize = crate::envelope::MAX_HOPS as usize + 1;
/// Maximum size of a [`Heartbeat`] frame, in bytes.
pub const MAX_HEARTBEAT_FRAME: usize = 64;
/// Maximum number of endpoints in one [`Endpoints`]. Each sidecar gets only a subset, so that a
/// cluster's sidecars together use all of them.
pub const MAX_LINK_ENDPOINTS: usize = 64;
/// Default limit on the exports accepted from one peer.
pub const DEFAULT_MAX_IMPORTS: usize = 10_000;

/// Maximum number of services in one [`Descriptions`].
pub const MAX_DESCRIPTIONS: usize = 64;
/// Maximum length of a [`Description`] text, in bytes.
pub const MAX_DESCRIPTION: usize = 8 * 1024;

/// The cluster information exchanged when a link is created.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Introduction {
    /// The cluster.
    pub cluster: ClusterFacts,
    /// Its trust bundle.
    pub bundle: BundleView,
    /// Its gateways.
    pub gateways: Vec<GatewayFacts>,
}

/// Creates a link from a token.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Pair {
    /// The token's id.
    pub token: [u8; 8],
    /// [`crate::token::pair_proof`] of the accepting side over the TLS session's exporter and its
    /// introduction.
    pub proof: [u8; 32],
    /// The accepting cluster.
    pub introduction: Introduction,
}

/// The inviting side has created the link.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Paired {
    /// [`crate::token::pair_proof`] of the inviting side over the TLS session's exporter and its
    /// introduction.
    pub proof: [u8; 32],
    /// The inviting cluster.
    pub introduction: Introduction,
    /// The link key, from which its probe keys are derived.
    pub key: [u8; 32],
}

/// The first message of each side.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LinkHello {
    /// The sender's release.
    pub version: VersionInfo,
    /// The sender's cluster.
    pub cluster: ClusterFacts,
    /// The sender's node ID.
    pub node: NodeId,
    /// The sender's clock, in Unix seconds.
    pub unix_time: u64,
    /// The position of the sender's copy of the receiver's exports. The receiver resumes from there
    /// if it can.
    pub have: Option<(Epoch, Revision)>,
}

/// The current gateways and trust bundle of the sender's cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Facts {
    /// The registry revision. Messages with an older revision are ignored.
    pub revision: Revision,
    /// Its trust bundle.
    pub bundle: BundleView,
    /// Its gateways.
    pub gateways: Vec<GatewayFacts>,
    /// Whether its operator has paused the link, so that it shares nothing.
    pub paused: bool,
}

/// What the receiver's cluster had denied before it was restored, according to the sender.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreRestoreDenials {
    /// Its revocations.
    #[serde(deserialize_with = "at_most::<_, _, { Revocation::MAX_PER_DOMAIN }>")]
    pub revoked: Vec<Revocation>,
    /// The members of its federation that it refused.
    #[serde(deserialize_with = "at_most::<_, _, MAX_REFUSED>")]
    pub refused: Vec<ClusterId>,
}

/// Maximum number of clusters in [`PreRestoreDenials`]: more than a federation has.
pub const MAX_REFUSED: usize = 1024;

/// Everyone in the sender's cluster has applied the receiver's [`Facts`] of this revision.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FactsTaken {
    /// The receiver's revision.
    pub revision: Revision,
}

/// A delta of the exports, or one part of a snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Exports {
    /// The epoch of the revisions. It changes when the sender restarts.
    pub epoch: Epoch,
    /// The revision that this delta builds on. Unused in a snapshot.
    pub from: Revision,
    /// The resulting revision.
    pub to: Revision,
    /// Set for snapshot parts. The first part replaces all exports.
    pub snapshot: Option<SnapshotPart>,
    /// Exports that are new or changed; at most [`MAX_EXPORTS_PER_FRAME`].
    pub upserts: Vec<ExportSummary>,
    /// Exports that were removed.
    pub removed: Vec<ServiceHandle>,
}

/// Which part of a snapshot a frame holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotPart {
    /// The part's index, from 0.
    pub index: u32,
    /// Whether this is the last part.
    pub last: bool,
}

/// A digest of the sender's exports, sent every few seconds. It also serves as a liveness signal.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExportsDigest {
    /// The epoch of the revision.
    pub epoch: Epoch,
    /// The revision.
    pub revision: Revision,
    /// The number of exports.
    pub count: u32,
    /// A hash of all exports, ordered by handle.
    pub digest: u64,
}

/// Requests a snapshot, because the sender's copy of the exports differs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SendSnapshot {}

/// The sender's copy matches the receiver's digest at this position, so deltas can resume without a
/// snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HaveExports {
    /// The epoch of the revision.
    pub epoch: Epoch,
    /// The revision.
    pub revision: Revision,
}

/// All of the receiver's services that the sender's workloads use. Replaces the previous list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UseServices {
    /// The handles, at most 4096.
    pub handles: Vec<ServiceHandle>,
}

/// The current endpoints of a service in use.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Endpoints {
    /// The service.
    pub handle: ServiceHandle,
    /// At most [`MAX_LINK_ENDPOINTS`], healthy ones first.
    pub endpoints: Vec<EndpointView>,
    /// `None` if the sender enforces no access policy for the service.
    #[serde(with = "Since::<5>")]
    pub policy_digest: Option<PolicyDigest>,
    /// See [`Offer::has_silent`](crate::view::Offer::has_silent).
    #[serde(with = "Since::<5>")]
    pub has_silent: bool,
    /// The names of its ports and members.
    #[serde(with = "Since::<5>")]
    pub listing: OfferDnsListing,
}

/// All instances in the receiver's cluster that the sender's workloads are connected to. Replaces
/// the previous list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WatchPeerInstances {
    /// The instances, at most 65536.
    pub instances: Vec<WorkloadId>,
}

/// Instances in the sender's cluster that the receiver watches and that are gone.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PeerInstancesGone {
    /// The instances.
    pub instances: Vec<WorkloadId>,
}

/// The first link protocol version in which gateways accept [`Heartbeat::IDLE`].
pub const IDLE_HEARTBEATS: u16 = 3;

/// Sent twice a second, or every 1.5 s on an idle link, and immediately when `status` changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The sequence number, counted from 1 across all connections between the two gateways.
    pub seq: u64,
    /// The sender's clock, in Unix milliseconds.
    pub unix_ms: u64,
    /// The highest sequence number received from the peer; 0 before the first.
    pub last_received_seq: u64,
    /// The number of heartbeats received.
    pub received: u64,
    /// Milliseconds since the highest one arrived, or since the connection was established if that
    /// is later.
    pub received_ago_ms: u32,
    /// The sender's receive status. 0: it receives from the peer. 1: it does not, and the other
    /// direction is unknown. 2: it does not, but the other direction works. 3: both directions are
    /// down. 4: [`Self::IDLE`]. Other values are treated as 1.
    pub status: u8,
}

impl Heartbeat {
    /// The status of a sender that receives from the peer, and uses the interval of an idle link.
    pub const IDLE: u8 = 4;
}

/// A gateway in either of two linked clusters. Node IDs are unique only within a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GatewayId {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its node ID.
    pub node: NodeId,
}

/// The status of the direction from `from` to `to`, as reported by `to` and relayed by others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairReport {
    /// The sending gateway of this direction.
    pub from: GatewayId,
    /// The receiving gateway, which made the report.
    pub to: GatewayId,
    /// The clock of `to` at the time of the report, in Unix milliseconds.
    pub unix_ms: u64,
    /// Milliseconds since `to` last received anything.
    pub received_ago_ms: u32,
    /// The age of the report, in milliseconds.
    pub reported_ago_ms: u32,
    /// The receive status, as in [`Heartbeat::status`].
    pub status: u8,
}

/// The sender's view of which directions work between the gateways of two linked clusters. A linked
/// cluster is authoritative only for directions that lead to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairReports {
    /// At most [`MAX_PAIR_REPORTS`].
    pub reports: Vec<PairReport>,
}

/// A path from the sender to a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TransitPath {
    /// The clusters in path order, from the sender's own to the destination: 2 to [`MAX_PATH`],
    /// without repeats. A longer list fails to decode.
    #[serde(deserialize_with = "at_most::<_, _, MAX_PATH>")]
    pub clusters: Vec<ClusterId>,
}

/// The destinations to which the sender forwards the receiver's packets. Replaces the previous
/// list. It is first sent once the sender enables transit on the link, and expires with the
/// connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Routes {
    /// Whether the sender has transit enabled on this link. If not, it accepts no envelopes over
    /// it.
    pub transit: bool,
    /// The best path to each cluster; at most [`MAX_PATHS`]. A longer list fails to decode.
    #[serde(deserialize_with = "at_most::<_, _, MAX_PATHS>")]
    pub paths: Vec<TransitPath>,
}

/// New or changed platform metadata for services exported to the receiver. Gateways relay it
/// unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Descriptions {
    /// The platform's revision. The newest wins across gateways.
    pub revision: u64,
    /// Set in the first message on a connection, which replaces everything sent before.
    pub anew: bool,
    /// At most [`MAX_DESCRIPTIONS`]; a longer list fails to decode.
    #[serde(deserialize_with = "at_most::<_, _, MAX_DESCRIPTIONS>")]
    pub services: Vec<Description>,
}

/// Platform metadata for a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// The service.
    pub service: ServiceName,
    /// JSON of at most [`MAX_DESCRIPTION`] bytes. Empty if the description was removed.
    pub text: String,
}

/// The sender's cluster removed the link.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Unlink {}

messages! {
    /// Messages between gateways of linked clusters.
    LinkMessage {
        /// Creates a link from a token.
        1 = Pair(Pair),
        /// The link was created.
        2 = Paired(Paired),
        /// A request was refused.
        3 = Refused(Refusal),
        /// The first message on an established link.
        4 = Hello(LinkHello),
        /// Gateways and trust bundle.
        5 = Facts(Facts),
        /// Exports that changed.
        6 = Exports(Exports),
        /// A digest of the exports.
        7 = Digest(ExportsDigest),
        /// Requests a snapshot of the exports.
        8 = SendSnapshot(SendSnapshot),
        /// The services in use.
        9 = UseServices(UseServices),
        /// Endpoints of a service in use.
        10 = Endpoints(Endpoints),
        /// The watched instances.
        11 = WatchInstances(WatchPeerInstances),
        /// Watched instances that are gone.
        12 = InstancesGone(PeerInstancesGone),
        /// The link was removed.
        13 = Unlink(Unlink),
        /// The sender's whole cluster has applied the receiver's roots.
        14 = FactsTaken(FactsTaken),
        /// Liveness and receive status.
        15 = Heartbeat(Heartbeat),
        /// Which directions work.
        16 = PairReports(PairReports),
        /// The sender's transit paths.
        17 = Routes(Routes),
        /// The sender's copy matches the receiver's digest.
        18 = HaveExports(HaveExports),
        /// Platform metadata for exports.
        19 = Descriptions(Descriptions),
        /// Asks for membership in a federation.
        20 = JoinFederation(JoinFederation),
        /// Statements of a federation.
        21 = Statements(StatementBatch),
        /// A summary of the sender's statements.
        22 = StatementDigest(StatementDigest),
        /// Announces statements.
        23 = HaveStatements(HaveStatements),
        /// Requests statements.
        24 = WantStatements(WantStatements),
        /// Transit on demand between members.
        25 = MemberRoutes(MemberRoutes),
        /// The evacuations of the sender's cluster.
        30 = Evacuations(PeerEvacuations),
        /// What a restore may have undone.
        31 = PreRestoreDenials(PreRestoreDenials),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{from_slice, to_vec};

    fn routes(paths: usize, clusters: usize) -> Routes {
        let clusters = (1..).map_while(ClusterId::new).take(clusters).collect();
        Routes { transit: true, paths: vec![TransitPath { clusters }; paths] }
    }

    #[test]
    fn too_many_or_too_long_paths_are_refused() {
        let read = |routes: &Routes| from_slice::<Routes>(&to_vec(routes).unwrap());
        for (paths, clusters) in [(0, 0), (3, 0), (MAX_PATHS, MAX_PATH)] {
            let said = routes(paths, clusters);
            assert_eq!(read(&said).unwrap(), said);
        }
        for (paths, clusters) in [(MAX_PATHS + 1, 1), (1, MAX_PATH + 1), (2, 5000), (5000, 2)] {
            let error = read(&routes(paths, clusters)).unwrap_err();
            assert!(error.to_string().contains("more than"), "{paths} {clusters}: {error}");
        }
    }
}
