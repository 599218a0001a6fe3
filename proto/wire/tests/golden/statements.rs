//! One federation statement of each kind. The store's tests include this file too.

use crate::values::{facts, parsed};
use causeway_model::federation::*;
use causeway_model::{GatewayFacts, Revision, Revocation, RevokedSubject};
use causeway_wire::federation::statement_id;
use std::sync::Arc;

/// `iad` creates a federation and admits `phx`, which the last two statements take out again.
pub(crate) fn statements(gateways: Vec<GatewayFacts>) -> Vec<Arc<SignedStatement>> {
    let [iad, phx] = [1, 2].map(|n| MemberId { key: [n; 32], incarnation: 300 });
    let sign = |federation, signer, body| {
        let content = Statement { federation, signer, nonce: 7, at: 1_800_000_000, body };
        let id = statement_id(&content).unwrap();
        Arc::new(SignedStatement { id, signature: [[3; 32], [4; 32]], content })
    };
    let name = parsed("fleet");
    let labels = parsed("env=prod");
    let found = StatementBody::Found { name, cluster: facts("iad", 1), labels };
    let founding = sign(StatementId::default(), iad, found);
    let id = founding.id;
    let decide =
        |decision| sign(id, iad, StatementBody::Decide { authority: id, member: phx, decision });
    let ids = |n| DecisionIds::try_from(vec![StatementId([n; 32])]).unwrap();
    let cluster = facts("phx", 2);
    let profile = MemberProfile {
        cluster: cluster.clone(),
        revision: Revision(9),
        exchange_key: [5; 32],
        roots: vec![vec![6; 4]],
        revoked: vec![Revocation { subject: RevokedSubject::Key([7; 32]), issued_before: 8 }],
        gateways,
        refuses: vec![facts("lhr", 3).id],
    };
    vec![
        founding,
        decide(MemberDecision::Admit { cluster, labels: parsed(""), invite: [8; 8] }),
        sign(id, phx, StatementBody::Profile(profile)),
        decide(MemberDecision::Relabel { version: 1, labels: parsed("env=test") }),
        decide(MemberDecision::Promote),
        decide(MemberDecision::Demote { grants: ids(9), keeps: ids(10) }),
        decide(MemberDecision::Remove { keeps: ids(11) }),
        sign(id, phx, StatementBody::Leave { keeps: ids(12) }),
    ]
}
