//! The rules of federation membership.

use super::fixture::*;
use crate::*;
use causeway_model::Revision;
use causeway_model::federation::*;
use proptest::prelude::*;
use sha2::{Digest, Sha256};
use std::sync::Arc;

pub(super) fn id(n: u8) -> MemberId {
    MemberId { key: [n; 32], incarnation: 0 }
}

pub(super) fn signed(content: Statement) -> Arc<SignedStatement> {
    let id = StatementId(Sha256::digest(serde_json::to_vec(&content).unwrap()).into());
    Arc::new(SignedStatement { id, signature: [[0; 32]; 2], content })
}

/// Member 1, which is cluster `iad`, creates the federation.
pub(super) fn founding() -> Arc<SignedStatement> {
    let body = StatementBody::Found {
        name: parsed("fleet"),
        cluster: facts("iad", 1),
        labels: parsed(""),
    };
    signed(Statement { federation: StatementId::default(), signer: id(1), nonce: 0, at: NOW, body })
}

/// Admits the cluster `cN` with invitation 1.
pub(super) fn admission(n: u8) -> RosterChange {
    let cluster = facts(&format!("c{n}"), n.into());
    RosterChange::Admit { cluster, labels: parsed("env=test"), invite: invite_id(1).0 }
}

/// A profile of the cluster `cN`, whose root is its revision.
pub(super) fn profile(n: u8, revision: u8) -> StatementBody {
    StatementBody::Profile(MemberProfile {
        cluster: facts(&format!("c{n}"), n.into()),
        revision: Revision(revision.into()),
        exchange_key: [n; 32],
        roots: vec![vec![revision]],
        revoked: Vec::new(),
        gateways: vec![gateway(1)],
        refuses: Vec::new(),
    })
}

fn decide(roster: &mut Roster, by: u8, about: u8, change: RosterChange) -> Arc<SignedStatement> {
    let statement = signed(roster.draft_change(id(by), NOW, id(about), change).unwrap());
    roster.accept(&statement).unwrap();
    statement
}

/// Admitters 1 and 2, and member 3, which 2 admitted.
fn three() -> Roster {
    let mut roster = Roster::found(&founding()).unwrap();
    decide(&mut roster, 1, 2, admission(2));
    decide(&mut roster, 1, 2, RosterChange::Promote);
    decide(&mut roster, 2, 3, admission(3));
    roster
}

fn exchange(a: &mut Roster, b: &mut Roster) {
    let from_a = a.clone();
    b.log().iter().for_each(|statement| _ = a.accept(statement));
    from_a.log().iter().for_each(|statement| _ = b.accept(statement));
}

fn members(roster: &Roster) -> Vec<u8> {
    roster.members().map(|member| member.id.key[0]).collect()
}

#[test]
fn a_member_can_neither_decide_nor_describe_another() {
    let mut roster = three();
    let before = roster.clone();
    for authority in before.log().iter().map(|statement| statement.id) {
        let decision = MemberDecision::Promote;
        let body = StatementBody::Decide { authority, member: id(3), decision };
        let statement = signed(roster.draft(id(3), NOW, body));
        assert_eq!(roster.accept(&statement), Err(StatementError::NotAdmitter));
    }
    let foreign = signed(roster.draft(id(1), NOW, profile(3, 9)));
    assert_eq!(roster.accept(&foreign), Err(StatementError::Invalid));
    let own = roster.draft(id(3), NOW, profile(3, 9));
    let elsewhere = signed(Statement { federation: StatementId([1; 32]), ..own });
    assert_eq!(roster.accept(&elsewhere), Err(StatementError::Invalid));
    assert_eq!(roster, before);
}

#[test]
fn a_withdrawal_annuls_the_decisions_that_it_does_not_list() {
    for (change, left) in
        [(RosterChange::Remove, vec![1, 3]), (RosterChange::Demote, vec![1, 2, 3])]
    {
        let mut here = three();
        let mut there = three();
        decide(&mut here, 1, 2, change);
        decide(&mut there, 2, 4, admission(4));
        decide(&mut there, 2, 4, RosterChange::Promote);
        decide(&mut there, 4, 5, admission(5));
        decide(&mut there, 4, 3, RosterChange::Relabel(parsed("env=prod")));
        decide(&mut there, 2, 2, RosterChange::Promote);
        exchange(&mut here, &mut there);
        for roster in [&here, &there] {
            assert_eq!(members(roster), left);
            assert!(!roster.member(&id(2)).unwrap().is_admitter());
            assert_eq!(roster.member(&id(3)).unwrap().labels, parsed("env=test"));
        }
        assert_eq!(here.log().digest(), there.log().digest());
    }
}

#[test]
fn of_two_admitters_that_remove_each_other_the_first_counts_and_the_other_is_shown() {
    let mut here = three();
    let mut there = three();
    decide(&mut here, 1, 2, RosterChange::Remove);
    decide(&mut there, 2, 1, RosterChange::Remove);
    exchange(&mut here, &mut there);
    assert_eq!([members(&here), members(&there)], [[1, 3], [2, 3]]);
    assert_eq!(here.member(&id(1)).unwrap().disputed_by, Some(parsed("c2")));
    assert_eq!(there.member(&id(2)).unwrap().disputed_by, Some(parsed("iad")));
}

#[test]
fn a_removed_founder_cannot_annul_its_admissions_by_leaving() {
    let mut roster = three();
    decide(&mut roster, 2, 1, RosterChange::Remove);
    let leave = StatementBody::Leave { keeps: DecisionIds::default() };
    roster.accept(&signed(roster.draft(id(1), 0, leave))).unwrap();
    decide(&mut roster, 2, 4, admission(4));
    let mut joiner = Roster::found(&founding()).unwrap();
    exchange(&mut joiner, &mut roster);
    assert_eq!(members(&joiner), [2, 3, 4]);
}

#[test]
fn a_takeover_counts_only_where_it_is_confirmed_and_only_once() {
    let mut successor = three();
    let takeover = signed(successor.draft_takeover(id(3)));
    successor.accept_confirmed(&takeover).unwrap();
    decide(&mut successor, 3, 1, RosterChange::Remove);
    let mut other = three();
    other.expect_takeover(id(2));
    exchange(&mut other, &mut successor);
    assert_eq!(members(&other), [1, 2, 3]);
    assert!(!other.member(&id(3)).unwrap().is_admitter());

    other.expect_takeover(id(3));
    exchange(&mut other, &mut successor);
    assert_eq!(members(&other), [2, 3]);
    decide(&mut other, 2, 3, RosterChange::Demote);
    let again = signed(other.draft_takeover(id(3)));
    assert_eq!(other.accept(&again), Err(StatementError::NotAdmitter));
}

#[test]
fn a_takeover_that_is_repeated_after_a_restore_is_the_same_statement() {
    let mut later = three();
    decide(&mut later, 1, 2, RosterChange::Demote);
    assert_eq!(three().draft_takeover(id(3)), later.draft_takeover(id(3)));
}

#[test]
fn a_full_roster_still_removes_members() {
    let mut roster = three();
    let large = |roster: &Roster, count| {
        let keeps = vec![StatementId::default(); count].try_into().unwrap();
        let decision = MemberDecision::Demote { grants: DecisionIds::default(), keeps };
        let body = StatementBody::Decide { authority: roster.id(), member: id(3), decision };
        let id = signed(roster.draft_leave(id(1), NOW)).id;
        let content = roster.draft(self::id(1), NOW, body);
        Arc::new(SignedStatement { id, signature: [[0; 32]; 2], content })
    };
    for count in [MAX_DECISIONS, 0] {
        let error = (0..300).find_map(|_| roster.accept(&large(&roster, count)).err());
        assert_eq!(error, Some(StatementError::Full));
    }
    decide(&mut roster, 2, 1, RosterChange::Remove);
    assert_eq!(members(&roster), [2, 3]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Member N decides on roster N. Only the founder withdraws rights, so nothing is disputed.
    #[test]
    fn rosters_converge_and_no_removal_is_lost(
        steps in prop::collection::vec((1..4u8, 2..6u8, 0..8u8), 0..40),
    ) {
        let mut rosters = [three(), three(), three()];
        let mut removed = Vec::new();
        let sync = |rosters: &mut [Roster; 3], pair: [usize; 2]| {
            if let Ok([a, b]) = rosters.get_disjoint_mut(pair) {
                exchange(a, b);
            }
        };
        let mut next = 3;
        for (by, about, action) in steps {
            let index = usize::from(by - 1);
            let (about, change) = match action {
                0 => {
                    next += 1;
                    (next, admission(next))
                }
                1 | 2 => (about, RosterChange::Promote),
                3 => (about, RosterChange::Relabel(parsed(&format!("by={by}")))),
                4 if by == 1 => (about, RosterChange::Demote),
                5 if by == 1 => (about, RosterChange::Remove),
                _ => {
                    sync(&mut rosters, [index, usize::from(about % 3)]);
                    continue;
                }
            };
            let draft = rosters[index].draft_change(id(by), NOW, id(about), change);
            let accepted = draft.and_then(|draft| rosters[index].accept(&signed(draft)));
            if accepted.is_ok() && action == 5 {
                removed.push(about);
            }
        }
        [[1, 2], [0, 1], [0, 2]].into_iter().for_each(|pair| sync(&mut rosters, pair));
        let views = rosters.map(|roster| {
            let view = |member: &FederationMember| {
                (member.id.key[0], member.is_admitter(), member.labels.clone())
            };
            (roster.members().map(view).collect::<Vec<_>>(), roster.log().digest())
        });
        prop_assert!(views.iter().all(|view| *view == views[0]), "{:?}", views);
        prop_assert!(views[0].0.iter().all(|member| !removed.contains(&member.0)));
    }
}
