//! The oracle: what operators did, and what must follow from it.
//!
//! It never reads the content of a statement. It only asks which earlier acts an operator's cluster
//! knew. An act is *contested* if its author was removed or demoted concurrently, or owes its
//! rights to a contested act. Clusters may differ about those; all other acts have one outcome.

use causeway_model::ClusterLabels;
use causeway_model::federation::{MemberId, StatementId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum ActKind {
    Admit(ClusterLabels),
    Relabel(ClusterLabels),
    Promote,
    Demote,
    Remove,
    Leave,
}

#[derive(Debug)]
pub(super) struct OperatorAct {
    pub(super) id: StatementId,
    pub(super) author: MemberId,
    pub(super) subject: MemberId,
    pub(super) kind: ActKind,
    pub(super) is_contested: bool,
    /// The concurrent acts that removed or demoted its author.
    races: Vec<usize>,
    /// Whether an operator who knew of it has replaced it.
    is_replaced: bool,
}

impl OperatorAct {
    pub(super) fn labels(&self) -> Option<&ClusterLabels> {
        match &self.kind {
            ActKind::Admit(labels) | ActKind::Relabel(labels) => Some(labels),
            _ => None,
        }
    }

    pub(super) fn ends_membership(&self) -> bool {
        matches!(self.kind, ActKind::Remove | ActKind::Leave)
    }

    fn withdraws_rights_of(&self, other: &Self) -> bool {
        matches!(self.kind, ActKind::Remove | ActKind::Demote) && self.subject == other.author
    }
}

/// What all connected members must conclude about one membership.
#[derive(Debug)]
pub(super) enum ExpectedMember<'a> {
    /// It has one of `labels`, the same everywhere. A contested property is `None`.
    Current {
        labels: Option<Vec<&'a ClusterLabels>>,
        is_admitter: Option<bool>,
    },
    Ended,
    /// Its admitter was removed by someone who did not know of it.
    Annulled,
    Contested,
}

#[derive(Default)]
pub(super) struct FleetHistory {
    pub(super) acts: Vec<OperatorAct>,
    pub(super) forged: Vec<StatementId>,
    by_subject: BTreeMap<MemberId, Vec<usize>>,
}

impl FleetHistory {
    pub(super) fn add(
        &mut self,
        id: StatementId,
        author: MemberId,
        subject: MemberId,
        kind: ActKind,
        author_knows: impl Fn(StatementId) -> bool,
    ) {
        let is_contested = false;
        let is_replaced = false;
        let races = Vec::new();
        let mut new = OperatorAct { id, author, subject, kind, is_contested, races, is_replaced };
        let position = self.acts.len();
        for (at, old) in self.acts.iter_mut().enumerate() {
            if author_knows(old.id) {
                let replaces = new.labels().is_some() && old.labels().is_some()
                    || new.kind == ActKind::Demote && old.kind == ActKind::Promote;
                old.is_replaced |= replaces && old.subject == subject;
                continue;
            }
            new.races.extend(old.withdraws_rights_of(&new).then_some(at));
            old.races.extend(new.withdraws_rights_of(old).then_some(position));
        }
        self.by_subject.entry(subject).or_default().push(position);
        self.acts.push(new);
    }

    pub(super) fn propagate_contests(&mut self) {
        let mut doubtful = BTreeSet::new();
        for act in &mut self.acts {
            act.is_contested |= !act.races.is_empty() || doubtful.contains(&act.author);
            if act.is_contested && matches!(act.kind, ActKind::Admit(_) | ActKind::Promote) {
                doubtful.insert(act.subject);
            }
        }
    }

    pub(super) fn memberships(&self) -> impl Iterator<Item = MemberId> {
        self.by_subject.keys().copied()
    }

    /// The acts about `member`, starting with its admission.
    pub(super) fn about(&self, member: MemberId) -> impl Iterator<Item = &OperatorAct> {
        self.by_subject.get(&member).into_iter().flatten().map(|at| &self.acts[*at])
    }

    pub(super) fn was_promoted(&self, member: MemberId) -> bool {
        self.about(member).any(|act| act.kind == ActKind::Promote)
    }

    pub(super) fn expected(&self, member: MemberId) -> ExpectedMember<'_> {
        let mut races = self.about(member).take(1).flat_map(|admission| &admission.races);
        if races.any(|at| self.acts[*at].kind == ActKind::Remove && !self.acts[*at].is_contested) {
            return ExpectedMember::Annulled;
        }
        if self.about(member).any(|act| act.ends_membership() && !act.is_contested) {
            return ExpectedMember::Ended;
        }
        let is_certain = |concerns: fn(&OperatorAct) -> bool| {
            !self.about(member).any(|act| act.is_contested && concerns(act))
        };
        if !is_certain(|act| act.ends_membership() || matches!(act.kind, ActKind::Admit(_))) {
            return ExpectedMember::Contested;
        }
        let latest = || self.about(member).filter(|act| !act.is_replaced);
        ExpectedMember::Current {
            labels: is_certain(|act| act.labels().is_some())
                .then(|| latest().filter_map(OperatorAct::labels).collect()),
            is_admitter: is_certain(|act| matches!(act.kind, ActKind::Promote | ActKind::Demote))
                .then(|| latest().any(|act| act.kind == ActKind::Promote)),
        }
    }
}
