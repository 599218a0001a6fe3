//! The statements of a federation that a cluster has accepted, and the members that they define.
//!
//! `docs/internals/federation-protocol.md` explains the rules. The caller verifies IDs and
//! signatures.

mod drafts;
mod member;
mod statement_log;
mod verdict;

pub use drafts::RosterChange;
pub use member::{FederationMember, MemberDeparture};
pub use statement_log::StatementLog;
pub use verdict::StatementError;

use crate::persistent_map::PersistentMap;
use causeway_model::federation::{
    MemberDecision, MemberId, MemberProfile, SignedStatement, StatementBody, StatementId,
};
use causeway_model::{ClusterName, Label, Since};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use verdict::StatementVerdict;

/// One cluster's view of a federation. Cloning is cheap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    id: StatementId,
    name: Label,
    log: StatementLog,
    members: PersistentMap<MemberId, FederationMember>,
    /// How much of `MAX_DECISIONS` is used.
    spent: usize,
    /// The members whose next takeover this cluster's operator has confirmed.
    #[serde(with = "Since::<5>")]
    expected_takeovers: BTreeSet<MemberId>,
}

impl Roster {
    /// The federation that `founding` creates. `None` for another kind of statement.
    pub fn found(founding: &Arc<SignedStatement>) -> Option<Self> {
        let StatementBody::Found { name, .. } = &founding.content.body else { return None };
        let mut roster = Self {
            id: founding.id,
            name: name.clone(),
            log: StatementLog::default(),
            members: PersistentMap::default(),
            spent: 0,
            expected_takeovers: BTreeSet::new(),
        };
        roster.insert(founding);
        Some(roster)
    }

    /// The federation's ID.
    pub fn id(&self) -> StatementId {
        self.id
    }

    /// The federation's name.
    pub fn name(&self) -> &Label {
        &self.name
    }

    /// The accepted statements.
    pub fn log(&self) -> &StatementLog {
        &self.log
    }

    /// A current or former member.
    pub fn member(&self, id: &MemberId) -> Option<&FederationMember> {
        self.members.get(id)
    }

    /// The current and former members, in no useful order.
    pub fn all_members(&self) -> impl Iterator<Item = &FederationMember> {
        self.members.values()
    }

    /// The current members, in no useful order.
    pub fn members(&self) -> impl Iterator<Item = &FederationMember> {
        self.all_members().filter(|member| member.is_current())
    }

    /// The current members with this name. Concurrent admissions can produce several.
    pub fn named(&self, name: &ClusterName) -> impl Iterator<Item = &FederationMember> {
        self.members().filter(move |member| member.cluster.name == *name)
    }

    /// The newest profile of a current member.
    pub fn profile(&self, member: &FederationMember) -> Option<&MemberProfile> {
        self.log.get(&member.profile?)?.content.profile()
    }

    /// The members whose takeover is confirmed, but has not arrived.
    pub fn expected_takeovers(&self) -> &BTreeSet<MemberId> {
        &self.expected_takeovers
    }

    /// Lets `member` make itself an admitter, once.
    pub fn expect_takeover(&mut self, member: MemberId) {
        self.expected_takeovers.insert(member);
    }

    /// Like [`Roster::accept`], but a takeover needs no earlier confirmation.
    pub fn accept_confirmed(
        &mut self,
        statement: &Arc<SignedStatement>,
    ) -> Result<(), StatementError> {
        let signer = statement.content.signer;
        let is_added = statement.content.is_takeover() && self.expected_takeovers.insert(signer);
        let accepted = self.accept(statement);
        if is_added {
            self.expected_takeovers.remove(&signer);
        }
        accepted
    }

    /// Applies `statement`. An error changes nothing.
    pub fn accept(&mut self, statement: &Arc<SignedStatement>) -> Result<(), StatementError> {
        match verdict::judge(self, statement)? {
            StatementVerdict::Valid => {
                self.insert(statement);
                if statement.content.keeps().is_some() {
                    self.annul_excluded(statement);
                }
            }
            StatementVerdict::ValidFromNow => self.insert(statement),
            StatementVerdict::Disputed => {
                let by = self.signer_name(statement);
                if let Some(member) = self.members.get_mut(&statement.content.subject()) {
                    member.disputed_by = by;
                }
            }
        }
        Ok(())
    }

    fn signer_name(&self, statement: &SignedStatement) -> Option<ClusterName> {
        self.member(&statement.content.signer).map(|signer| signer.cluster.name.clone())
    }

    fn insert(&mut self, statement: &Arc<SignedStatement>) {
        let content = &statement.content;
        let by = self.signer_name(statement);
        if let Some(member) = FederationMember::admitted(statement, by.clone(), self.log.end()) {
            self.members.insert(member.id, member);
        }
        let Some(member) = self.members.get_mut(&content.subject()) else { return };
        self.log.push(statement);
        self.spent += verdict::cost(content);
        if content.is_takeover() {
            self.expected_takeovers.remove(&content.signer);
        }
        let obsolete = if content.profile().is_some() {
            member.profile.replace(statement.id)
        } else {
            member.record(statement, by);
            member.refresh(&self.log);
            member.profile.take_if(|_| content.ends_membership())
        };
        if let Some(profile) = obsolete {
            self.log.remove(&profile);
        }
    }

    /// Drops the decisions that `withdrawal` excludes, and all that depends on them. Withdrawals
    /// stay in effect, so no membership starts again.
    fn annul_excluded(&mut self, withdrawal: &SignedStatement) {
        let mut dropped = BTreeSet::new();
        let mut annulled = BTreeSet::new();
        let mut affected = BTreeSet::new();
        // One pass is enough, because a statement follows those that it depends on.
        for statement in self.log.iter() {
            let content = &statement.content;
            let subject = statement.content.subject();
            let is_unauthorized = withdrawal.content.excludes(statement)
                || content.authority().is_some_and(|grant| dropped.contains(&grant));
            if annulled.contains(&subject) || (is_unauthorized && content.keeps().is_none()) {
                dropped.insert(statement.id);
                affected.insert(subject);
                if matches!(content.decision(), Some(MemberDecision::Admit { .. })) {
                    annulled.insert(subject);
                }
            }
        }
        dropped.iter().for_each(|id| self.log.remove(id));
        for id in affected {
            let Some(member) = self.members.get_mut(&id) else { continue };
            if annulled.contains(&id) {
                member.departure = Some(MemberDeparture::Annulled);
                member.profile = None;
            }
            member.refresh(&self.log);
        }
    }
}
