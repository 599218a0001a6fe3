//! Decides whether a roster accepts a statement.

use super::Roster;
use super::member::{FederationMember, MemberDeparture};
use crate::validation::{check_gateways, check_locality, check_revoked, check_roots};
use causeway_model::federation::{
    MAX_DECISIONS, MAX_MEMBERS, MemberDecision, MemberProfile, SignedStatement, Statement,
    StatementBody, StatementId,
};

/// This many IDs in a withdrawal count as one more decision.
const IDS_PER_DECISION: usize = 32;

/// Why a statement is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StatementError {
    /// It would change nothing.
    #[error("it is already known or superseded")]
    Known,
    /// It belongs to another federation, or has an invalid value.
    #[error("it has an invalid value or belongs to another federation")]
    Invalid,
    /// Its signer or subject is not a member.
    #[error("it concerns a cluster that is not a member")]
    NotMember,
    /// Its signer is not an admitter.
    #[error("its signer may not admit members")]
    NotAdmitter,
    /// A limit is reached.
    #[error("a federation holds at most {MAX_MEMBERS} members and {MAX_DECISIONS} decisions")]
    Full,
}

pub(super) enum StatementVerdict {
    Valid,
    /// A member leaves that is no admitter, and so may not annul what it once decided.
    ValidFromNow,
    /// A withdrawal that is only shown to operators.
    Disputed,
}

fn require(condition: bool, error: StatementError) -> Result<(), StatementError> {
    if condition { Ok(()) } else { Err(error) }
}

pub(super) fn judge(
    roster: &Roster,
    statement: &SignedStatement,
) -> Result<StatementVerdict, StatementError> {
    let content = &statement.content;
    require(roster.log.get(&statement.id).is_none(), StatementError::Known)?;
    require(content.federation == roster.id, StatementError::Invalid)?;
    let signer = roster.member(&content.signer).ok_or(StatementError::NotMember)?;
    require(signer.departure != Some(MemberDeparture::Annulled), StatementError::NotMember)?;
    let verdict = match &content.body {
        StatementBody::Found { .. } => return Err(StatementError::Invalid),
        StatementBody::Profile(profile) => {
            return judge_profile(roster, signer, statement.id, profile);
        }
        StatementBody::Leave { keeps } => {
            require(keeps.len() <= roster.spent + MAX_MEMBERS, StatementError::Invalid)?;
            judge_leave(roster, signer)?
        }
        StatementBody::Decide { authority, .. } => {
            let grant = roster.log.get(authority).map(|grant| &grant.content);
            let is_granted =
                grant.is_some_and(|grant| grant.is_grant() && grant.subject() == signer.id);
            let is_confirmed =
                content.is_takeover() && roster.expected_takeovers.contains(&signer.id);
            require(is_granted || is_confirmed, StatementError::NotAdmitter)?;
            check_subject(roster, content)?;
            judge_decision(roster, signer, statement)?
        }
    };
    require(has_room(roster, content), StatementError::Full)?;
    Ok(verdict)
}

fn judge_profile(
    roster: &Roster,
    signer: &FederationMember,
    id: StatementId,
    profile: &MemberProfile,
) -> Result<StatementVerdict, StatementError> {
    require(signer.is_current(), StatementError::NotMember)?;
    let known = roster.profile(signer).map(|known| known.revision).zip(signer.profile);
    require(known < Some((profile.revision, id)), StatementError::Known)?;
    let is_valid = profile.cluster == signer.cluster
        && profile.refuses.len() <= MAX_MEMBERS
        && check_roots(&profile.roots).is_ok()
        && check_revoked(&profile.revoked).is_ok()
        && check_gateways(&profile.gateways).is_ok();
    require(is_valid, StatementError::Invalid).map(|()| StatementVerdict::Valid)
}

fn judge_leave(
    roster: &Roster,
    signer: &FederationMember,
) -> Result<StatementVerdict, StatementError> {
    let mut history = signer.history(&roster.log);
    if history.any(|statement| matches!(statement.content.body, StatementBody::Leave { .. })) {
        return Err(StatementError::Known);
    }
    Ok(if signer.is_admitter() { StatementVerdict::Valid } else { StatementVerdict::ValidFromNow })
}

fn check_subject(roster: &Roster, content: &Statement) -> Result<(), StatementError> {
    let subject = roster.member(&content.subject());
    if let Some(MemberDecision::Admit { cluster, .. }) = content.decision() {
        require(subject.is_none(), StatementError::Known)?;
        require(check_locality(&cluster.locality).is_ok(), StatementError::Invalid)?;
        let has_room = roster.members.len() < MAX_MEMBERS || roster.members().count() < MAX_MEMBERS;
        return require(has_room, StatementError::Full);
    }
    if let Some(MemberDecision::Relabel { version, .. }) = content.decision() {
        // The highest possible version could never be replaced.
        let step = version.saturating_sub(subject.map_or(0, |member| member.labels_version));
        require(step <= MAX_DECISIONS as u64, StatementError::Invalid)?;
    }
    let was_admitted =
        subject.is_some_and(|subject| subject.departure != Some(MemberDeparture::Annulled));
    require(was_admitted, StatementError::NotMember)
}

fn judge_decision(
    roster: &Roster,
    signer: &FederationMember,
    statement: &SignedStatement,
) -> Result<StatementVerdict, StatementError> {
    if !signer.history(&roster.log).any(|earlier| earlier.content.excludes(statement)) {
        return Ok(StatementVerdict::Valid);
    }
    // A concurrent decision cannot be told from a backdated one, so neither has an effect.
    let content = &statement.content;
    require(content.keeps().is_some(), StatementError::NotAdmitter)?;
    let member = roster.member(&content.subject()).ok_or(StatementError::NotMember)?;
    let would_apply = (content.ends_membership() && member.is_current())
        || member.grants.iter().any(|grant| content.withdraws(*grant));
    require(would_apply && member.disputed_by.is_none(), StatementError::Known)?;
    Ok(StatementVerdict::Disputed)
}

/// How much of [`MAX_DECISIONS`] a statement uses. Those that any member can sign use nothing:
/// a roster holds one of each kind per member.
pub(super) fn cost(content: &Statement) -> usize {
    match content.decision() {
        None => 0,
        Some(MemberDecision::Remove { keeps }) => 1 + keeps.len() / IDS_PER_DECISION,
        Some(MemberDecision::Demote { grants, keeps }) => {
            1 + (grants.len() + keeps.len()) / IDS_PER_DECISION
        }
        Some(_) => 1,
    }
}

/// A full roster still ends memberships, unless the statement is larger than it needs to be.
fn has_room(roster: &Roster, content: &Statement) -> bool {
    let subject = content.subject();
    let cost = cost(content);
    if cost == 0 || roster.spent + cost <= MAX_DECISIONS {
        return true;
    }
    let signed =
        || roster.log.iter().filter(|statement| statement.content.signer == subject).count();
    content.ends_membership()
        && roster.member(&subject).is_some_and(FederationMember::is_current)
        && cost <= 2 + signed() / IDS_PER_DECISION
}
