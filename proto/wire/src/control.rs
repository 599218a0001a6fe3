//! `causeway-ctl/1`: the control protocol between a sidecar and its gateways.
//!
//! The sidecar opens one bidirectional stream, which carries frames both ways for the life of the
//! connection. It starts with [`Hello`], and the gateway replies with [`Welcome`]. Without a
//! certificate, a sidecar may only send [`Join`] or [`Attest`]. With an SVID it may [`Attach`] (to
//! get the workload ID and keys for this run), [`Renew`], and, over the overlay, register and
//! subscribe.

mod to_sidecar;

pub use crate::evidence::{Evidence, SignedEvidence};
pub use to_sidecar::{
    AccessKnown, Advice, Assigned, AssignedListener, AssignedPort, AssignedService, Attached,
    BackendAccess, Bundle, Bundles, ClusterDefaults, Draining, EgressPolicies, EndpointIs,
    ExportedTo, Gateways, IngressUpdate, InstancesGone, Issued, Keys, LinkRtt, OutdatedPolicies,
    Registered, RenewNow, RoutesKnown, ServiceAccess, ToSidecar, UnknownRevision, VipIs, Welcome,
};

use crate::addresses::WatchAddresses;
use crate::codec::{at_most, messages};
use crate::telemetry::TrafficReport;
use crate::telemetry::details::TrafficDetails;
use crate::telemetry::outside::OutsideReport;
use crate::view::VersionInfo;
use causeway_model::{
    ClusterId, DryRunRefusal, Health, Label, Locality, PortSet, Revision, ServiceName, Since, Vip,
    VipName, WorkloadId, format,
};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};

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
/// The first protocol version with [`EgressPolicies`], [`IngressUpdate`] and [`OutsideReport`].
pub const MESH_EDGES: u16 = 9;

/// The first protocol version with [`Welcome::lineage`], [`ClusterDefaults`], [`RoutesKnown`] and
/// [`NewerRevisions`].
pub const INCARNATIONS: u16 = 10;
/// The first protocol version whose offers have a [`PolicyDigest`](crate::view::PolicyDigest).
pub const POLICY_DIGESTS: u16 = 10;
/// The first protocol version in which endpoints can have names.
pub const MEMBER_NAMES: u16 = 10;
/// The first protocol version in which policies have a [tier](causeway_model::PolicyTier).
pub const PLATFORM_TIER: u16 = 10;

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
    /// Services that it has stopped serving, the latest first. Their open calls need policies.
    #[serde(with = "Since::<5>")]
    pub former: Vec<ServiceName>,
    /// Its own name in each of its services.
    #[serde(with = "Since::<5>")]
    pub member: Option<Label>,
    /// The served TCP ports at which the application refuses connections.
    #[serde(with = "Since::<5>")]
    pub closed_ports: Vec<(ServiceName, u16)>,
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

/// Reports that the sidecar has something different and newer than this gateway has sent. It is
/// repeated every second while that lasts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewerRevisions {
    /// The revision of such access or egress policies, or 0.
    pub policies: Revision,
    /// The revision of such trust bundles, or 0.
    pub trust: Revision,
    /// The served services whose newer policies may deny more.
    #[serde(deserialize_with = "at_most::<_, _, MAX_SERVED>")]
    pub services: Vec<ServiceName>,
}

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
        /// Reports connections that leave the mesh.
        22 = Outside(OutsideReport),
        /// Reports that the gateway is behind.
        23 = NewerRevisions(NewerRevisions),
    }
}
