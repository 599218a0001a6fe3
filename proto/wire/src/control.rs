//! `causeway-ctl/1`: the control protocol between a sidecar and its gateways.
//!
//! The sidecar opens one bidirectional stream, which carries frames both ways for the life of the
//! connection. It starts with [`Hello`], and the gateway replies with [`Welcome`]. Without a
//! certificate, a sidecar may only send [`Join`] or [`Attest`]. With an SVID it may [`Attach`] (to
//! get the workload ID and keys for this run), [`Renew`], and, over the overlay, register and
//! subscribe.

pub use crate::evidence::{Evidence, SignedEvidence};

use crate::addresses::{AddressIs, Placement, ServiceBalancing, SummaryUpdate, WatchAddresses};
use crate::codec::{at_most, messages};
use crate::telemetry::details::TrafficDetails;
use crate::telemetry::{SetLogFilter, Taps, TrafficReport};
use crate::view::{
    BundleView, CidSecret, EndpointView, ProbeSecret, Refusal, ServiceRoutes, ServiceView,
    VersionInfo,
};
use causeway_model::{
    AccessPolicy, ClusterFacts, ClusterId, ClusterName, ClusterSelection, DryRunRefusal,
    GatewayFacts, Health, Locality, NodeId, PolicyName, PortSet, Revision, ServiceName,
    ServicePort, Since, TrustDomain, Vip, VipName, WorkloadId, format,
};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Maximum number of services that one workload may serve.
pub const MAX_SERVED: usize = 64;
/// Maximum number of services that one sidecar may subscribe to.
pub const MAX_SUBSCRIPTIONS: usize = 4096;
/// Maximum number of trust bundles that a gateway sends: its own cluster's and one per link.
pub const MAX_BUNDLES: usize = 1024;
/// Maximum number of instances that one sidecar may watch.
pub const MAX_WATCHED: usize = 65_536;
/// Maximum number of VIP requests per sidecar that may wait for the registry. Further requests are
/// refused as `overloaded`.
pub const MAX_PENDING_VIP_REQUESTS: usize = 256;

/// Maximum number of listeners that a controller may assign to a workload.
pub const MAX_LISTENERS: usize = 4096;

/// Maximum length of the instance name in [`RunsAs`], in bytes.
pub const MAX_INSTANCE: usize = 128;

/// Maximum length of an [`Advice`] message, in bytes.
pub const MAX_ADVICE: usize = 2048;

/// Maximum number of refusals in one [`DryRunReport`].
pub const MAX_DRY_RUN_REFUSALS: usize = 256;

/// The first protocol version in which gateways send access policies and sidecars enforce them.
pub const ACCESS_POLICIES: u16 = 2;

/// The first protocol version in which gateways support [`Attest`].
pub const ATTESTATION: u16 = 3;

/// The first protocol version in which sidecars support `rateLimit.per` and per-client rate limits.
pub const CLIENT_LIMITS: u16 = 4;

/// The first protocol version in which sidecars support nested claims in access policies.
pub const INNER_CLAIMS: u16 = 4;

/// The first protocol version in which gateways support [`RunsAs`] and [`FindEndpoint`].
pub const ASSIGNMENTS: u16 = 5;

/// The first protocol version in which gateways support cloud instance identities in [`Attest`].
pub const INSTANCE_IDENTITIES: u16 = 6;

/// The first protocol version with [`TrafficReport`], [`Taps`] and [`SetLogFilter`].
pub const TELEMETRY: u16 = 7;

/// The first protocol version in which gateways resolve addresses and policies can name networks.
pub const ADDRESSES: u16 = 8;

/// The first protocol version in which sidecars support cluster selectors in access policies.
pub const CLUSTER_SELECTORS: u16 = 9;

/// From [`ADDRESSES`] on, the protocol version and the format version advance together.
const FORMAT_OFFSET: u16 = ADDRESSES - format::BASELINE;

/// The newest format version that a peer with the version `protocol` reads.
pub fn format_version(protocol: u16) -> u16 {
    match protocol {
        ..ASSIGNMENTS => format::OLDEST_RELEASED,
        _ => protocol.max(ADDRESSES) - FORMAT_OFFSET,
    }
}

/// The version that this release sends in [`Hello`] and [`Welcome`].
pub fn own_version() -> VersionInfo {
    VersionInfo { protocol: format::LATEST + FORMAT_OFFSET, ..VersionInfo::current() }
}

/// The sidecar's first message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Hello {
    /// Its release.
    pub version: VersionInfo,
    /// Its workload ID, once it has one.
    pub workload: Option<WorkloadId>,
}

/// Joins with a token.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Join {
    /// The request ID, echoed in the reply.
    pub request: u32,
    /// The token's id.
    pub token: [u8; 8],
    /// [`crate::token::join_proof`] over the TLS session's exporter.
    pub proof: [u8; 32],
    /// A PKCS #10 request (RFC 2986, DER) with the sidecar's public key.
    pub csr: Vec<u8>,
}

/// Joins with evidence from a platform. A sidecar sends it only to a gateway with a pinned root and
/// at least version [`ATTESTATION`], or [`INSTANCE_IDENTITIES`] for cloud evidence. Older gateways
/// would ignore or refuse it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Attest {
    /// The request ID, echoed in the reply.
    pub request: u32,
    /// The kind of evidence, such as [`KUBERNETES`](Self::KUBERNETES).
    pub method: String,
    /// The evidence, at most [`Evidence::MAX_LEN`] bytes.
    pub evidence: Evidence,
    /// A PKCS #10 request (RFC 2986, DER) with the sidecar's public key.
    pub csr: Vec<u8>,
    /// The services that the workload will serve; at most [`MAX_SERVED`].
    pub services: Vec<ServiceName>,
}

impl Attest {
    /// The evidence is a Kubernetes service account token.
    pub const KUBERNETES: &str = "kubernetes";
    /// The evidence is a [`SignedEvidence`]: an Oracle Cloud Infrastructure instance certificate
    /// with its intermediates (PEM), and its key's signature over
    /// [`instance_challenge`](crate::evidence::instance_challenge).
    pub const OCI: &str = "oci";
    /// The evidence is a [`SignedEvidence`]: an AWS instance identity document.
    pub const AWS: &str = "aws";
    /// The evidence is a Google Cloud instance identity token.
    pub const GCP: &str = "gcp";
    /// The evidence is an Azure managed identity token.
    pub const AZURE: &str = "azure";
    /// All methods.
    pub const METHODS: [&str; 5] = [Self::KUBERNETES, Self::OCI, Self::AWS, Self::GCP, Self::AZURE];
}

/// Requests a new SVID for the same identity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Renew {
    /// The request ID, echoed in the reply.
    pub request: u32,
    /// A PKCS #10 request (RFC 2986, DER).
    pub csr: Vec<u8>,
}

/// Requests the workload ID and keys for this run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Attach {
    /// The request ID, echoed in the reply.
    pub request: u32,
}

/// A service that a workload serves.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServedService {
    /// The service.
    pub name: ServiceName,
    /// Its ports. The registration is refused unless these are all of the service's ports.
    pub ports: PortSet,
    /// Whether it accepts new requests.
    pub health: Health,
}

/// Registers this workload, or replaces its registration. It lasts as long as the control
/// connection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Register {
    /// The request ID, echoed in the reply.
    pub request: u32,
    /// The served services; at most [`MAX_SERVED`].
    pub services: Vec<ServedService>,
    /// Its locality. `None` means the gateway's locality.
    pub locality: Option<Locality>,
    /// Its load balancing weight, 1 to 1000.
    pub weight: u16,
    /// Addresses at which sidecars of the same cluster can reach it directly; at most 8.
    pub overlay: Vec<SocketAddr>,
}

/// Reports the health of a served service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReportHealth {
    /// The service.
    pub service: ServiceName,
    /// Whether it accepts new requests.
    pub health: Health,
}

/// All services that this sidecar uses. Replaces the previous list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Subscribe {
    /// At most [`MAX_SUBSCRIPTIONS`].
    pub services: Vec<ServiceName>,
}

/// All instances that this sidecar is connected to. Replaces the previous list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WatchInstances {
    /// At most [`MAX_WATCHED`].
    pub instances: Vec<(ClusterId, WorkloadId)>,
}

/// The sidecar's trust state, which a root rotation waits on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrustReport {
    /// The revision of the newest [`Bundles`] that it has applied.
    pub bundles: Revision,
    /// The first 8 bytes of SHA-256 of the root that its SVID chains to.
    pub root: [u8; 8],
}

/// Requests the VIP of a name, allocating one if needed. Refused as `service-unknown` if neither
/// this cluster nor a linked one has the service (for a pinned name, if that cluster does not), as
/// `vip-exhausted` if no address is left, or with the usual registry errors (`no-quorum`,
/// `timeout`, `not-ready`, `overloaded`).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AskVip {
    /// The request ID, echoed in the reply.
    pub request: u32,
    /// The name.
    pub name: VipName,
}

/// Requests the name of a VIP. An application may use an address that it resolved before its
/// sidecar restarted. Refused as `vip-unknown` if the address is not allocated.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FindVip {
    /// The request ID, echoed in the reply.
    pub request: u32,
    /// The address.
    pub vip: Vip,
}

/// Requests the workload in this cluster that serves `service` at `ip`, since platform names can
/// refer to a single workload. Refused as `endpoint-unknown` if there is none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FindEndpoint {
    /// The request ID, echoed in the reply.
    pub request: u32,
    /// The service.
    pub service: ServiceName,
    /// The address, one of those that the workload [registered](Register::overlay).
    pub ip: IpAddr,
}

/// The dry-run denials on this workload's services since the last report. Each denial is reported
/// to only one gateway.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DryRunReport {
    /// At most [`MAX_DRY_RUN_REFUSALS`]; a longer list fails to decode.
    #[serde(deserialize_with = "at_most::<_, _, MAX_DRY_RUN_REFUSALS>")]
    pub refusals: Vec<DryRunRefusal>,
    /// The number of further denials without details.
    pub others: u64,
}

/// All served services whose application is reachable from other hosts without this sidecar, which
/// bypasses access policies. Replaces the previous list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Exposed {
    /// At most [`MAX_SERVED`].
    pub services: Vec<ServiceName>,
}

/// The platform's name for this workload, such as its pod UID. The platform's controller uses it to
/// assign services; see [`Assigned`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunsAs {
    /// At most [`MAX_INSTANCE`] bytes.
    pub instance: String,
}

/// The workload is stopping. The gateway removes it immediately.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Deregister {}

messages! {
    /// Messages from a sidecar to a gateway.
    ToGateway {
        /// The first message.
        1 = Hello(Hello),
        /// Joins with a token.
        2 = Join(Join),
        /// Requests a new SVID.
        3 = Renew(Renew),
        /// Requests the workload ID and keys.
        4 = Attach(Attach),
        /// Registers the workload.
        5 = Register(Register),
        /// Reports health.
        6 = ReportHealth(ReportHealth),
        /// Lists the services in use.
        7 = Subscribe(Subscribe),
        /// Lists the connected instances.
        8 = WatchInstances(WatchInstances),
        /// Deregisters the workload.
        10 = Deregister(Deregister),
        /// Reports the applied trust bundles.
        11 = Trust(TrustReport),
        /// Requests the VIP of a name.
        12 = AskVip(AskVip),
        /// Requests the name of a VIP.
        13 = FindVip(FindVip),
        /// Joins with evidence from a platform.
        14 = Attest(Attest),
        /// Reports dry-run denials.
        15 = DryRuns(DryRunReport),
        /// Lists the services that are reachable without the sidecar.
        16 = Exposed(Exposed),
        /// Reports the platform's name for the workload.
        17 = RunsAs(RunsAs),
        /// Requests the endpoint at an address.
        18 = FindEndpoint(FindEndpoint),
        /// Reports traffic and status.
        19 = Traffic(TrafficReport),
        /// Changes the watched addresses.
        20 = WatchAddresses(WatchAddresses),
        /// Reports waiting requests, and traffic by route and path.
        21 = Details(TrafficDetails),
    }
}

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
}

/// The reply to [`Join`], [`Attest`] and [`Renew`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Issued {
    /// The request ID.
    pub request: u32,
    /// The SVID's certificate chain (DER), leaf first, without the root.
    pub chain: Vec<Vec<u8>>,
    /// The cluster's trust bundle.
    pub bundle: BundleView,
}

/// The reply to [`Attach`].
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
    /// The trust domains of this cluster and all linked clusters; at most [`MAX_BUNDLES`].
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
    /// The policies that target it; at most [`AccessPolicy::MAX_PER_SERVICE`]. Without any, every
    /// caller that can reach it is allowed.
    pub policies: Vec<(PolicyName, Arc<AccessPolicy>)>,
    /// This cluster and all linked clusters by trust domain, if there is a link or a rule matches
    /// on clusters; at most [`MAX_BUNDLES`].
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

/// The reply to [`AskVip`] and [`FindVip`]. The mapping is permanent and cluster-wide.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct VipIs {
    /// The request ID.
    pub request: u32,
    /// The name.
    pub name: VipName,
    /// Its virtual address.
    pub vip: Vip,
}

/// The reply to [`FindEndpoint`].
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
    /// The problem and how to fix it; at most [`MAX_ADVICE`] bytes.
    pub message: String,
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
    }
}
