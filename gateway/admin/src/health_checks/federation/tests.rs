//! The findings of the founder `c1` about other members.

use super::*;
use causeway_api::CheckState;
use causeway_catalog::{
    Command, CommandBody, EnterFederation, InitCluster, RecordStatements, RefuseMember, Roster,
    RosterChange, StatementCause, VerifiedStatement,
};
use causeway_model::federation::{
    MemberId, MemberProfile, SignedStatement, Statement, StatementBody, StatementId,
};
use causeway_model::{
    ClusterFacts, ClusterId, ClusterLabels, Epoch, GatewayFacts, GatewayRole, Locality, NodeId,
    Revision,
};
use std::sync::Arc;

fn id(n: u8) -> MemberId {
    MemberId { key: [n; 32], incarnation: 0 }
}

fn cluster(n: u32) -> ClusterFacts {
    ClusterFacts {
        name: format!("c{n}").parse().unwrap(),
        id: ClusterId::new(n).unwrap(),
        trust_domain: format!("c{n}.mesh").parse().unwrap(),
        locality: Locality { region: "r".into(), zone: "z".into() },
    }
}

fn gateway() -> GatewayFacts {
    GatewayFacts {
        node: NodeId(1),
        role: GatewayRole::Gateway,
        locality: cluster(1).locality,
        cluster_addrs: vec!["127.0.0.1:7443".parse().unwrap()],
        link_addrs: vec!["127.0.0.1:7443".parse().unwrap()],
    }
}

fn apply(catalog: &mut Catalog, body: impl Into<CommandBody>) {
    let command = Command { at: 1, by: "ops".into(), body: body.into() };
    catalog.apply(Revision(catalog.revision().0 + 1), &command).outcome.unwrap();
}

fn signed(content: Statement) -> Arc<SignedStatement> {
    let id = causeway_wire::federation::statement_id(&content).unwrap();
    Arc::new(SignedStatement { id, signature: [[0; 32]; 2], content })
}

fn founder() -> Catalog {
    let mut catalog = Catalog::new();
    let init = InitCluster {
        facts: cluster(1),
        root_der: vec![1],
        sealed_ca: vec![2],
        chain: Vec::new(),
        cid_key: (Epoch(1), [1; 16].into()),
        probe_key: (Epoch(1), [1; 32].into()),
        gateway: gateway(),
    };
    apply(&mut catalog, init);
    let name = "fleet".parse().unwrap();
    let labels = ClusterLabels::default();
    let body = StatementBody::Found { name, cluster: cluster(1), labels };
    let federation = StatementId::default();
    let founding = signed(Statement { federation, signer: id(1), nonce: 0, at: 1, body });
    apply(&mut catalog, EnterFederation { own: id(1), founding, refused: [].into() });
    catalog
}

fn roster(catalog: &Catalog) -> &Roster {
    &catalog.federation().unwrap().roster
}

fn record(catalog: &mut Catalog, content: Statement) {
    let verified = VerifiedStatement { statement: signed(content), link_key: Some([3; 32].into()) };
    apply(catalog, RecordStatements::new(vec![verified], StatementCause::Local));
}

fn decide(catalog: &mut Catalog, member: u8, at: u64, change: RosterChange) {
    let statement = roster(catalog).draft_change(id(1), at, id(member), change).unwrap();
    record(catalog, statement);
}

fn admission(cluster: ClusterFacts) -> RosterChange {
    RosterChange::Admit { cluster, labels: ClusterLabels::default(), invite: [0; 8] }
}

fn publish_profile(catalog: &mut Catalog, member: u8) {
    let profile = MemberProfile {
        cluster: roster(catalog).member(&id(member)).unwrap().cluster.clone(),
        revision: Revision(1),
        exchange_key: [0; 32],
        roots: vec![vec![member]],
        revoked: Vec::new(),
        gateways: vec![gateway()],
        refuses: Vec::new(),
    };
    let statement = roster(catalog).draft(id(member), 1, StatementBody::Profile(profile));
    record(catalog, statement);
}

fn join(catalog: &mut Catalog, member: u8, cluster: ClusterFacts) {
    decide(catalog, member, 1, admission(cluster));
    publish_profile(catalog, member);
}

fn findings(catalog: &Catalog) -> CheckFindings {
    let mut found = CheckFindings::default();
    check(catalog, &mut found);
    found
}

#[track_caller]
fn assert_healthy(catalog: &Catalog) {
    let found = findings(catalog);
    assert!(matches!(&found.checks[..], [only] if only.state == CheckState::Ok), "{found:?}");
}

/// Checks that there is one cause, and that it is about `c3`.
#[track_caller]
fn assert_cause(catalog: &Catalog, reason: &str, detail: &str, remedy: &str) {
    let found = findings(catalog);
    assert_eq!(found.causes.len(), 1, "{found:?}");
    let cause = &found.causes[0];
    assert_eq!((cause.reason.as_str(), cause.location.name.as_str()), (reason, "c3"));
    assert!(cause.detail.contains(detail) && cause.remedy.contains(remedy), "{cause:?}");
}

#[test]
fn a_pending_member_is_reported_while_its_profile_is_overdue() {
    let mut catalog = founder();
    decide(&mut catalog, 2, unix_now(), admission(cluster(2)));
    assert_healthy(&catalog);
    decide(&mut catalog, 3, unix_now() - 2 * PROFILE_WAIT_SECS, admission(cluster(3)));
    assert_cause(&catalog, "unlinked-member", "have not arrived", "federation remove c3");
    publish_profile(&mut catalog, 3);
    assert_healthy(&catalog);
}

#[test]
fn a_conflicting_member_is_reported_until_it_is_refused() {
    let mut catalog = founder();
    join(&mut catalog, 2, cluster(2));
    join(&mut catalog, 3, ClusterFacts { trust_domain: cluster(2).trust_domain, ..cluster(3) });
    assert_cause(&catalog, "unlinked-member", "trust domain c2.mesh", "federation refuse c3");
    apply(&mut catalog, RefuseMember { cluster: cluster(3).name, refused: true });
    assert_healthy(&catalog);
}

#[test]
fn a_disputed_member_is_reported_until_it_is_removed() {
    let mut catalog = founder();
    join(&mut catalog, 2, cluster(2));
    join(&mut catalog, 3, cluster(3));
    decide(&mut catalog, 2, 1, RosterChange::Promote);
    let late = roster(&catalog).draft_change(id(2), 1, id(3), RosterChange::Remove).unwrap();
    decide(&mut catalog, 2, 1, RosterChange::Remove);
    assert_healthy(&catalog);
    record(&mut catalog, late);
    assert_cause(&catalog, "disputed-member", "c2 removed or demoted c3", "federation remove c3");
    decide(&mut catalog, 3, 1, RosterChange::Remove);
    assert_healthy(&catalog);
}
