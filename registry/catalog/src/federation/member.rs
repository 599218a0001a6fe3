//! What the accepted statements say about one member.

use super::statement_log::StatementLog;
use causeway_model::federation::{
    MemberDecision, MemberId, SignedStatement, StatementBody, StatementId,
};
use causeway_model::{ClusterFacts, ClusterLabels, ClusterName};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// How a membership ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberDeparture {
    /// The member left.
    Left,
    /// This admitter removed it.
    Removed(ClusterName),
    /// Its admitter lost the right to admit before the admission became known.
    Annulled,
}

/// A current or former member of a federation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FederationMember {
    /// Its ID.
    pub id: MemberId,
    /// Its cluster.
    pub cluster: ClusterFacts,
    /// Its labels.
    pub labels: ClusterLabels,
    /// Its admitter. `None` for the founder.
    pub admitted_by: Option<ClusterName>,
    /// When it was admitted, in Unix seconds.
    pub admitted_at: u64,
    /// Orders the members by when this cluster learned of them.
    pub position: u64,
    /// Set once the membership has ended.
    pub departure: Option<MemberDeparture>,
    /// A cluster that removed or demoted this member after it lost that right. This has no effect
    /// here, but may have in members that learned of it first.
    pub disputed_by: Option<ClusterName>,
    /// The ID of the invitation that it used.
    pub invite: Option<[u8; 8]>,
    pub(crate) profile: Option<StatementId>,
    /// The statements that currently make it an admitter.
    pub(super) grants: Vec<StatementId>,
    pub(crate) labels_version: u64,
    /// The statements about it, except profiles.
    history: Vec<StatementId>,
}

impl FederationMember {
    /// Whether the membership has not ended.
    pub fn is_current(&self) -> bool {
        self.departure.is_none()
    }

    /// Whether it may admit, label, promote and remove members.
    pub fn is_admitter(&self) -> bool {
        !self.grants.is_empty()
    }

    /// Whether an admitter has relabeled or demoted it.
    pub(crate) fn has_changed_terms(&self, log: &StatementLog) -> bool {
        let mut decisions = self.history(log).filter_map(|statement| statement.content.decision());
        decisions.any(|decision| {
            matches!(decision, MemberDecision::Relabel { .. } | MemberDecision::Demote { .. })
        })
    }

    /// The member that `statement` adds, if any.
    pub(super) fn admitted(
        statement: &SignedStatement,
        admitted_by: Option<ClusterName>,
        position: u64,
    ) -> Option<Self> {
        let content = &statement.content;
        let (cluster, invite) = match (&content.body, content.decision()) {
            (StatementBody::Found { cluster, .. }, _) => (cluster, None),
            (_, Some(MemberDecision::Admit { cluster, invite, .. })) => (cluster, Some(*invite)),
            _ => return None,
        };
        Some(Self {
            id: content.subject(),
            cluster: cluster.clone(),
            labels: ClusterLabels::default(),
            admitted_by,
            admitted_at: content.at,
            position,
            departure: None,
            disputed_by: None,
            invite,
            profile: None,
            grants: Vec::new(),
            labels_version: 0,
            history: Vec::new(),
        })
    }

    /// Adds a statement about this member, which the cluster `by` signed.
    pub(super) fn record(&mut self, statement: &SignedStatement, by: Option<ClusterName>) {
        self.history.push(statement.id);
        match statement.content.decision() {
            Some(MemberDecision::Remove { .. }) => {
                self.departure = Some(by.map_or(MemberDeparture::Left, MemberDeparture::Removed));
            }
            None if statement.content.ends_membership() && self.is_current() => {
                self.departure = Some(MemberDeparture::Left);
            }
            _ => {}
        }
    }

    /// The statements about this member, except profiles.
    pub(super) fn history<'a>(
        &self,
        log: &'a StatementLog,
    ) -> impl Iterator<Item = &'a Arc<SignedStatement>> {
        self.history.iter().filter_map(move |id| log.get(id))
    }

    /// Derives the labels and the right to admit from the statements that are still in `log`.
    pub(super) fn refresh(&mut self, log: &StatementLog) {
        let history: Vec<_> = self.history(log).collect();
        self.history = history.iter().map(|statement| statement.id).collect();
        let grants = history
            .iter()
            .filter(|statement| statement.content.is_grant())
            .map(|statement| statement.id);
        self.grants = grants.collect();
        for withdrawal in history.iter().filter(|statement| statement.content.keeps().is_some()) {
            self.grants.retain(|grant| !withdrawal.content.withdraws(*grant));
        }
        let labels = history.iter().filter_map(|statement| {
            match (&statement.content.body, statement.content.decision()) {
                (StatementBody::Found { labels, .. }, _)
                | (_, Some(MemberDecision::Admit { labels, .. })) => {
                    Some((0, statement.id, labels))
                }
                (_, Some(MemberDecision::Relabel { version, labels })) => {
                    Some((*version, statement.id, labels))
                }
                _ => None,
            }
        });
        if let Some((version, _, labels)) = labels.max() {
            self.labels_version = version;
            self.labels = labels.clone();
        }
    }
}
