//! Reasons for refusing a command.

use crate::limits::{MAX_VIPS, truncate};
use crate::{CatalogLimit, InviteId, TokenId};
use causeway_model::{
    ClusterId, ClusterName, Epoch, GatewayRole, Label, NodeId, PolicyName, PortSet, ReasonCode,
    Revision, Revocation, RevokedSubject, RouteName, ServiceHandle, ServiceName, SpiffeId,
    TrustDomain, VipName,
};
use serde::{Deserialize, Serialize};

macro_rules! refusals {
    ($(
        $(#[$doc:meta])*
        $text:literal $(, $arg:expr)? =>
        $code:expr, $variant:ident $({ $($(#[$fdoc:meta])* $field:ident: $type:ty,)* })?
    )*) => {
        /// Why a command was refused. The messages are for operators; [`CommandRefusal::reason`] is
        /// for programs.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
        pub enum CommandRefusal {
            $($(#[$doc])* #[error($text $(, $arg)?)] $variant $({
                $($(#[$fdoc])* $field: $type,)*
            })?,)*
        }

        impl CommandRefusal {
            /// All codes that [`CommandRefusal::reason`] returns.
            pub const REASONS: &[ReasonCode] = &[$($code),*];

            /// The stable code used in logs, metrics and responses.
            pub fn reason(&self) -> ReasonCode {
                match self {
                    $(Self::$variant { .. } => $code,)*
                }
            }
        }
    };
}

refusals! {
    /// The catalog has no cluster yet.
    "the registry has no cluster yet: start the first gateway to initialise it" =>
    ReasonCode::NotInitialised, NotInitialised

    /// The catalog already has a cluster.
    "the registry already belongs to cluster {cluster}: use a separate state directory for a new \
     cluster" =>
    ReasonCode::AlreadyInitialised, AlreadyInitialised {
        /// Its name.
        cluster: ClusterName,
    }

    /// The command was already applied: its revision is not newer than the catalog's.
    "revision {asked} is not newer than {have}: the log was replayed over a newer state" =>
    ReasonCode::RevisionReplayed, RevisionReplayed {
        /// The catalog's revision.
        have: Revision,
        /// The command's revision.
        asked: Revision,
    }

    /// A command argument is invalid.
    "invalid {what} {value:?}: {rule}" =>
    ReasonCode::InvalidValue, Invalid {
        /// Which argument.
        what: String,
        /// The value, truncated to 128 bytes.
        value: String,
        /// The violated rule and how to fix the value.
        rule: String,
    }

    /// A limit was reached.
    "limit of {} {bound} reached: remove what is no longer needed, then try again", bound.limit() =>
    ReasonCode::LimitReached, LimitReached {
        /// The limit.
        bound: CatalogLimit,
    }

    /// The gateway already exists with different settings.
    "gateway {node} is already a member with different settings: update it, or remove it first" =>
    ReasonCode::GatewayExists, GatewayExists {
        /// Its node ID.
        node: NodeId,
    }

    /// The gateway is not known.
    "gateway {node} is not a member of this cluster: check the list of gateways, or join it with a \
     token" =>
    ReasonCode::GatewayUnknown, GatewayUnknown {
        /// Its node ID.
        node: NodeId,
    }

    /// The gateway was removed.
    "gateway {node} was removed from this cluster: start it as a new gateway, with a new \
     --data-dir and a new token" =>
    ReasonCode::GatewayRemoved, GatewayRemoved {
        /// Its node ID.
        node: NodeId,
    }

    /// No ready gateway would remain in use.
    "gateway {node} is the last ready gateway in use: all others are draining, removed, \
     unresponsive or forwarders; first run causeway gateways undrain on one, or add another \
     gateway" =>
    ReasonCode::GatewayLastInUse, GatewayLastInUse {
        /// Its node ID.
        node: NodeId,
    }

    /// The resource changed after it was read.
    "{resource} was changed concurrently: review its current state and run this again" =>
    ReasonCode::ResourceChanged, ResourceChanged {
        /// Its kind and name.
        resource: String,
    }

    /// A trust domain's roots and revocations are too large.
    "the roots and revocations of {trust_domain} take {bytes} bytes; the limit is {}, part of \
     which is reserved for removed gateways: finish a rotation, or reinstate subjects that no \
     longer need to be revoked",
    Revocation::MAX_TRUST_BYTES =>
    ReasonCode::TrustTooLarge, TrustTooLarge {
        /// The trust domain.
        trust_domain: TrustDomain,
        /// Their size in bytes.
        bytes: u64,
    }

    /// A rotation is in progress.
    "a new root was staged at unix time {since} and is not active yet: see causeway ca show, or \
     end that rotation first" =>
    ReasonCode::RotationUnderWay, RotationUnderWay {
        /// When it began, in seconds since the Unix epoch.
        since: u64,
    }

    /// Only a staged root can be activated.
    "that root is not staged: start with causeway ca rotate" =>
    ReasonCode::RootNotStaged, RootNotStaged

    /// The root is not one of the cluster's.
    "that root does not belong to this cluster: list the roots with causeway ca show" =>
    ReasonCode::RootUnknown, RootUnknown

    /// The active root cannot be dropped.
    "that root signs the cluster's certificates: rotate to another one first" =>
    ReasonCode::RootActive, RootActive

    /// The subject is not revoked.
    "{subject} is not revoked: list the revocations with causeway revocations" =>
    ReasonCode::NotRevoked, NotRevoked {
        /// The subject.
        subject: RevokedSubject,
    }

    /// The last signing gateway cannot be removed.
    "gateway {node} is the last one that can run the registry: add another gateway before removing \
     it" =>
    ReasonCode::GatewayLast, GatewayLast {
        /// Its node ID.
        node: NodeId,
    }

    /// A gateway's role cannot change.
    "gateway {node} has role {role} and cannot change to {asked}: remove it and join it again with \
     a token for that role" =>
    ReasonCode::GatewayRoleFixed, GatewayRoleFixed {
        /// Its node ID.
        node: NodeId,
        /// Its role.
        role: GatewayRole,
        /// The requested role.
        asked: GatewayRole,
    }

    /// The token ID is in use.
    "token {id} already exists: try again with a new id" =>
    ReasonCode::TokenExists, TokenExists {
        /// Its ID.
        id: TokenId,
    }

    /// The token does not exist or was purged.
    "token {id} is unknown: it belongs to another cluster or expired long ago; create a new one in \
     this cluster" =>
    ReasonCode::TokenUnknown, TokenUnknown {
        /// Its ID.
        id: TokenId,
    }

    /// The token has expired.
    "token {id} expired at unix time {expires_at} (now {at}): create a new one, or correct the \
     gateway's clock" =>
    ReasonCode::TokenExpired, TokenExpired {
        /// Its ID.
        id: TokenId,
        /// When it expired, in seconds since the Unix epoch.
        expires_at: u64,
        /// The proposer's clock, in seconds since the Unix epoch.
        at: u64,
    }

    /// The token has no uses left.
    "token {id} has no uses left: create a new one, with more uses if many workloads share it" =>
    ReasonCode::TokenUsedUp, TokenUsedUp {
        /// Its ID.
        id: TokenId,
    }

    /// The token was revoked.
    "token {id} was revoked: ask the operator of this cluster for a new one" =>
    ReasonCode::TokenRevoked, TokenRevoked {
        /// Its ID.
        id: TokenId,
    }

    /// The token's kind does not match its user.
    "token {id} is for a {kind} but was presented by {user}: create a token of the right kind" =>
    ReasonCode::TokenWrongKind, TokenWrongKind {
        /// Its ID.
        id: TokenId,
        /// The token's kind.
        kind: String,
        /// Who presented it.
        user: String,
    }

    /// The identity belongs to another trust domain.
    "identity {identity} is not in this cluster's trust domain {own}: use an identity in {own}" =>
    ReasonCode::IdentityForeign, IdentityForeign {
        /// The identity.
        identity: SpiffeId,
        /// The cluster's trust domain.
        own: TrustDomain,
    }

    /// The identity is not a workload identity.
    "identity {identity} is not a workload identity: use the form \
     spiffe://TRUST-DOMAIN/ns/NAMESPACE/sa/ACCOUNT" =>
    ReasonCode::IdentityNotAWorkload, IdentityNotAWorkload {
        /// The identity.
        identity: SpiffeId,
    }

    /// There is no such service.
    "service {service} is unknown: create a token that declares it" =>
    ReasonCode::ServiceUnknown, ServiceUnknown {
        /// Its name.
        service: ServiceName,
    }

    /// The service is exported.
    "service {service} is exported: unexport it before removing it" =>
    ReasonCode::ServiceExported, ServiceExported {
        /// Its name.
        service: ServiceName,
    }

    /// The ports differ from the service's.
    "service {service} has ports {declared}, but {asked} was given: all endpoints must serve the \
     same ports; omit the ports here, or change the service's ports with `causeway apply` (kind \
     Service)" =>
    ReasonCode::PortsDiffer, PortsDiffer {
        /// Its name.
        service: ServiceName,
        /// The service's ports.
        declared: PortSet,
        /// The ports that were given.
        asked: PortSet,
    }

    /// The identity may not serve the service.
    "identity {identity} may not serve {service}: create a token for it that declares the service \
     or, if it joined through an attestor, delete its state directory so that it joins again" =>
    ReasonCode::MayNotServe, MayNotServe {
        /// The identity.
        identity: SpiffeId,
        /// The service.
        service: ServiceName,
    }

    /// A cluster cannot export to itself.
    "service {service} cannot be exported to {cluster}, which is this cluster: name other \
     clusters" =>
    ReasonCode::ExportToSelf, ExportToSelf {
        /// The service.
        service: ServiceName,
        /// This cluster.
        cluster: ClusterName,
    }

    /// The service is not exported to any of the given clusters.
    "service {service} is not exported, or not to the given cluster: list the exports with \
     `causeway exports`" =>
    ReasonCode::NotExported, NotExported {
        /// The service.
        service: ServiceName,
    }

    /// A single cluster cannot be removed from an export to all clusters.
    "service {service} is exported to all clusters: to narrow the export, export it to the \
     clusters that should keep it" =>
    ReasonCode::ExportedToAll, ExportedToAll {
        /// The service.
        service: ServiceName,
    }

    /// The handle belongs to another service.
    "handle {handle} already belongs to service {service}: try again with a new random handle" =>
    ReasonCode::HandleClash, HandleClash {
        /// The handle.
        handle: ServiceHandle,
        /// The service that has it.
        service: ServiceName,
    }

    /// The invite ID is in use.
    "link invite {id} already exists: try again with a new id" =>
    ReasonCode::InviteExists, InviteExists {
        /// Its ID.
        id: InviteId,
    }

    /// The invite does not exist or was purged.
    "link invite {id} is unknown: it belongs to another cluster or expired long ago; create a new \
     one in this cluster" =>
    ReasonCode::InviteUnknown, InviteUnknown {
        /// Its ID.
        id: InviteId,
    }

    /// The invite has expired.
    "link invite {id} expired at unix time {expires_at} (now {at}): create a new one, or correct \
     the gateway's clock" =>
    ReasonCode::InviteExpired, InviteExpired {
        /// Its ID.
        id: InviteId,
        /// When it expired, in seconds since the Unix epoch.
        expires_at: u64,
        /// The proposer's clock, in seconds since the Unix epoch.
        at: u64,
    }

    /// The invite was already used.
    "link invite {id} was already used and is valid for one link only: create a new one, or remove \
     the link it created" =>
    ReasonCode::InviteUsed, InviteUsed {
        /// Its ID.
        id: InviteId,
    }

    /// The invite was revoked.
    "link invite {id} was revoked: ask the operator of this cluster for a new one" =>
    ReasonCode::InviteRevoked, InviteRevoked {
        /// Its ID.
        id: InviteId,
    }

    /// The invite is for another cluster.
    "link invite {id} is for cluster {invited} but was presented by {cluster}: create one for \
     {cluster}" =>
    ReasonCode::InviteForAnother, InviteForAnother {
        /// Its ID.
        id: InviteId,
        /// The cluster that may use it.
        invited: ClusterName,
        /// The cluster that presented it.
        cluster: ClusterName,
    }

    /// There is no link to that cluster.
    "no link to cluster {cluster}: list the links, or create one with an invite" =>
    ReasonCode::LinkUnknown, LinkUnknown {
        /// The cluster.
        cluster: ClusterName,
    }

    /// Another cluster has the peer's ID.
    "cluster {peer} has the same id {id} as cluster {holder}: recreate {peer} with another \
     --cluster-id, or remove the link to {holder} if it is the same cluster, rebuilt" =>
    ReasonCode::LinkIdClash, LinkIdClash {
        /// The peer.
        peer: ClusterName,
        /// The shared ID.
        id: ClusterId,
        /// The local or linked cluster that already has it.
        holder: ClusterName,
    }

    /// Another cluster has the peer's trust domain.
    "cluster {peer} has the same trust domain {trust_domain} as cluster {holder}: recreate {peer} \
     with its own trust domain, or remove the link to {holder} if it is the same cluster, \
     rebuilt" =>
    ReasonCode::LinkTrustDomainClash, LinkTrustDomainClash {
        /// The peer.
        peer: ClusterName,
        /// The shared trust domain.
        trust_domain: TrustDomain,
        /// The local or linked cluster that already has it.
        holder: ClusterName,
    }

    /// Another cluster has the peer's name.
    "the name {peer} already belongs to another cluster: rename the new one, or remove the link to \
     {peer} if it was rebuilt with a new trust domain" =>
    ReasonCode::LinkNameClash, LinkNameClash {
        /// The shared name.
        peer: ClusterName,
    }

    /// The peer's update is not newer than the recorded one.
    "cluster {cluster} sent an update at revision {asked}, but revision {have} is already \
     recorded: nothing to do" =>
    ReasonCode::LinkPeerStale, LinkPeerStale {
        /// The peer.
        cluster: ClusterName,
        /// The recorded revision.
        have: Revision,
        /// The update's revision.
        asked: Revision,
    }

    /// A new epoch must be newer than all others.
    "epoch {asked} is not newer than {newest}: another rotation finished first; rotate again" =>
    ReasonCode::EpochNotNewer, EpochNotNewer {
        /// The newest epoch of that kind of key.
        newest: Epoch,
        /// The requested epoch.
        asked: Epoch,
    }

    /// Two epochs would be indistinguishable in connection IDs.
    "epoch {asked} collides with live epoch {live} in connection IDs, which hold only the low 4 \
     bits: use the epoch after the newest" =>
    ReasonCode::EpochClash, EpochClash {
        /// The live epoch with the same low bits.
        live: Epoch,
        /// The requested epoch.
        asked: Epoch,
    }

    /// No key has that epoch.
    "no key has epoch {epoch}: list the epochs" =>
    ReasonCode::EpochUnknown, EpochUnknown {
        /// The epoch.
        epoch: Epoch,
    }

    /// The newest key is in use.
    "epoch {epoch} is the newest and is in use: rotate the keys before dropping it" =>
    ReasonCode::EpochNewest, EpochNewest {
        /// The epoch.
        epoch: Epoch,
    }

    /// There is no virtual address left.
    "cannot allocate a virtual address for {name}: all {} virtual addresses of this cluster are in \
     use and are never released; its callers can use --listen ADDR=SERVICE:PORT instead",
    MAX_VIPS =>
    ReasonCode::VipExhausted, VipExhausted {
        /// The name that got no address.
        name: VipName,
    }

    /// There is no such access policy.
    "access policy {name} is unknown: list them with causeway get accesspolicies" =>
    ReasonCode::AccessPolicyUnknown, AccessPolicyUnknown {
        /// Its name.
        name: PolicyName,
    }

    /// There is no such route.
    "route {name} is unknown: list them with causeway get routes" =>
    ReasonCode::RouteUnknown, RouteUnknown {
        /// Its name.
        name: RouteName,
    }

    /// There is no such attestor.
    "attestor {name} is unknown: list them with causeway get attestors" =>
    ReasonCode::AttestorUnknown, AttestorUnknown {
        /// Its name.
        name: Label,
    }

    /// The attestor does not allow the identity to join.
    "attestor {attestor} does not let {identity} join: add its namespace or service account to the \
     attestor's spec.allow" =>
    ReasonCode::NotAdmitted, NotAdmitted {
        /// The identity.
        identity: SpiffeId,
        /// The attestor.
        attestor: Label,
    }

    /// The attestor does not allow the identity to serve the service.
    "attestor {attestor} does not let {identity} serve {service}: add the service to the \
     attestor's spec.allow, or do not serve it" =>
    ReasonCode::ServiceNotAdmitted, ServiceNotAdmitted {
        /// The identity.
        identity: SpiffeId,
        /// The attestor.
        attestor: Label,
        /// The service.
        service: ServiceName,
    }

    /// The identity was revoked after its evidence was issued.
    "{identity} was revoked at unix time {issued_before}, after its evidence was issued: it can \
     join again with newer evidence, which the platform issues periodically and to every new pod; \
     or undo the revocation with causeway reinstate" =>
    ReasonCode::EvidenceRevoked, EvidenceRevoked {
        /// The identity.
        identity: SpiffeId,
        /// Evidence issued up to this time is refused, in seconds since the Unix epoch.
        issued_before: u64,
    }

    /// The cluster is not in a federation.
    "this cluster is not a member of a federation: use `causeway federation create` or `causeway \
     federation join`" =>
    ReasonCode::FederationUnknown, NoFederation

    /// The cluster is already in a federation.
    "this cluster is already a member of federation {name}: first run `causeway federation \
     leave`, or add --reconnect to repair its links" =>
    ReasonCode::FederationExists, FederationExists {
        /// The federation.
        name: Label,
    }

    /// The cluster may not decide about members.
    "this cluster is not an admitter of its federation: use one that `causeway federation list` \
     shows as an admitter" =>
    ReasonCode::NotAdmitter, NotAdmitter

    /// A change contradicts the federation's roster.
    "the federation cannot accept this change: {cause}" =>
    ReasonCode::MembershipConflict, MembershipConflict {
        /// Why not.
        cause: String,
    }

    /// Only the federation removes its links.
    "the link with {cluster} belongs to the federation: use `causeway federation refuse {cluster}` \
     for this cluster, or `causeway federation remove {cluster}` for all members" =>
    ReasonCode::LinkFederated, LinkFederated {
        /// The member.
        cluster: ClusterName,
    }

    /// There is no such egress policy.
    "egress policy {name} is unknown: list them with causeway get egresspolicies" =>
    ReasonCode::EgressPolicyUnknown, EgressPolicyUnknown {
        /// The policy.
        name: PolicyName,
    }
}

impl CommandRefusal {
    /// A refusal for the argument `what`, whose `value` violates `rule`.
    pub(crate) fn invalid(what: &str, value: &str, rule: &str) -> Self {
        Self::Invalid {
            what: what.to_owned(),
            value: truncate(value, 128).to_owned(),
            rule: rule.to_owned(),
        }
    }
}
