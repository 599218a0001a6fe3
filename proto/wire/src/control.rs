//! `causeway-ctl/1`: between a sidecar and its gateways.
//!
//! The sidecar opens one bidirectional stream and both sides write frames on it for as long as the connection lives. The
//! first frame is [`Hello`], answered by [`Welcome`]. A connection without a certificate may send [`Join`] or [`Attest`] only; one with
//! an SVID may [`Attach`] (which gives it the workload id and keys of this start), [`Renew`], and, over the overlay, register and
//! subscribe.

pub use crate::evidence::{Evidence, SignedEvidence};

use crate::codec::messages;
use crate::link::at_most;
use crate::view::{
    BundleView, CidSecret, EndpointView, ProbeSecret, Refusal, ServiceRoutes, ServiceView, VersionInfo,
};
use causeway_model::{
    AccessPolicy, ClusterFacts, ClusterId, ClusterName, DryRunRefusal, GatewayFacts, Health, Locality,
    NodeId, PolicyName, PortSet, Revision, ServiceName, ServicePort, TrustDomain, Vip, VipName, WorkloadId,
};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// The most services one workload may serve.
pub const MAX_SERVED: usize = 64;
/// The most services one sidecar may subscribe to.
pub const MAX_SUBSCRIPTIONS: usize = 4096;
/// The most trust bundles that a gateway tells of: that of its cluster and those of all links.
pub const MAX_BUNDLES: usize = 1024;
/// The most instances one sidecar may watch.
pub const MAX_WATCHED: usize = 65_536;
/// The most questions for virtual addresses of one sidecar that a gateway holds while the registry allocates them; further ones are
/// refused as `overloaded`.
pub const MAX_PENDING_VIP_REQUESTS: usize = 256;

/// The most ports on which a controller has a workload take connections.
pub const MAX_LISTENERS: usize = 4096;

/// The longest name of an instance in [`RunsAs`], in bytes.
pub const MAX_INSTANCE: usize = 128;

/// The longest message of an [`Advice`], in bytes.
pub const MAX_ADVICE: usize = 2048;

/// The most refusals in one [`DryRunReport`].
pub const MAX_DRY_RUN_REFUSALS: usize = 256;

/// The version of this protocol from which on gateways tell access policies, and sidecars enforce them.
pub const ACCESS_POLICIES: u16 = 2;

/// The version of this protocol from which on gateways know [`Attest`].
pub const ATTESTATION: u16 = 3;

/// The version of this protocol from which on sidecars count the requests of clients, and can read routes that say who counts.
pub const CLIENT_LIMITS: u16 = 4;

/// The version of this protocol from which on sidecars find claims inside of others, by which access policies may deny.
pub const INNER_CLAIMS: u16 = 4;

/// The version of this protocol from which on gateways know [`RunsAs`] and [`FindEndpoint`].
pub const ASSIGNMENTS: u16 = 5;

/// The version of this protocol from which on gateways know the instance identities of clouds in [`Attest`].
pub const INSTANCE_IDENTITIES: u16 = 6;

/// What this release says of itself in [`Hello`] and [`Welcome`].
pub fn own_version() -> VersionInfo {
    VersionInfo { protocol: INSTANCE_IDENTITIES, ..VersionInfo::current() }
}

/// The first frame of a sidecar.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Hello {
    /// Its release.
    pub version: VersionInfo,
    /// Its instance, once it has one.
    pub workload: Option<WorkloadId>,
}

/// Joins with a token.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Join {
    /// Echoed in the answer.
    pub request: u32,
    /// The token's id.
    pub token: [u8; 8],
    /// [`crate::token::join_proof`] over the TLS session's exporter.
    pub proof: [u8; 32],
    /// A PKCS #10 request (RFC 2986, DER) with the sidecar's public key.
    pub csr: Vec<u8>,
}

/// Joins by the word of a platform. A sidecar sends it only to a gateway whose root certificate it knows, and whose version is
/// [`ATTESTATION`] at least, [`INSTANCE_IDENTITIES`] for those of clouds; an older one would pass it over, or refuse it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Attest {
    /// Echoed in the answer.
    pub request: u32,
    /// What the evidence is, such as [`KUBERNETES`](Self::KUBERNETES).
    pub method: String,
    /// The evidence, of at most [`Evidence::MAX_LEN`].
    pub evidence: Evidence,
    /// A PKCS #10 request (RFC 2986, DER) with the sidecar's public key.
    pub csr: Vec<u8>,
    /// The services that the workload is to serve; at most [`MAX_SERVED`].
    pub services: Vec<ServiceName>,
}

impl Attest {
    /// The method whose evidence is a service-account token of Kubernetes.
    pub const KUBERNETES: &str = "kubernetes";
    /// The method whose evidence is a [`SignedEvidence`]: the certificate of an instance of Oracle Cloud Infrastructure with its
    /// intermediates (PEM), and the signature of its key over [`instance_challenge`](crate::evidence::instance_challenge).
    pub const OCI: &str = "oci";
    /// The method whose evidence is a [`SignedEvidence`]: the identity document of an instance of Amazon Web Services.
    pub const AWS: &str = "aws";
    /// The method whose evidence is the identity token of an instance of Google Cloud.
    pub const GCP: &str = "gcp";
    /// The method whose evidence is a token of a managed identity of Azure.
    pub const AZURE: &str = "azure";
    /// All methods.
    pub const METHODS: [&str; 5] = [Self::KUBERNETES, Self::OCI, Self::AWS, Self::GCP, Self::AZURE];
}

/// Asks for a new SVID of the same identity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Renew {
    /// Echoed in the answer.
    pub request: u32,
    /// A PKCS #10 request (RFC 2986, DER).
    pub csr: Vec<u8>,
}

/// Asks for the workload id and keys of this start.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Attach {
    /// Echoed in the answer.
    pub request: u32,
}

/// A service that a workload serves.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServedService {
    /// The service.
    pub name: ServiceName,
    /// Its ports: all that the service has, or the registration is refused.
    pub ports: PortSet,
    /// Whether it takes new requests.
    pub health: Health,
}

/// Registers this workload, or replaces its registration. It lasts as long as the control connection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Register {
    /// Echoed in the answer.
    pub request: u32,
    /// What it serves; at most [`MAX_SERVED`].
    pub services: Vec<ServedService>,
    /// Where it runs; `None` means where the gateway runs.
    pub locality: Option<Locality>,
    /// Its share of the load, 1 to 1000.
    pub weight: u16,
    /// Where sidecars of its cluster may reach it directly; at most 8.
    pub overlay: Vec<SocketAddr>,
}

/// Reports the health of a served service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReportHealth {
    /// The service.
    pub service: ServiceName,
    /// Whether it takes new requests.
    pub health: Health,
}

/// The services this sidecar uses, all of them: replaces what it said before.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Subscribe {
    /// At most [`MAX_SUBSCRIPTIONS`].
    pub services: Vec<ServiceName>,
}

/// The instances this sidecar is connected to, all of them: replaces what it said before.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WatchInstances {
    /// At most [`MAX_WATCHED`].
    pub instances: Vec<(ClusterId, WorkloadId)>,
}

/// Whom this sidecar trusts and by whom it is signed: what a rotation of roots waits for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrustReport {
    /// The revision of the newest [`Bundles`] that it has taken.
    pub bundles: Revision,
    /// The first 8 bytes of SHA-256 of the root that its SVID chains to.
    pub root: [u8; 8],
}

/// Asks for the virtual address of a name, which is allocated if it has none. Refused as `service-unknown` when neither this cluster has
/// the service nor a linked one offers it (a pinned name: when that very cluster does not), as `vip-exhausted` when there is none left,
/// and with the reasons of every change when the registry cannot allocate it now (`no-quorum`, `timeout`, `not-ready`, `overloaded`).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AskVip {
    /// Echoed in the answer.
    pub request: u32,
    /// The name.
    pub name: VipName,
}

/// Asks for the name that a virtual address stands for: an application may connect to one that it learned before its sidecar was
/// started again. Refused as `vip-unknown` when no name was given it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FindVip {
    /// Echoed in the answer.
    pub request: u32,
    /// The address.
    pub vip: Vip,
}

/// Asks for the workload of this cluster that serves `service` and has the address `ip`: names of the platform may mean a single workload.
/// Refused as `endpoint-unknown` when there is none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FindEndpoint {
    /// Echoed in the answer.
    pub request: u32,
    /// The service.
    pub service: ServiceName,
    /// The address, one of those that the workload [registered](Register::overlay).
    pub ip: IpAddr,
}

/// What access policies in dry-run mode would have refused on this workload's services, since this sidecar last told any gateway: each
/// refusal is told to one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DryRunReport {
    /// At most [`MAX_DRY_RUN_REFUSALS`]. More of them are not read.
    #[serde(deserialize_with = "at_most::<_, _, MAX_DRY_RUN_REFUSALS>")]
    pub refusals: Vec<DryRunRefusal>,
    /// How many more there were, of which nothing else is known.
    pub others: u64,
}

/// The served services whose application other hosts can reach around this sidecar, where access policies do not count, all of them:
/// replaces what it said before.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Exposed {
    /// At most [`MAX_SERVED`].
    pub services: Vec<ServiceName>,
}

/// The name by which the platform knows this workload, such as the UID of its pod. A controller of the platform says by it what the
/// workload serves: see [`Assigned`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunsAs {
    /// At most [`MAX_INSTANCE`] bytes.
    pub instance: String,
}

/// This workload stops now: it is gone at once.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Deregister {}

messages! {
    /// What a sidecar says to a gateway.
    ToGateway {
        /// The first frame.
        1 = Hello(Hello),
        /// Joins with a token.
        2 = Join(Join),
        /// Asks for a new SVID.
        3 = Renew(Renew),
        /// Asks for workload id and keys.
        4 = Attach(Attach),
        /// Registers the workload.
        5 = Register(Register),
        /// Reports health.
        6 = ReportHealth(ReportHealth),
        /// Says which services it uses.
        7 = Subscribe(Subscribe),
        /// Says which instances it is connected to.
        8 = WatchInstances(WatchInstances),
        /// Says goodbye.
        10 = Deregister(Deregister),
        /// Says which trust bundles it has taken.
        11 = Trust(TrustReport),
        /// Asks for the virtual address of a name.
        12 = AskVip(AskVip),
        /// Asks for the name of a virtual address.
        13 = FindVip(FindVip),
        /// Joins by the word of a platform.
        14 = Attest(Attest),
        /// Says what access policies in dry-run mode would have refused.
        15 = DryRuns(DryRunReport),
        /// Says which services can be reached around it.
        16 = Exposed(Exposed),
        /// Says how its platform calls it.
        17 = RunsAs(RunsAs),
        /// Asks for the endpoint at an address.
        18 = FindEndpoint(FindEndpoint),
    }
}

/// The first frame of a gateway.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Welcome {
    /// Its release.
    pub version: VersionInfo,
    /// Its cluster.
    pub cluster: ClusterFacts,
    /// Its node id.
    pub node: NodeId,
    /// Its clock, in seconds since 1970, so that a sidecar can tell that its own is wrong.
    pub unix_time: u64,
}

/// The answer to [`Join`], [`Attest`] and [`Renew`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Issued {
    /// The request.
    pub request: u32,
    /// The SVID's certificate chain (DER), leaf first, without the root.
    pub chain: Vec<Vec<u8>>,
    /// The cluster's trust bundle.
    pub bundle: BundleView,
}

/// The answer to [`Attach`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Attached {
    /// The request.
    pub request: u32,
    /// The instance's id.
    pub workload: WorkloadId,
    /// The keys that mint and open WORKLOAD ids of this cluster.
    pub cid_keys: Vec<CidSecret>,
    /// The key of this workload's probes, already derived for it ([`crate::probe::workload_key`]).
    pub probe_key: ProbeSecret,
    /// The cluster's gateways.
    pub gateways: Vec<GatewayFacts>,
}

/// The registration stands.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Registered {
    /// The request.
    pub request: u32,
}

/// The cluster's gateways, all of them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Gateways {
    /// The gateways.
    pub gateways: Vec<GatewayFacts>,
}

/// A trust bundle, of the own cluster or of a linked one, that is new or differs from what this gateway said of that trust domain
/// before. It counts from the next [`Bundles`] on. Each has a message of its own, because many links, or a few whose peers revoke
/// much, would fill one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Bundle {
    /// The bundle.
    pub bundle: BundleView,
}

/// Whom to trust: the bundles of these trust domains as they were told by then, and no others.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Bundles {
    /// The revision of the registry that they are of: older ones do not replace newer ones, whichever gateway tells them.
    pub revision: Revision,
    /// The trust domains of the own cluster and of every linked one; at most [`MAX_BUNDLES`].
    pub domains: Vec<TrustDomain>,
}

/// To which trust domains each service of the cluster that this workload serves is exported: replaces what was said before.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExportedTo {
    /// The revision of the registry that this is of, as in [`Bundles`].
    pub revision: Revision,
    /// The services and the trust domains that may call them.
    pub services: Vec<(ServiceName, Vec<TrustDomain>)>,
}

/// Who may do what on a service that this workload serves. It counts from the next [`AccessKnown`] on. Each service has a message of its
/// own, because the policies of several would not fit in one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceAccess {
    /// The service.
    pub service: ServiceName,
    /// The policies that are for it; at most [`AccessPolicy::MAX_PER_SERVICE`]. Without any it is open to all that may reach it.
    pub policies: Vec<(PolicyName, Arc<AccessPolicy>)>,
    /// The own cluster and every linked one by trust domain, if a rule asks for clusters; at most [`MAX_BUNDLES`].
    pub clusters: Vec<(TrustDomain, ClusterName)>,
}

/// The access policies of these services are as they were told by then. They are told before a registration is answered: a sidecar
/// that was told nothing refuses every stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AccessKnown {
    /// The revision of the registry that this is of, as in [`Bundles`].
    pub revision: Revision,
    /// The services that this workload serves; at most [`MAX_SERVED`].
    pub services: Vec<ServiceName>,
}

/// Instances that are gone, of those this sidecar watches.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InstancesGone {
    /// The instances.
    pub instances: Vec<(ClusterId, WorkloadId)>,
}

/// The cluster's keys changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Keys {
    /// The keys that mint and open WORKLOAD ids.
    pub cid_keys: Vec<CidSecret>,
    /// The key of this workload's probes.
    pub probe_key: ProbeSecret,
}

/// The cluster signs with another root now: an SVID of an older one is to be renewed, at a random time within the given one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RenewNow {
    /// The first 8 bytes of SHA-256 of the root that signs.
    pub root: [u8; 8],
    /// The time, in milliseconds.
    pub within_ms: u32,
}

/// The answer to [`AskVip`] and [`FindVip`]. It holds for ever, in the whole cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct VipIs {
    /// The request.
    pub request: u32,
    /// The name.
    pub name: VipName,
    /// Its virtual address.
    pub vip: Vip,
}

/// The answer to [`FindEndpoint`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EndpointIs {
    /// The request.
    pub request: u32,
    /// The endpoint.
    pub endpoint: EndpointView,
}

/// This gateway is about to stop: attach to another one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Draining {}

/// A port that a controller has a workload serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedPort {
    /// The port that clients name, and what is spoken on it.
    pub port: ServicePort,
    /// Where the application listens: on loopback, unless the workload is a proxy for others.
    pub target: SocketAddr,
}

/// A service that a controller has a workload serve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedService {
    /// The service.
    pub name: ServiceName,
    /// Its ports, at most [`PortSet::MAX`].
    #[serde(deserialize_with = "at_most::<_, _, { PortSet::MAX }>")]
    pub ports: Vec<AssignedPort>,
    /// Whether the platform lets it take new requests.
    pub health: Health,
}

/// A port on which a controller has a workload take connections for a service, whoever makes them: a proxy for others that have no sidecar.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AssignedListener {
    /// Where it listens, on all addresses of the workload.
    pub listen: u16,
    /// The service.
    pub service: ServiceName,
    /// The port of the service, for connections.
    pub port: u16,
}

/// What a controller has this workload serve beside what is configured, all of it: replaces what was said before.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assigned {
    /// The platform's revision that this is of: older ones do not replace newer ones, whichever gateway tells them.
    pub revision: u64,
    /// At most [`MAX_SERVED`].
    #[serde(deserialize_with = "at_most::<_, _, MAX_SERVED>")]
    pub services: Vec<AssignedService>,
    /// At most [`MAX_LISTENERS`].
    #[serde(default, deserialize_with = "at_most::<_, _, MAX_LISTENERS>")]
    pub listeners: Vec<AssignedListener>,
}

impl Assigned {
    /// Whether it says the same as `other`, perhaps of another revision.
    pub fn has_same_content(&self, other: &Self) -> bool {
        self.services == other.services && self.listeners == other.listeners
    }
}

/// Something that whoever runs this workload should know, though nothing is refused for it: the sidecar logs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advice {
    /// The stable word.
    pub reason: String,
    /// What is the matter, and what to do; at most [`MAX_ADVICE`] bytes.
    pub message: String,
}

messages! {
    /// What a gateway says to a sidecar.
    ToSidecar {
        /// The first frame.
        1 = Welcome(Welcome),
        /// An SVID.
        2 = Issued(Issued),
        /// Workload id and keys.
        3 = Attached(Attached),
        /// The registration stands.
        4 = Registered(Registered),
        /// A request was refused.
        5 = Refused(Refusal),
        /// The cluster's gateways.
        6 = Gateways(Gateways),
        /// Which trust bundles count.
        7 = Bundles(Bundles),
        /// A service in use, as it is now: replaces what was said of it before.
        8 = Service(ServiceView),
        /// To whom the cluster's services are exported.
        9 = ExportedTo(ExportedTo),
        /// Instances that are gone.
        10 = InstancesGone(InstancesGone),
        /// New keys.
        11 = Keys(Keys),
        /// The gateway is about to stop.
        12 = Draining(Draining),
        /// An SVID of an older root is to be renewed.
        13 = RenewNow(RenewNow),
        /// A trust bundle.
        14 = Bundle(Bundle),
        /// A virtual address and its name.
        15 = VipIs(VipIs),
        /// Who may do what on a service.
        16 = ServiceAccess(ServiceAccess),
        /// Which of that counts.
        17 = AccessKnown(AccessKnown),
        /// What becomes of the requests for a service.
        18 = ServiceRoutes(ServiceRoutes),
        /// Something to log.
        19 = Advice(Advice),
        /// What a controller has this workload serve.
        20 = Assigned(Assigned),
        /// The endpoint at an address.
        21 = EndpointIs(EndpointIs),
    }
}
