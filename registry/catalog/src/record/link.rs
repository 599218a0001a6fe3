//! Links and link invites.

use crate::{AdmissionTerms, CommandRefusal, InviteId, LinkKey, MergeRule, TokenVerifier};
use causeway_model::federation::MemberId;
use causeway_model::{
    ClusterFacts, ClusterName, GatewayFacts, NodeId, Revision, Revocation, Since, StalePolicy,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The state of an invite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InviteState {
    /// Not used yet.
    Open,
    /// Used to establish a link.
    Used,
    /// Revoked.
    Revoked,
}

/// A link invite. Unusable invites are kept for a while, so that using one gives a specific error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InviteRecord {
    /// Its ID.
    pub id: InviteId,
    /// The verifier for its secret.
    pub verifier: TokenVerifier,
    /// The only cluster that may use it.
    pub for_cluster: Option<ClusterName>,
    /// Expiry in seconds since the Unix epoch.
    pub expires_at: u64,
    /// Its state.
    pub state: InviteState,
    /// When it was created, in seconds since the Unix epoch.
    pub created_at: u64,
    /// Who created it.
    pub created_by: String,
    /// Set if it admits clusters to the federation, instead of creating a pairwise link.
    #[serde(with = "Since::<4>")]
    pub federation: Option<AdmissionTerms>,
}

impl InviteRecord {
    /// Checks that the invite is usable at `at` (seconds since the Unix epoch). No clock skew is
    /// tolerated.
    pub fn check(&self, at: u64) -> Result<(), CommandRefusal> {
        let id = self.id;
        match self.state {
            InviteState::Used => Err(CommandRefusal::InviteUsed { id }),
            InviteState::Revoked => Err(CommandRefusal::InviteRevoked { id }),
            InviteState::Open if at >= self.expires_at => {
                Err(CommandRefusal::InviteExpired { id, expires_at: self.expires_at, at })
            }
            InviteState::Open => Ok(()),
        }
    }

    /// Like [`InviteRecord::check`], and also checks that `cluster` may use it.
    pub fn check_for(&self, cluster: &ClusterName, at: u64) -> Result<(), CommandRefusal> {
        self.check(at)?;
        match &self.for_cluster {
            Some(invited) if invited != cluster => Err(CommandRefusal::InviteForAnother {
                id: self.id,
                invited: invited.clone(),
                cluster: cluster.clone(),
            }),
            _ => Ok(()),
        }
    }
}

/// A link with another cluster, for exchanging traffic and sharing services.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkRecord {
    /// The peer's facts.
    pub peer: ClusterFacts,
    /// The peer's trust bundle: its root certificates in DER.
    pub roots: Vec<Vec<u8>>,
    /// The peer's gateways.
    pub gateways: BTreeMap<NodeId, GatewayFacts>,
    /// The link key.
    pub key: LinkKey,
    /// Namespaces in which the peer's services merge with local ones.
    pub merge_namespaces: MergeRule,
    /// The peer's revision of its roots and gateways; 0 until its first update.
    pub peer_revision: Revision,
    /// The peer's revocations.
    pub revoked: Vec<Revocation>,
    /// Whether the peer has paused the link.
    pub peer_paused: bool,
    /// Whether the link is paused locally.
    pub paused: bool,
    /// How to treat the peer's services while the link is unresponsive.
    pub stale: StalePolicy,
    /// Whether traffic between this peer and others may pass through this cluster.
    pub transit: bool,
    /// The local revision whose roots all of the peer's members have installed; 0 until confirmed.
    pub confirmed: Revision,
    /// The local revision at which the peer's roots or revocations last changed.
    pub trust_changed: Revision,
    /// When the link was established, in seconds since the Unix epoch.
    pub established_at: u64,
    /// The revision at which it was established. Relinking sets a new one.
    pub established: Revision,
    /// The revision at which it last changed.
    pub changed: Revision,
    /// Whether the federation made the link. If not, it is pairwise.
    #[serde(with = "Since::<4>")]
    pub federated: bool,
    /// Set while the peer is a member of this cluster's federation, and not refused.
    #[serde(with = "Since::<4>")]
    pub member: Option<MemberId>,
}
