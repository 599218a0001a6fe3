//! The signed statements that define the members of a federation.

use crate::{
    BoundedVec, ClusterFacts, ClusterId, ClusterLabels, GatewayFacts, Label, Revision, Revocation,
};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Maximum number of current members.
pub const MAX_MEMBERS: usize = 1_000;
/// Maximum number of decisions in the life of a federation.
pub const MAX_DECISIONS: usize = 7_000;

/// The SHA-256 of a [`Statement`]. That of the founding statement identifies the federation.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StatementId(pub [u8; 32]);

impl fmt::Debug for StatementId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..8].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The IDs of some decisions.
pub type DecisionIds = BoundedVec<StatementId, 0, MAX_DECISIONS>;

/// One membership of a cluster. It never starts again once it has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId {
    /// The cluster's Ed25519 public key, which is independent of its certificate authority.
    pub key: [u8; 32],
    /// Differs each time the cluster joins.
    pub incarnation: u64,
}

/// A statement with the proof of its origin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedStatement {
    /// The hash of `content`.
    pub id: StatementId,
    /// The two halves of the Ed25519 signature of `id`.
    pub signature: [[u8; 32]; 2],
    /// What is signed.
    pub content: Statement,
}

/// What a member says about itself or another member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// The founding statement. All zeros in that statement itself.
    pub federation: StatementId,
    /// The member that signs.
    pub signer: MemberId,
    /// Makes a repeated decision a different statement.
    pub nonce: u64,
    /// The signer's clock, in Unix seconds. Only for display.
    pub at: u64,
    /// What it says.
    pub body: StatementBody,
}

/// The kinds of statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StatementBody {
    /// Creates a federation, with the signer as its first member and admitter.
    Found {
        /// The federation's name.
        name: Label,
        /// The signer's cluster.
        cluster: ClusterFacts,
        /// Its labels.
        labels: ClusterLabels,
    },
    /// Replaces the signer's profile.
    Profile(MemberProfile),
    /// The signer leaves.
    Leave {
        /// Its decisions that stay valid.
        keeps: DecisionIds,
    },
    /// An admitter decides about a member.
    Decide {
        /// The statement that made the signer an admitter. All zeros in a takeover.
        authority: StatementId,
        /// The member.
        member: MemberId,
        /// The decision.
        decision: MemberDecision,
    },
}

/// What only an admitter may state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberDecision {
    /// Makes a cluster a member.
    Admit {
        /// The cluster.
        cluster: ClusterFacts,
        /// Its first labels.
        labels: ClusterLabels,
        /// The ID of the invitation that it used.
        invite: [u8; 8],
    },
    /// Replaces the member's labels.
    Relabel {
        /// The highest version wins, and then the highest statement ID.
        version: u64,
        /// The labels.
        labels: ClusterLabels,
    },
    /// Makes the member an admitter.
    Promote,
    /// Withdraws the member's right to admit.
    Demote {
        /// The statements that gave it the right.
        grants: DecisionIds,
        /// Its decisions that stay valid.
        keeps: DecisionIds,
    },
    /// Ends the membership.
    Remove {
        /// The member's decisions that stay valid.
        keeps: DecisionIds,
    },
}

/// What other members need to link with a member. Only that member can sign it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberProfile {
    /// The cluster, which must be the admitted one.
    pub cluster: ClusterFacts,
    /// Its registry's revision. The highest wins, and then the highest statement ID.
    pub revision: Revision,
    /// Its X25519 public key, from which each pair of members derives a link key.
    pub exchange_key: [u8; 32],
    /// Its root certificates, in DER.
    pub roots: Vec<Vec<u8>>,
    /// Its revocations that may concern gateways. The link delivers the others.
    pub revoked: Vec<Revocation>,
    /// Its gateways.
    pub gateways: Vec<GatewayFacts>,
    /// The members that it does not link with.
    pub refuses: Vec<ClusterId>,
}

impl Statement {
    /// The member that the statement is about.
    pub fn subject(&self) -> MemberId {
        match &self.body {
            StatementBody::Decide { member, .. } => *member,
            _ => self.signer,
        }
    }

    /// The decision, if it is one.
    pub fn decision(&self) -> Option<&MemberDecision> {
        match &self.body {
            StatementBody::Decide { decision, .. } => Some(decision),
            _ => None,
        }
    }

    /// The statement that a decision depends on.
    pub fn authority(&self) -> Option<StatementId> {
        match &self.body {
            StatementBody::Decide { authority, .. } => Some(*authority),
            _ => None,
        }
    }

    /// The profile, if it is one.
    pub fn profile(&self) -> Option<&MemberProfile> {
        match &self.body {
            StatementBody::Profile(profile) => Some(profile),
            _ => None,
        }
    }

    /// For a *withdrawal* (leaving, removal or demotion): the subject's decisions that stay valid.
    pub fn keeps(&self) -> Option<&[StatementId]> {
        match (&self.body, self.decision()) {
            (StatementBody::Leave { keeps }, _)
            | (_, Some(MemberDecision::Demote { keeps, .. }))
            | (_, Some(MemberDecision::Remove { keeps })) => Some(keeps),
            _ => None,
        }
    }

    /// Whether it makes its subject an admitter.
    pub fn is_grant(&self) -> bool {
        matches!(self.body, StatementBody::Found { .. })
            || matches!(self.decision(), Some(MemberDecision::Promote))
    }

    /// Whether its signer promotes itself without authority, because all admitters are lost.
    pub fn is_takeover(&self) -> bool {
        self.is_grant()
            && self.subject() == self.signer
            && self.authority() == Some(StatementId::default())
    }

    /// Whether it ends its subject's membership.
    pub fn ends_membership(&self) -> bool {
        matches!(self.body, StatementBody::Leave { .. })
            || matches!(self.decision(), Some(MemberDecision::Remove { .. }))
    }

    /// Whether it withdraws the right that its subject got from `grant`.
    pub fn withdraws(&self, grant: StatementId) -> bool {
        match self.decision() {
            Some(MemberDecision::Demote { grants, .. }) => grants.contains(&grant),
            _ => self.ends_membership(),
        }
    }

    /// Whether it withdraws the right behind `decision` and does not keep that decision.
    pub fn excludes(&self, decision: &SignedStatement) -> bool {
        decision.content.signer == self.subject()
            && decision.content.authority().is_some_and(|grant| self.withdraws(grant))
            && self.keeps().is_some_and(|keeps| !keeps.contains(&decision.id))
    }
}
