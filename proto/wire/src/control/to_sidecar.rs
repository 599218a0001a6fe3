//! The messages that a gateway sends to a sidecar.

use super::{MAX_LISTENERS, MAX_SERVED, MAX_SUBSCRIPTIONS};
use crate::addresses::{AddressIs, Placement, ServiceBalancing, SummaryUpdate};
use crate::codec::{at_most, messages};
use crate::telemetry::{SetLogFilter, Taps};
use crate::view::{
    BundleView, CidSecret, EndpointView, ProbeSecret, Refusal, ServiceRoutes, ServiceView,
    VersionInfo,
};
use causeway_model::ingress::IngressChanges;
use causeway_model::{
    AccessPolicy, ClusterFacts, ClusterId, ClusterName, ClusterSelection, Defaults, EgressPolicy,
    GatewayFacts, Health, Lineage, NodeId, PolicyName, PortSet, Revision, ServiceName, ServicePort,
    Since, TrustDomain, Vip, VipName, WorkloadId,
};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::Arc;

/// The gateway's first message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Welcome {
    /// Its release.
    pub version: VersionInfo,
    /// Its cluster.
    pub cluster: ClusterFacts,
    /// Its node id.
    pub node: NodeId,
    /// Its clock in Unix seconds, so that the sidecar can detect clock skew.
    pub unix_time: u64,
    /// The incarnation that all revisions on this connection belong to. `None` if either side is
    /// older than [`super::INCARNATIONS`], or the gateway has no registry yet.
    #[serde(with = "Since::<5>")]
    pub lineage: Option<Lineage>,
}

/// The reply to [`super::Join`], [`super::Attest`] and [`super::Renew`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Issued {
    /// The request ID.
    pub request: u32,
    /// The SVID's certificate chain (DER), leaf first, without the root.
    pub chain: Vec<Vec<u8>>,
    /// The cluster's trust bundle.
    pub bundle: BundleView,
}

/// The reply to [`super::Attach`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Attached {
    /// The request ID.
    pub request: u32,
    /// The assigned workload ID.
    pub workload: WorkloadId,
    /// The keys for this cluster's WORKLOAD connection IDs.
    pub cid_keys: Vec<CidSecret>,
    /// This workload's probe key, already derived ([`crate::probe::workload_key`]).
    pub probe_key: ProbeSecret,
    /// The cluster's gateways.
    pub gateways: Vec<GatewayFacts>,
}

/// The registration succeeded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Registered {
    /// The request ID.
    pub request: u32,
}

/// All gateways of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Gateways {
    /// The gateways.
    pub gateways: Vec<GatewayFacts>,
}

/// A new or changed trust bundle of this or a linked cluster. It takes effect with the next
/// [`Bundles`]. Each bundle has its own message, because all of them together could exceed the
/// frame limit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Bundle {
    /// The bundle.
    pub bundle: BundleView,
}

/// Commits the bundles sent so far. Only the listed trust domains are trusted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Bundles {
    /// The registry revision. An older revision never replaces a newer one, whichever gateway sends
    /// it.
    pub revision: Revision,
    /// The trust domains of this cluster and all linked clusters; at most [`super::MAX_BUNDLES`].
    pub domains: Vec<TrustDomain>,
}

/// The trust domains to which each of this workload's services is exported. Replaces the previous
/// list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExportedTo {
    /// The registry revision, as in [`Bundles`].
    pub revision: Revision,
    /// The services and the trust domains that may call them.
    pub services: Vec<(ServiceName, Vec<TrustDomain>)>,
}

/// The access policies of a served service. They take effect with the next [`AccessKnown`]. Each
/// service has its own message, because several together could exceed the frame limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceAccess {
    /// The service.
    pub service: ServiceName,
    /// The policies that target it; at most [`AccessPolicy::MAX_PER_SERVICE`], plus those of the
    /// platform tier. Without any, every caller that can reach it is allowed.
    pub policies: Vec<(PolicyName, Arc<AccessPolicy>)>,
    /// This cluster and all linked clusters by trust domain, if there is a link or a rule matches
    /// on clusters; at most [`super::MAX_BUNDLES`].
    pub clusters: Vec<(TrustDomain, ClusterName)>,
    /// Which of these clusters each selector in the policies matches.
    #[serde(default, with = "Since::<4>")]
    pub selections: Vec<ClusterSelection>,
}

/// Commits the access policies sent so far for these services. It is sent before the registration
/// reply, because a sidecar without it refuses every stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AccessKnown {
    /// The registry revision, as in [`Bundles`].
    pub revision: Revision,
    /// The services that this workload serves; at most [`MAX_SERVED`].
    pub services: Vec<ServiceName>,
}

/// Watched instances that are gone.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InstancesGone {
    /// The instances.
    pub instances: Vec<(ClusterId, WorkloadId)>,
}

/// The cluster's keys changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Keys {
    /// The keys for WORKLOAD connection IDs.
    pub cid_keys: Vec<CidSecret>,
    /// This workload's probe key.
    pub probe_key: ProbeSecret,
}

/// The cluster has a new signing root. An SVID from an older root must be renewed at a random time
/// within `within_ms`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RenewNow {
    /// The first 8 bytes of SHA-256 of the signing root.
    pub root: [u8; 8],
    /// The renewal window, in milliseconds.
    pub within_ms: u32,
}

/// The gateway's round-trip time to a linked cluster. Sent before that cluster's first offer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LinkRtt {
    /// The linked cluster.
    pub cluster: ClusterId,
    /// The round-trip time, in microseconds.
    pub rtt_us: u32,
}

/// The reply to [`super::AskVip`] and [`super::FindVip`]. The mapping is permanent and
/// cluster-wide.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct VipIs {
    /// The request ID.
    pub request: u32,
    /// The name.
    pub name: VipName,
    /// Its virtual address.
    pub vip: Vip,
}

/// The reply to [`super::FindEndpoint`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EndpointIs {
    /// The request ID.
    pub request: u32,
    /// The endpoint.
    pub endpoint: EndpointView,
}

/// This gateway is about to stop: attach to another one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Draining {}

/// A port that a controller assigns to a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedPort {
    /// The service port and its protocol.
    pub port: ServicePort,
    /// The application's address. It is on loopback, unless the workload proxies for others.
    pub target: SocketAddr,
}

/// A service that a controller assigns to a workload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedService {
    /// The service.
    pub name: ServiceName,
    /// Its ports, at most [`PortSet::MAX`].
    #[serde(deserialize_with = "at_most::<_, _, { PortSet::MAX }>")]
    pub ports: Vec<AssignedPort>,
    /// Whether the platform considers it ready for new requests.
    pub health: Health,
}

/// A listener that a controller assigns to a workload, which then proxies a service for clients
/// without a sidecar.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AssignedListener {
    /// The port to listen on, on all addresses of the workload.
    pub listen: u16,
    /// The service.
    pub service: ServiceName,
    /// The service's TCP port.
    pub port: u16,
}

/// Everything that a controller assigns to this workload, in addition to its configuration.
/// Replaces the previous assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assigned {
    /// The platform's revision. An older revision never replaces a newer one, whichever gateway
    /// sends it.
    pub revision: u64,
    /// At most [`MAX_SERVED`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_SERVED>")]
    pub services: Vec<AssignedService>,
    /// At most [`MAX_LISTENERS`].
    #[serde(default, deserialize_with = "at_most::<_, _, MAX_LISTENERS>")]
    pub listeners: Vec<AssignedListener>,
}

impl AssignedService {
    /// Whether this entry only states that the assignment lists every service of the workload. A
    /// workload that the controller has not seen yet gets an assignment too, but without it.
    pub fn marks_complete(&self) -> bool {
        self.name.is_workload_ports() && self.ports.is_empty()
    }
}

impl Assigned {
    /// Whether it equals `other`, ignoring the revision.
    pub fn has_same_content(&self, other: &Self) -> bool {
        self.services == other.services && self.listeners == other.listeners
    }
}

/// A non-fatal notice for the workload's operator, which the sidecar logs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advice {
    /// A stable reason code.
    pub reason: String,
    /// The problem and how to fix it; at most [`super::MAX_ADVICE`] bytes.
    pub message: String,
}

/// The egress policies of this workload. They are sent before the registration reply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EgressPolicies {
    /// The registry revision, as in [`Bundles`].
    pub revision: Revision,
    /// At most [`EgressPolicy::MAX_PER_WORKLOAD`].
    #[serde(deserialize_with = "at_most::<_, _, { EgressPolicy::MAX_PER_WORKLOAD }>")]
    pub policies: Vec<(PolicyName, Arc<EgressPolicy>)>,
}

/// Changes to the configuration of an ingress, since the last message of this session.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressUpdate {
    /// The platform's revision, in the last message of a change. Only then it takes effect.
    pub revision: Option<u64>,
    /// The changes.
    pub changes: IngressChanges,
}

impl std::fmt::Debug for IngressUpdate {
    /// The entries contain private keys.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("IngressUpdate").field(&self.revision).field(&self.changes.keys()).finish()
    }
}

/// The access policies of a backend of an ingress, which enforces them if the backend is outside
/// the mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackendAccess {
    /// An older revision never replaces a newer one, whichever gateway sends it.
    pub revision: Revision,
    /// The backend and its policies.
    pub access: ServiceAccess,
}

/// The cluster's `defaults` setting. It is sent before the registration reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterDefaults {
    /// The registry revision, as in [`Bundles`].
    pub revision: Revision,
    /// The setting.
    pub defaults: Defaults,
}

/// Confirms the routes sent so far for a later revision. Another gateway may have sent a change in
/// between that has since been undone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutesKnown {
    /// The registry revision, as in [`Bundles`].
    pub revision: Revision,
    /// The subscribed and served services whose routes were sent.
    #[serde(deserialize_with = "at_most::<_, _, { MAX_SUBSCRIPTIONS + MAX_SERVED }>")]
    pub services: Vec<ServiceName>,
}

/// Served services whose policies have changed without this gateway. A sidecar that lacks the
/// change refuses their calls. Replaces the previous list with the next [`AccessKnown`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutdatedPolicies {
    /// Each with the revision that another of its sidecars has reported, or
    /// [`UNCONFIRMED`](Self::UNCONFIRMED).
    #[serde(deserialize_with = "at_most::<_, _, MAX_SERVED>")]
    pub services: Vec<(ServiceName, Revision)>,
}

impl OutdatedPolicies {
    /// The gateway cannot tell whether there was a change. Its policies may replace older ones, but
    /// a sidecar without any keeps refusing calls.
    pub const UNCONFIRMED: Revision = Revision(0);
}

/// A revision in [`super::NewerRevisions`] is not from this registry, as its leader has confirmed.
/// The current values follow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnknownRevision {
    /// The reported revision.
    pub revision: Revision,
}

messages! {
    /// Messages from a gateway to a sidecar.
    ToSidecar {
        /// The first message.
        1 = Welcome(Welcome),
        /// An SVID.
        2 = Issued(Issued),
        /// Workload id and keys.
        3 = Attached(Attached),
        /// The registration succeeded.
        4 = Registered(Registered),
        /// A request was refused.
        5 = Refused(Refusal),
        /// The cluster's gateways.
        6 = Gateways(Gateways),
        /// Commits the trust bundles.
        7 = Bundles(Bundles),
        /// The current state of a subscribed service. Replaces the previous one.
        8 = Service(ServiceView),
        /// The exports of the served services.
        9 = ExportedTo(ExportedTo),
        /// Instances that are gone.
        10 = InstancesGone(InstancesGone),
        /// New keys.
        11 = Keys(Keys),
        /// The gateway is about to stop.
        12 = Draining(Draining),
        /// SVIDs from older roots must be renewed.
        13 = RenewNow(RenewNow),
        /// A trust bundle.
        14 = Bundle(Bundle),
        /// A virtual address and its name.
        15 = VipIs(VipIs),
        /// The access policies of a service.
        16 = ServiceAccess(ServiceAccess),
        /// Commits the access policies.
        17 = AccessKnown(AccessKnown),
        /// The routes of a service.
        18 = ServiceRoutes(ServiceRoutes),
        /// A notice to log.
        19 = Advice(Advice),
        /// The controller's assignments.
        20 = Assigned(Assigned),
        /// The endpoint at an address.
        21 = EndpointIs(EndpointIs),
        /// The round-trip time to a linked cluster.
        22 = LinkRtt(LinkRtt),
        /// Starts or renews taps.
        23 = Taps(Taps),
        /// Changes the log filter.
        24 = SetLogFilter(SetLogFilter),
        /// Which addresses are in the mesh.
        25 = Summary(SummaryUpdate),
        /// What a watched address is.
        26 = AddressIs(AddressIs),
        /// What the platform says about the workload.
        27 = Placement(Placement),
        /// How to balance a subscribed service.
        28 = Balancing(ServiceBalancing),
        /// The egress policies.
        29 = Egress(EgressPolicies),
        /// Configures an ingress.
        30 = Ingress(IngressUpdate),
        /// The access policies of an ingress's backend. They precede its entry.
        31 = BackendAccess(BackendAccess),
        /// The cluster's `defaults` setting.
        32 = Defaults(ClusterDefaults),
        /// Confirms the routes.
        33 = RoutesKnown(RoutesKnown),
        /// The gateway has missed a change of access policies.
        34 = OutdatedPolicies(OutdatedPolicies),
        /// The sidecar must give up a revision.
        35 = UnknownRevision(UnknownRevision),
    }
}
