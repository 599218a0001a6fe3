//! Builds the statements that a member signs.

use super::Roster;
use super::verdict::StatementError;
use causeway_model::federation::{
    DecisionIds, MAX_DECISIONS, MemberDecision, MemberId, Statement, StatementBody, StatementId,
};
use causeway_model::{ClusterFacts, ClusterLabels};

/// What an admitter wants to do with a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RosterChange {
    /// Admit it.
    Admit {
        /// Its cluster.
        cluster: ClusterFacts,
        /// Its first labels.
        labels: ClusterLabels,
        /// The ID of the invitation that it used.
        invite: [u8; 8],
    },
    /// Replace its labels.
    Relabel(ClusterLabels),
    /// Make it an admitter.
    Promote,
    /// Withdraw its right to admit.
    Demote,
    /// Remove it.
    Remove,
}

impl Roster {
    /// A statement of `signer` at `at`, in Unix seconds.
    pub fn draft(&self, signer: MemberId, at: u64, body: StatementBody) -> Statement {
        Statement { federation: self.id, signer, nonce: self.log.end(), at, body }
    }

    /// The statement with which `signer` leaves.
    pub fn draft_leave(&self, signer: MemberId, at: u64) -> Statement {
        self.draft(signer, at, StatementBody::Leave { keeps: self.decisions_of(signer) })
    }

    /// The statement with which `signer` makes itself an admitter. It has no time, so a cluster
    /// that repeats it after a restore signs the one that the others have already confirmed.
    pub fn draft_takeover(&self, signer: MemberId) -> Statement {
        let signed = self.log.iter().filter(|statement| statement.content.signer == signer);
        let earlier = signed.filter(|statement| statement.content.is_takeover()).count();
        let body = StatementBody::Decide {
            authority: StatementId::default(),
            member: signer,
            decision: MemberDecision::Promote,
        };
        Statement { federation: self.id, signer, nonce: earlier as u64, at: 0, body }
    }

    /// The statement with which `signer` applies `change` to `member`.
    pub fn draft_change(
        &self,
        signer: MemberId,
        at: u64,
        member: MemberId,
        change: RosterChange,
    ) -> Result<Statement, StatementError> {
        let grant = self.member(&signer).and_then(|signer| signer.grants.first());
        let authority = *grant.ok_or(StatementError::NotAdmitter)?;
        let subject = self.member(&member).ok_or(StatementError::NotMember);
        let decision = match change {
            RosterChange::Admit { cluster, labels, invite } => {
                MemberDecision::Admit { cluster, labels, invite }
            }
            RosterChange::Relabel(labels) => {
                let version = subject?.labels_version.checked_add(1).ok_or(StatementError::Full)?;
                MemberDecision::Relabel { version, labels }
            }
            RosterChange::Promote => MemberDecision::Promote,
            RosterChange::Demote => MemberDecision::Demote {
                grants: bounded(subject?.grants.iter().copied()),
                keeps: self.decisions_of(member),
            },
            RosterChange::Remove => MemberDecision::Remove { keeps: self.decisions_of(member) },
        };
        Ok(self.draft(signer, at, StatementBody::Decide { authority, member, decision }))
    }

    fn decisions_of(&self, member: MemberId) -> DecisionIds {
        let signed = self.log.iter().filter(|statement| statement.content.signer == member);
        bounded(
            signed
                .filter(|statement| statement.content.decision().is_some())
                .map(|statement| statement.id),
        )
    }
}

/// Only removals exceed the limit, and those stay valid without being listed.
fn bounded(ids: impl Iterator<Item = StatementId>) -> DecisionIds {
    ids.take(MAX_DECISIONS).collect::<Vec<_>>().try_into().unwrap_or_default()
}
