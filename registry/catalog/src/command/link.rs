//! Link commands.

use crate::{InviteId, LinkKey, TokenVerifier};
use causeway_model::{
    ClusterFacts, ClusterName, GatewayFacts, Label, Revision, Revocation, StalePolicy,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Creates a single-use invite for another cluster to establish a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateInvite {
    /// A random ID chosen by the proposer.
    pub id: InviteId,
    /// The verifier for its secret.
    pub verifier: TokenVerifier,
    /// The only cluster that may use it; `None` allows any.
    pub for_cluster: Option<ClusterName>,
    /// Expiry in seconds since the Unix epoch. Must be in the future.
    pub expires_at: u64,
}

/// Revokes an unused invite. Idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeInvite {
    /// The invite.
    pub id: InviteId,
}

/// The namespaces in which a peer's services merge with local services of the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MergeRule {
    /// No namespace: local services shadow the peer's.
    #[default]
    None,
    /// All namespaces.
    All,
    /// Only these namespaces.
    Only(BTreeSet<Label>),
}

impl MergeRule {
    /// True when services of `namespace` merge.
    pub fn merges(&self, namespace: &Label) -> bool {
        match self {
            Self::None => false,
            Self::All => true,
            Self::Only(namespaces) => namespaces.contains(namespace),
        }
    }
}

/// Creates a link after both sides have proved the invite's secret. Replaces an existing link with
/// the same name, ID and trust domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EstablishLink {
    /// The invite to consume on the inviting side; `None` on the accepting side.
    pub invite: Option<InviteId>,
    /// The peer's facts.
    pub peer: ClusterFacts,
    /// The peer's trust bundle: its root certificates in DER, at least one.
    pub roots: Vec<Vec<u8>>,
    /// The peer's gateways, at least one.
    pub gateways: Vec<GatewayFacts>,
    /// The link key, from which its probe keys are derived.
    pub key: LinkKey,
    /// Namespaces in which the peer's services merge with local ones.
    pub merge_namespaces: MergeRule,
}

/// Records the state that a linked cluster reports. The lists replace the previous ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateLinkPeer {
    /// The linked cluster.
    pub cluster: ClusterName,
    /// Its gateways, at least one.
    pub gateways: Vec<GatewayFacts>,
    /// Its root certificates in DER, at least one.
    pub roots: Vec<Vec<u8>>,
    /// The peer's revision of this state. Must be newer than the recorded one.
    pub peer_revision: Revision,
    /// The peer's revocations.
    pub revoked: Vec<Revocation>,
    /// Whether it has paused the link on its side.
    pub paused: bool,
}

/// Pauses or resumes service sharing over a link. Existing connections continue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseLink {
    /// The linked cluster.
    pub cluster: ClusterName,
    /// True to pause, false to resume.
    pub paused: bool,
}

/// Replaces the policy for a linked cluster's services.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetLinkPolicy {
    /// The linked cluster.
    pub cluster: ClusterName,
    /// Namespaces in which the peer's services merge with local ones.
    pub merge_namespaces: MergeRule,
    /// How to treat the peer's services while the link is unresponsive.
    pub stale: StalePolicy,
    /// Whether traffic between this peer and others may pass through this cluster.
    pub transit: bool,
}

/// Removes a link. Exports to the cluster remain and take effect again if it is relinked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveLink {
    /// The linked cluster.
    pub cluster: ClusterName,
}
