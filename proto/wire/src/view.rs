//! Offers, endpoints, trust bundles and other types shared by the control and link protocols.

use crate::cid::Cid;
use crate::codec::at_most;
use causeway_model::{
    ClusterFacts, ClusterId, Epoch, EvacuatedShares, Health, Label, Locality, MAX_CLOSED_PORTS,
    MAX_MEMBERS, MaybeKnown, PortKey, PortSet, ReasonCode, Revision, Revocation, RouteName,
    ServiceAddressing, ServiceHandle, ServiceName, Since, SpiffeId, TrustDomain, WorkloadId,
};
use serde::{Deserialize, Serialize};
use std::sync::OnceLock;
use std::time::Duration;

/// Maximum number of endpoints in one offer.
pub const MAX_ENDPOINTS: usize = 16;
/// Maximum number of identities that may serve one service.
pub const MAX_IDENTITIES: usize = 64;
/// Maximum number of localities in an export summary.
pub const MAX_LOCALITIES: usize = 64;
/// How long new calls wait for a silent endpoint: about as long as Linux tries to connect.
pub const MAX_SILENT_WAIT: Duration = Duration::from_secs(130);

/// An endpoint that a client may choose.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EndpointView {
    /// The workload instance. A restart creates a new endpoint.
    pub instance: WorkloadId,
    /// The ENDPOINT ID for the first flight, valid for one epoch. The client replaces its random
    /// half ([`Cid::with_random`]).
    pub cid: Cid,
    /// Where it runs.
    pub locality: Locality,
    /// Its weight among the endpoints of its locality; 1 to 1000.
    pub weight: u16,
    /// Whether it accepts new requests.
    pub health: Health,
}

/// One cluster's offer of a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Offer {
    /// The offering cluster.
    pub cluster: ClusterFacts,
    /// Its handle, when it is offered by another cluster.
    pub handle: Option<ServiceHandle>,
    /// Its ports.
    pub ports: PortSet,
    /// The identities that may serve it. The server must present one of them.
    pub identities: Vec<SpiffeId>,
    /// The number of endpoints that accept new requests.
    pub healthy: u32,
    /// The total number of endpoints.
    pub total: u32,
    /// How long the link to the offering cluster has been unresponsive, in seconds. `None` while it
    /// is up.
    pub stale_for: Option<u32>,
    /// Up to [`MAX_ENDPOINTS`] endpoints; empty until the service has been in use for a round trip.
    pub endpoints: Vec<EndpointView>,
    /// The evacuations of the cluster and its zones.
    #[serde(default, with = "Since::<4>")]
    pub evacuated: EvacuatedShares,
    /// `None` if it enforces no access policy, has not said so yet, or is the only offer.
    #[serde(default, with = "Since::<5>")]
    pub policy_digest: Option<PolicyDigest>,
    /// No endpoint is healthy, but one was until it fell silent, at most [`MAX_SILENT_WAIT`] ago.
    #[serde(default, with = "Since::<5>")]
    pub has_silent: bool,
    /// Which names of the service lead to it.
    #[serde(default, with = "Since::<5>")]
    pub scope: OfferScope,
    /// The names of its ports and members.
    #[serde(default, with = "Since::<5>")]
    pub listing: OfferDnsListing,
}

/// What DNS says about one cluster's offer, besides its address.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OfferDnsListing {
    /// The linked cluster has not sent it yet.
    pub is_pending: bool,
    /// Whether its gateway had a platform's inventory, which it lacks just after a start.
    pub has_inventory: bool,
    /// What the clusterset name resolves to.
    pub addressing: ServiceAddressing,
    /// The ports that have names.
    #[serde(deserialize_with = "at_most::<_, _, { PortSet::MAX }>")]
    pub named_ports: Vec<(Label, PortKey)>,
    /// The endpoints that have names.
    #[serde(deserialize_with = "at_most::<_, _, MAX_MEMBERS>")]
    pub members: Vec<MemberView>,
    /// The former endpoints that may only be silent, if the service has members.
    #[serde(deserialize_with = "at_most::<_, _, MAX_MEMBERS>")]
    pub silent_endpoints: Vec<WorkloadId>,
    /// The linked cluster does not respond. Unlike [`Offer::stale_for`], this ends once it does.
    pub is_unreachable: bool,
    /// The client's network policies allow no call, not even to a member of an earlier listing.
    /// Members stay listed, because they may still call this client.
    pub is_denied: bool,
    /// The former endpoints in the client's cluster that may be called if they respond. Listed if
    /// no endpoint is healthy, or the service has members.
    #[serde(deserialize_with = "at_most::<_, _, MAX_MEMBERS>")]
    pub silent_sidecars: Vec<EndpointView>,
}

impl OfferDnsListing {
    /// Copies from an `earlier` listing what this one's gateway does not know.
    pub fn complete_from(&mut self, earlier: &Self) {
        // with pods, a gateway on the way has completed it already
        if self.has_inventory || self.members.iter().any(|member| member.is_pod) {
            return;
        }
        let is_unknown = |member: &&MemberView| self.is_pending || member.is_pod;
        let mut members: Vec<_> = earlier.members.iter().filter(is_unknown).cloned().collect();
        // named hosts decide it themselves, unless there are pods too
        let has_only_hosts = members.is_empty() && self.members.len() + earlier.members.len() > 0;
        if !has_only_hosts {
            self.addressing = earlier.addressing;
        }
        if self.named_ports.is_empty() {
            self.named_ports.clone_from(&earlier.named_ports);
        }
        for member in &mut members {
            // nobody would report that they open
            member.closed_ports.clear();
            self.members.retain(|host| host.host != member.host);
        }
        members.append(&mut self.members);
        members.truncate(MAX_MEMBERS);
        self.members = members;
        self.is_pending &= earlier.is_pending;
    }
}

/// An endpoint with a name of its own.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberView {
    /// Its name in its cluster.
    pub host: Label,
    /// Whether the platform has named it, and not its own configuration.
    pub is_pod: bool,
    /// Whether the service's name resolves to it. The name of a pod resolves only then.
    pub is_published: bool,
    /// Its sidecar, while that runs.
    pub endpoint: Option<EndpointView>,
    /// The TCP ports at which its application refuses connections.
    #[serde(deserialize_with = "at_most::<_, _, MAX_CLOSED_PORTS>")]
    pub closed_ports: Vec<u16>,
}

/// The names that lead to an offer, besides the one that is pinned to its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OfferScope {
    /// The local name and the clusterset name.
    #[default]
    AllNames,
    /// This cluster's offer, which it does not export.
    LocalName,
    /// Another cluster's offer of a service that this cluster has too, without failover.
    ClustersetName,
}

impl Offer {
    /// Whether it may serve a call that the access policies of `other` deny.
    pub fn lacks_policies_of(&self, other: &Self) -> bool {
        other.policy_digest.is_some() && other.policy_digest != self.policy_digest
    }
}

/// A hash of the access policies that a cluster enforces for a service, without their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyDigest(pub [u8; 8]);

impl PolicyDigest {
    /// Stands for policies that an older gateway does not report. It matches no other cluster's.
    pub fn unknown(cluster: ClusterId) -> Self {
        Self(u64::from(cluster.get()).to_be_bytes())
    }
}

/// Everything a sidecar needs to call a service: the offers of every cluster that has it, nearest
/// first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServiceView {
    /// The service.
    pub name: ServiceName,
    /// The offers. Empty if no cluster has the service.
    pub offers: Vec<Offer>,
}

/// The routes of a service. Sent before its [`ServiceView`], even if there are none, and again on
/// every change. Sidecars that serve the service get them before their registration reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRoutes {
    /// The service.
    pub service: ServiceName,
    /// The registry revision. The newest wins across gateways.
    pub revision: Revision,
    /// The routes for all callers and those that name this workload; at most
    /// [`Route::MAX_PER_SERVICE`](causeway_model::Route::MAX_PER_SERVICE) of each.
    pub routes: Vec<RouteView>,
}

/// A route of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteView {
    /// The route's name.
    pub name: RouteName,
    /// The revision that created the route.
    pub created: Revision,
    /// The specification as JSON. An older sidecar that cannot parse it keeps its previous routes.
    pub spec: String,
}

/// A trust bundle in wire form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundleView {
    /// The trust domain.
    pub trust_domain: TrustDomain,
    /// Its root certificates (DER, RFC 5280).
    pub roots: Vec<Vec<u8>>,
    /// Its revocations; at most [`Revocation::MAX_PER_DOMAIN`].
    pub revoked: Vec<Revocation>,
}

/// The summary of an exported service that is sent over a link.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExportSummary {
    /// The service.
    pub name: ServiceName,
    /// Its handle in connection IDs.
    pub handle: ServiceHandle,
    /// Its ports.
    pub ports: PortSet,
    /// The identities that may serve it, all in the exporting cluster's trust domain; at most
    /// [`MAX_IDENTITIES`].
    pub identities: Vec<SpiffeId>,
    /// The number of endpoints that accept new requests.
    pub healthy: u32,
    /// The total number of endpoints.
    pub total: u32,
    /// The number of endpoints in each locality; at most [`MAX_LOCALITIES`] entries.
    pub localities: Vec<(Locality, u32)>,
}

/// A key for WORKLOAD ids.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CidSecret {
    /// Its epoch.
    pub epoch: Epoch,
    /// The AES-128 key.
    pub key: [u8; 16],
}

impl std::fmt::Debug for CidSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CidSecret(epoch {}, ***)", self.epoch)
    }
}

/// A key for probes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeSecret {
    /// Its epoch.
    pub epoch: Epoch,
    /// The key.
    pub key: [u8; 32],
}

impl std::fmt::Debug for ProbeSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ProbeSecret(epoch {}, ***)", self.epoch)
    }
}

/// The release and protocol of a process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionInfo {
    /// The release, at most 64 bytes.
    pub release: String,
    /// The newest protocol version that it supports.
    pub protocol: u16,
}

static RELEASE: OnceLock<&str> = OnceLock::new();

impl VersionInfo {
    /// Sets the release of [`Self::current`], because only the binary knows its commit. Only the
    /// first call has an effect.
    pub fn set_release(release: &'static str) {
        RELEASE.get_or_init(|| release);
    }

    /// This release.
    pub fn current() -> Self {
        let release = RELEASE.get().copied().unwrap_or(env!("CARGO_PKG_VERSION"));
        Self { release: release.to_owned(), protocol: 1 }
    }
}

/// Why a request was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// The ID of the refused request, or 0 if there is none.
    pub request: u32,
    /// A stable reason code.
    pub reason: MaybeKnown<ReasonCode>,
    /// A message for the operator: what failed, why, and how to fix it.
    pub message: String,
}
