//! The links and invitations that follow from a federation's roster.

mod exports;

use super::fixture::*;
use super::roster::{admission, founding, id, profile, signed};
use crate::*;
use causeway_model::federation::{MemberId, Statement};

fn enter() -> EnterFederation {
    EnterFederation { own: id(1), founding: founding(), refused: [].into() }
}

fn roster(r: &Replica) -> &Roster {
    &r.catalog.last_federation().unwrap().roster
}

fn record(cause: StatementCause, statements: Vec<Statement>) -> RecordStatements {
    let verified = |content: Statement| {
        let link_key = content.profile().map(|profile| LinkKey(profile.exchange_key));
        VerifiedStatement { statement: signed(content), link_key }
    };
    RecordStatements::new(statements.into_iter().map(verified).collect(), cause)
}

fn decide(r: &mut Replica, member: MemberId, change: RosterChange) -> Vec<CatalogEvent> {
    let statement = roster(r).draft_change(id(1), NOW, member, change).unwrap();
    r.effect(record(StatementCause::Local, vec![statement])).1
}

/// Admits `member` as the cluster `cN`.
fn join(r: &Replica, cause: StatementCause, member: MemberId, n: u8) -> RecordStatements {
    let admit = roster(r).draft_change(id(1), NOW, member, admission(n)).unwrap();
    record(cause, vec![admit, roster(r).draft(member, NOW, profile(n, 5))])
}

/// The founder, with the member `c2`.
fn pair() -> Replica {
    let mut r = Replica::new();
    r.ok(enter());
    r.ok(join(&r, StatementCause::Local, id(2), 2));
    r
}

fn standing(r: &Replica, member: MemberId) -> MemberStanding {
    r.catalog.member_standing(roster(r).member(&member).unwrap())
}

fn invitation(uses: u32) -> InviteMembers {
    InviteMembers { invite: invite(1, None), terms: AdmissionTerms { uses, ..Default::default() } }
}

/// One of each refusal that concerns federations.
pub(super) fn refusals() -> Vec<CommandRefusal> {
    let mut r = pair();
    let mut all = vec![
        Replica::new().refuse(invitation(1)),
        r.refuse(enter()),
        r.refuse(RemoveLink { cluster: parsed("c2") }),
        r.apply(join(&r, StatementCause::Local, id(2), 2)).outcome.unwrap_err(),
    ];
    decide(&mut r, id(1), RosterChange::Demote);
    all.push(r.refuse(invitation(1)));
    all
}

#[test]
fn a_link_follows_its_member() {
    let mut r = pair();
    let name = parsed("c2");
    let roots =
        |r: &Replica| r.catalog.link_by_id(facts("c2", 2).id).map(|link| link.roots.concat());
    for (revision, root) in [(4, 5), (7, 7), (6, 7)] {
        let statement = roster(&r).draft(id(2), NOW, profile(2, revision));
        r.ok(record(StatementCause::Received, vec![statement]));
        assert_eq!(roots(&r), Some(vec![root]));
    }
    decide(&mut r, id(2), RosterChange::Relabel(parsed("env=prod")));
    assert_eq!(r.catalog.cluster_labels(&name), Some(&parsed("env=prod")));
    assert_eq!(r.catalog.access_revision(), r.catalog.revision());
    for refused in [true, false] {
        r.ok(RefuseMember { cluster: parsed("c2"), refused });
        assert_eq!(roots(&r).is_none(), refused);
    }
    assert_eq!(decide(&mut r, id(2), RosterChange::Remove), [CatalogEvent::LinkRemoved(name)]);
    assert_eq!((roots(&r), r.catalog.trust_revision()), (None, r.catalog.revision()));
    assert_eq!(r.catalog.audit().last().unwrap().subject, "c2 by iad");
}

#[test]
fn an_admitter_cannot_give_a_name_to_another_key() {
    let mut r = pair();
    r.ok(join(&r, StatementCause::Received, id(9), 2));
    assert!(matches!(standing(&r, id(9)), MemberStanding::Conflict(_)));
    decide(&mut r, id(2), RosterChange::Remove);
    assert_eq!((standing(&r, id(9)), r.catalog.links().len()), (MemberStanding::KeyChanged, 0));
    let again = MemberId { incarnation: 1, ..id(2) };
    r.ok(join(&r, StatementCause::Received, again, 2));
    assert_eq!(standing(&r, again), MemberStanding::Linked);
    decide(&mut r, again, RosterChange::Remove);
    r.ok(RefuseMember { cluster: parsed("c2"), refused: false });
    assert_eq!(standing(&r, id(9)), MemberStanding::Linked);
}

#[test]
fn a_pairwise_link_stays_and_has_labels_only_with_the_roots_of_the_member() {
    for root in [5, 6] {
        let mut r = pair();
        let name = parsed("c3");
        r.ok(EstablishLink { roots: vec![vec![root]], ..link(None, facts("c3", 3)) });
        let before = r.catalog.link(&name).unwrap().clone();
        r.ok(join(&r, StatementCause::Received, id(3), 3));
        assert_eq!(r.catalog.cluster_labels(&name).is_some(), root == 5);
        r.ok(record(StatementCause::Local, vec![roster(&r).draft_leave(id(1), NOW)]));
        let links =
            r.catalog.links().map(|link| LinkRecord { changed: before.changed, ..link.clone() });
        assert_eq!(links.collect::<Vec<_>>(), [before]);
    }
}

#[test]
fn an_invitation_ends_with_its_uses_or_the_removal_of_a_user() {
    for (uses, reason) in [(1, "invite-used"), (5, "invite-revoked")] {
        let mut r = pair();
        let cause = StatementCause::Invite(invite_id(1));
        r.ok(invitation(uses));
        assert_eq!(r.refuse(link(Some(1), facts("c3", 3))).reason().as_str(), "invite-unknown");
        let taken = r.apply(join(&r, cause, id(3), 2)).outcome.unwrap_err();
        assert_eq!(taken.reason().as_str(), "membership-conflict");
        r.ok(join(&r, cause, id(3), 3));
        decide(&mut r, id(3), RosterChange::Remove);
        assert_eq!(
            r.apply(join(&r, cause, id(4), 4)).outcome.unwrap_err().reason().as_str(),
            reason
        );
    }
}

#[test]
fn a_member_cannot_undo_a_decision_by_using_its_invitation_again() {
    for (change, may_return) in [
        (RosterChange::Promote, true),
        (RosterChange::Demote, false),
        (RosterChange::Relabel(parsed("quarantine=yes")), false),
    ] {
        let mut r = pair();
        let cause = StatementCause::Invite(invite_id(1));
        r.ok(invitation(5));
        r.ok(join(&r, cause, id(3), 3));
        decide(&mut r, id(3), change);
        r.ok(record(StatementCause::Received, vec![roster(&r).draft_leave(id(3), NOW)]));
        let again = MemberId { incarnation: 1, ..id(3) };
        assert_eq!(r.apply(join(&r, cause, again, 3)).outcome.is_ok(), may_return);
        r.ok(join(&r, cause, id(4), 4));
    }
}

#[test]
fn the_second_of_two_concurrent_label_edits_is_refused() {
    let mut r = pair();
    let change = RosterChange::Relabel(parsed("env=test,team=search"));
    let second = roster(&r).draft_change(id(1), NOW, id(2), change).unwrap();
    decide(&mut r, id(2), RosterChange::Relabel(parsed("env=test,quarantine=yes")));
    let outcome = r.apply(record(StatementCause::Local, vec![second])).outcome;
    assert_eq!(outcome.unwrap_err().reason().as_str(), "membership-conflict");
}

#[test]
fn a_conflict_ends_when_a_pairwise_link_gets_the_roots_of_the_member() {
    let mut r = pair();
    r.ok(EstablishLink { roots: vec![vec![4], vec![5]], ..link(None, facts("c3", 3)) });
    r.ok(join(&r, StatementCause::Received, id(3), 3));
    assert!(matches!(standing(&r, id(3)), MemberStanding::Conflict(_)));
    r.ok(UpdateLinkPeer {
        cluster: parsed("c3"),
        gateways: vec![gateway(1)],
        roots: vec![vec![5]],
        peer_revision: causeway_model::Revision(9),
        revoked: Vec::new(),
        paused: false,
    });
    assert_eq!(standing(&r, id(3)), MemberStanding::Pairwise);
}
