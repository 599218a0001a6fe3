//! JSON types of the admin API, shared with the command line.
//!
//! | method and path | body | response |
//! | --- | --- | --- |
//! | `GET /v1/status` | | [`StatusResponse`] |
//! | `GET /v1/services` ([`ServiceQuery`]) | | [`ServicePage`], or with `watch=true` lines of [`ServiceEvent`] |
//! | `GET /v1/services/SERVICE.NAMESPACE` | | [`ServiceDetail`] |
//! | `GET /v1/workloads` | | list of [`WorkloadInfo`] |
//! | `GET /v1/resolve/SERVICE.NAMESPACE` | | [`ServiceInfo`] |
//! | `GET /v1/gateways`, `GET /v1/gateways/NODE`, `DELETE /v1/gateways/NODE` | | list of [`GatewayDetail`]; [`GatewayDetail`]; `{}` |
//! | `PUT /v1/gateways/NODE/drain` | [`DrainRequest`] | [`GatewayDetail`] |
//! | `GET /v1/tokens`, `POST /v1/tokens` | [`CreateTokenRequest`] | list of [`TokenInfo`]; [`CreatedToken`] |
//! | `DELETE /v1/tokens/ID` | | `{}` |
//! | `GET /v1/links`, `GET /v1/links/CLUSTER`, `DELETE /v1/links/CLUSTER` | | list of [`LinkInfo`]; [`LinkInfo`]; `{}` |
//! | `PUT /v1/links/CLUSTER/pause`, `PUT /v1/links/CLUSTER/policy` | [`PauseRequest`]; [`LinkPolicyRequest`] | [`LinkInfo`] |
//! | `POST /v1/links/invite` | [`InviteRequest`] | [`CreatedToken`] |
//! | `POST /v1/links/accept` | [`AcceptInviteRequest`] | [`LinkInfo`] |
//! | `GET /v1/exports?consistent=true` | | list of [`ExportInfo`] that reflects all earlier changes |
//! | `GET /v1/exports`, `PUT /v1/exports/SERVICE` | [`ExportRequest`] | list of [`ExportInfo`]; [`ExportInfo`] |
//! | `DELETE /v1/exports/SERVICE?from=CLUSTER` | | `{}` |
//! | `GET /v1/backup` | | the registry, as a file for `causeway restore` |
//! | `GET /v1/ca` | | [`CaInfo`] |
//! | `POST /v1/ca/rotate`, `POST /v1/ca/activate`, `DELETE /v1/ca/roots/FINGERPRINT` | [`RotateRequest`] | [`RotateResponse`]; `{}` |
//! | `GET /v1/revocations`, `POST /v1/revocations` | [`RevokeRequest`] | list of [`RevocationInfo`]; list of the new ones |
//! | `DELETE /v1/revocations?subject=SUBJECT` | | `{}` |
//! | `GET /v1/check` | | list of [`CheckResult`] |
//! | `GET /v1/audit` ([`AuditQuery`]) | | list of [`AuditEntryInfo`], newest first |
//! | `GET /v1/credentials`, `POST /v1/credentials` | [`CreateCredentialRequest`] | list of [`CredentialInfo`]; [`CreatedCredential`] |
//! | `DELETE /v1/credentials/NAME` | | `{}` |
//! | `POST /v1/access/test` | [`AccessTestRequest`] | [`AccessTestResponse`] |
//! | `GET /v1/access/report` | | [`AccessReport`] |
//! | `POST /v1/apply` | [`ApplyRequest`], at most 16 MiB and 50,000 documents | [`ApplyResponse`]; [`ApplyProblem`] on failure |
//! | `PUT /v1/advertised` | [`AdvertiseRequest`] | `{}` |
//! | `PUT /v1/assignments`, `PATCH /v1/assignments` | [`AssignmentsRequest`], at most 16 MiB | `{}` |
//! | `GET /v1/descriptions`, `PUT /v1/descriptions` | [`DescriptionsRequest`], at most 16 MiB | [`PeerDescriptions`]; `{}` |
//! | `GET /v1/resources/KIND` ([`ResourceQuery`]) | | [`ResourcePage`] |
//! | `GET /v1/resources/KIND/NAME`, `DELETE /v1/resources/KIND/NAME` | | [`ResourceDocument`]; `{}` |
//!
//! Every request needs `Authorization: Bearer CREDENTIAL`. Requests that the credential's role does
//! not allow get status 403. A failed request returns an [`ApiProblem`] with a 4xx or 5xx status.

mod access;
mod assignments;
mod descriptions;
mod operators;
mod resources;
mod services;

pub use super::resources::{check as check_documents, kinds};
pub use access::{
    AccessReport, AccessRuleRef, AccessTestDecision, AccessTestRequest, AccessTestResponse,
    DryRunPolicyInfo, DryRunRefusalInfo, HttpTestRequest,
};
pub use assignments::{AssignmentsRequest, ListenerAssignment, PortAssignment, ServiceAssignment};
pub use descriptions::{DescriptionsRequest, PeerDescriptions};
pub use operators::{
    AuditEntryInfo, AuditQuery, CreateCredentialRequest, CreatedCredential, CredentialInfo,
};
pub use resources::{
    API_VERSION, AppliedDocument, ApplyAction, ApplyProblem, ApplyProgress, ApplyRequest,
    ApplyResponse, DocumentError, FieldChange, KindInfo, MAX_DOCUMENTS, ResourceDocument,
    ResourceMetadata, ResourcePage, ResourceQuery,
};
pub use services::{
    EndpointInfo, ExcludedOffer, OfferDetail, OfferHealth, OfferInfo, OfferOrigin, PathGateway,
    ServiceDetail, ServiceEvent, ServiceInfo, ServiceLink, ServiceOrder, ServicePage, ServiceQuery,
    ServiceSortKey, ServiceVip,
};

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of uses of a join token.
pub const MAX_TOKEN_USES: u32 = 100_000;

/// Body of an error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiProblem {
    /// Stable, machine-readable error code.
    pub reason: String,
    /// Message for the operator: the field, its value, the cause and the fix.
    pub message: String,
}

/// Input that was accepted but is probably a mistake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiWarning {
    /// Stable code: `name-unknown`, `service-imported` (the service exists only in linked clusters)
    /// or `protocol-differs` (the port is declared with another protocol).
    pub reason: String,
    /// Location in the document or request, such as `spec.service`.
    pub path: String,
    /// The name found at that location.
    pub name: String,
    /// The closest existing name.
    #[serde(default)]
    pub closest: Option<String>,
    /// Message for the operator: the problem and its effect.
    pub message: String,
}

/// Summary of a gateway and its cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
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
    /// Packet counters.
    pub packets: PacketTotals,
    /// Expiry of this gateway's SVID, in Unix seconds.
    pub svid_expires_at: u64,
}

/// Raft state of the registry.
#[derive(Clone, Debug, Serialize, Deserialize)]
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
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PacketTotals {
    /// Packets received.
    pub received: u64,
    /// Packets forwarded.
    pub forwarded: u64,
    /// Packets dropped, by reason. Zero counts are omitted.
    pub dropped: std::collections::BTreeMap<String, u64>,
}

/// Summary of a link's state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LinkSummary {
    /// The linked cluster.
    pub cluster: String,
    /// As in [`LinkInfo::state`].
    pub state: String,
    /// How long the link has been stale, in seconds.
    pub stale_for: Option<u64>,
}

/// A live workload of the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WorkloadInfo {
    /// Workload ID of this instance.
    pub id: String,
    /// Its SPIFFE ID.
    pub identity: String,
    /// The services it serves.
    pub services: Vec<String>,
    /// Its region.
    pub region: String,
    /// Its zone.
    pub zone: String,
    /// `healthy`, or the worst health among its services.
    pub health: String,
    /// The gateways that report it as alive.
    pub gateways: Vec<String>,
    /// Its sidecar's release.
    pub release: String,
}

/// A gateway of the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GatewayDetail {
    /// Node ID.
    pub node: String,
    /// Display name; not necessarily unique.
    #[serde(default)]
    pub name: Option<String>,
    /// `gateway` or `forwarder`.
    pub role: String,
    /// Role in the registry: `leader`, `voter`, `learner` or `none`.
    pub registry: String,
    /// Its region.
    pub region: String,
    /// Its zone.
    pub zone: String,
    /// Addresses advertised to its own cluster.
    pub cluster_addrs: Vec<String>,
    /// Addresses advertised to linked clusters.
    pub link_addrs: Vec<String>,
    /// Whether it responds to probes; `None` for the responding gateway itself.
    pub alive: Option<bool>,
    /// Round-trip time, in microseconds.
    pub rtt_us: Option<u32>,
    /// Whether it is draining.
    pub draining: bool,
    /// Revisions by which its replica trails the responding gateway's, as last reported.
    pub lag: Option<u64>,
    /// Sidecars with a control connection to it.
    pub attached: Option<u32>,
    /// Packets forwarded per second.
    pub packets_per_second: Option<u64>,
    /// Its release.
    pub release: Option<String>,
    /// Uptime, in seconds.
    pub up_seconds: Option<u64>,
    /// Age of its last status report, in milliseconds; `None` if it never reported.
    pub heard_ms_ago: Option<u64>,
}

/// Overrides the configured advertised addresses of the receiving gateway until it stops.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdvertiseRequest {
    /// Addresses for gateways of linked clusters, as `HOST:PORT`.
    pub link: Vec<String>,
}

/// Drains or undrains a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrainRequest {
    /// `true` to drain, `false` to undrain.
    pub draining: bool,
}

/// Request to create a join token.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateTokenRequest {
    /// `workload`, `gateway` or `forwarder`.
    pub role: String,
    /// The services it may serve: `SERVICE.NAMESPACE`, or `SERVICE.NAMESPACE:PORT[/PROTOCOL],...`
    /// to declare ports.
    #[serde(default)]
    pub services: Vec<String>,
    /// Namespace of the identity. Defaults to that of the first service, or `default` without
    /// services.
    #[serde(default)]
    pub namespace: Option<String>,
    /// Service account of the identity. Defaults to the name of the first service.
    #[serde(default)]
    pub account: Option<String>,
    /// Maximum number of uses.
    #[serde(default)]
    pub uses: Option<u32>,
    /// Lifetime, in seconds.
    #[serde(default)]
    pub ttl_seconds: Option<u64>,
}

/// A newly created token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CreatedToken {
    /// Token ID.
    pub id: String,
    /// The token itself. It is returned once and never stored.
    pub token: String,
    /// Expiry, in Unix seconds.
    pub expires_at: u64,
    /// Warnings about names in the request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
}

/// A token in the registry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TokenInfo {
    /// Token ID.
    pub id: String,
    /// `workload`, `gateway`, `forwarder` or `link`.
    pub role: String,
    /// The SPIFFE ID it grants, for a workload token.
    pub identity: Option<String>,
    /// The services its holder may serve.
    pub services: Vec<String>,
    /// Remaining uses.
    pub uses_left: u32,
    /// Expiry, in Unix seconds.
    pub expires_at: u64,
    /// `valid`, `expired`, `used-up` or `revoked`.
    pub state: String,
}

/// Request to create a link invite.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InviteRequest {
    /// The only cluster that may accept.
    #[serde(default)]
    pub for_cluster: Option<String>,
    /// Lifetime, in seconds. Defaults to 900.
    #[serde(default)]
    pub ttl_seconds: Option<u64>,
}

/// Request to accept a link invite.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AcceptInviteRequest {
    /// The invite token.
    pub token: String,
    /// Namespaces in which the peer's services merge with local ones of the same name. Defaults to
    /// all.
    #[serde(default)]
    pub merge_namespaces: Option<Vec<String>>,
}

/// A link to another cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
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
    pub state: String,
    /// How long the link has been stale, in seconds.
    pub stale_for: Option<u64>,
    /// When the link was established, in Unix seconds.
    pub established_at: u64,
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
    pub stale: StalePolicyInfo,
    /// Whether transit is enabled: the peer may reach others through this cluster, and this cluster
    /// through the peer.
    pub transit: bool,
    /// Transit clusters on the path to the peer, by name if linked and otherwise by ID. Empty if
    /// the peer is reached directly or is unreachable.
    #[serde(default)]
    pub via: Vec<String>,
    /// Warnings about names in the request; only set in responses to link changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
}

/// How a peer's services are treated while its link is stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum StalePolicyInfo {
    /// Use them only if no other cluster offers the service.
    ServeLast,
    /// Like `ServeLast` until a timeout, then stop using them.
    EjectAfter {
        /// The timeout, in seconds. Defaults to 30; at most one day.
        #[serde(default)]
        seconds: Option<u32>,
    },
    /// Stop using them as soon as the link is stale.
    Fence,
}

/// Pauses or resumes a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PauseRequest {
    /// `true` to pause, `false` to resume.
    pub paused: bool,
}

/// Updates the policy of a link. Omitted fields keep their value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkPolicyRequest {
    /// Namespaces in which the peer's services merge with local ones of the same name; `*` means
    /// all.
    #[serde(default)]
    pub merge_namespaces: Option<Vec<String>>,
    /// How the peer's services are treated while the link is stale.
    #[serde(default)]
    pub stale: Option<StalePolicyInfo>,
    /// Whether the peer may reach others through this cluster, and this cluster through the peer.
    #[serde(default)]
    pub transit: Option<bool>,
}

/// A gateway of a linked cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LinkGatewayInfo {
    /// Node ID.
    pub node: String,
    /// Its address.
    pub addr: String,
    /// Number of source ports whose probes get a response, and the total.
    pub ports: (usize, usize),
    /// Round-trip time, in microseconds.
    pub rtt_us: Option<u32>,
    /// Whether a control connection to it is open.
    pub control: bool,
    /// Heartbeat round-trip time on the control connection, in microseconds. This and the following
    /// fields describe the path from the responding gateway, and are null until a control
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

/// Request to export a service.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExportRequest {
    /// Target clusters; `None` means every linked cluster.
    #[serde(default)]
    pub to: Option<Vec<String>>,
}

/// An exported service.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExportInfo {
    /// The service.
    pub service: String,
    /// Its handle.
    pub handle: String,
    /// Target clusters; `*` means every linked cluster.
    pub to: Vec<String>,
    /// Target clusters that are not linked yet.
    pub not_linked: Vec<String>,
    /// Warnings about names in the request; only set in responses to export requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
}

/// Result of one diagnostic check.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CheckResult {
    /// What was checked.
    pub name: String,
    /// `ok`, `warning` or `failed`.
    pub state: String,
    /// What was observed.
    pub seen: String,
    /// The likely cause, unless the state is `ok`.
    pub cause: Option<String>,
    /// The suggested fix.
    pub fix: Option<String>,
}

/// The cluster's certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaInfo {
    /// The trust domain.
    pub trust_domain: String,
    /// Gateway addresses and root fingerprints for `causeway sidecar --pin`. Not a secret. `None`
    /// while no gateway advertises an address.
    #[serde(default)]
    pub pin: Option<String>,
    /// Trusted roots, the signing root first.
    pub roots: Vec<CaRootInfo>,
    /// SHA-256 fingerprints of the intermediate certificates.
    pub intermediates: Vec<String>,
    /// When the current signer was activated, in Unix seconds.
    pub activated_at: u64,
    /// Whether a rotation is in progress.
    pub rotating: bool,
    /// What the rotation is waiting for. Empty if it is about to advance or none is in progress.
    pub waits_for: Vec<String>,
    /// Warning about an action that is due soon.
    pub warning: Option<String>,
}

/// A root certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaRootInfo {
    /// SHA-256 fingerprint.
    pub fingerprint: String,
    /// `signing`, `announced` (trusted, not signing yet) or `kept` (older, still trusted).
    pub state: String,
    /// Whether a connected gateway or sidecar has a certificate issued under this root.
    pub in_use: bool,
    /// Expiry, in Unix seconds.
    pub not_after: Option<u64>,
    /// The certificate (PEM, RFC 7468).
    pub pem: String,
}

/// Request to start a root rotation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RotateRequest {
    /// How long the old root stays trusted after the last connected user has left it, in seconds.
    /// Defaults to 25 hours; at most 90 days.
    #[serde(default)]
    pub keep_seconds: Option<u64>,
    /// Certificate chain of an operator-provided CA (PEM): signer first, root last.
    #[serde(default)]
    pub certificates: Option<String>,
    /// The signer's private key (PEM, PKCS#8 or SEC1, not encrypted).
    #[serde(default)]
    pub key: Option<String>,
}

/// Response to a started rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RotateResponse {
    /// SHA-256 of the announced root.
    pub root: String,
}

/// Revokes the certificates of one subject. Exactly one field must be set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RevokeRequest {
    /// Revoke all certificates issued so far to this identity: a SPIFFE ID or `NAMESPACE/ACCOUNT`.
    #[serde(default)]
    pub identity: Option<String>,
    /// Revoke the certificates for this public key: `key:` followed by its SHA-256.
    #[serde(default)]
    pub key: Option<String>,
    /// Revoke this live workload's current SVID and up to three earlier ones issued by this
    /// cluster.
    #[serde(default)]
    pub workload: Option<String>,
}

/// A revocation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevocationInfo {
    /// A SPIFFE ID, or `key:` followed by a SHA-256.
    pub subject: String,
    /// Certificates issued at or before this time are refused, in Unix seconds.
    pub issued_before: u64,
    /// When the revocation is dropped, in Unix seconds. The affected certificates have expired by
    /// then.
    pub ends_at: u64,
    /// Who requested it.
    pub by: String,
    /// Warnings about names in the request; only set in responses to revoke requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
}
