//! The commands of a federation, and a catalog that results from them.

use crate::values::{gateway, parsed};
use causeway_catalog::*;
use causeway_model::{GatewayRole, Revision};

pub(crate) fn commands() -> Vec<(&'static str, Command)> {
    let all = crate::statements::statements(vec![gateway(1, GatewayRole::Gateway)]);
    let own = all[0].content.signer;
    let founding = all[0].clone();
    let statements = all[1..6].iter().map(|statement| VerifiedStatement {
        statement: statement.clone(),
        link_key: statement.content.profile().map(|_| LinkKey([1; 32])),
    });
    let id = InviteId([8; 8]);
    let verifier = [2; 32].into();
    let invite = CreateInvite { id, verifier, for_cluster: None, expires_at: 1_700_000_900 };
    let labels = parsed("env=test");
    let own_labels = ["site".to_owned()].into();
    let terms = AdmissionTerms { uses: 3, admitter: true, labels, own_labels };
    let statements = statements.collect();
    let cause = StatementCause::Invite(id);
    let refused = [parsed("fra")].into();
    let named = [
        ("enter-federation", EnterFederation { own, founding, refused }.into()),
        ("invite-members", InviteMembers { invite, terms }.into()),
        ("record-statements", RecordStatements::new(statements, cause).into()),
        ("refuse-member", RefuseMember { cluster: parsed("lhr"), refused: true }.into()),
        ("set-federation-merge", SetFederationMerge { merge_namespaces: MergeRule::All }.into()),
    ];
    named.map(|(name, body)| (name, Command { at: 1_700_000_000, by: "ops".into(), body })).into()
}

pub(crate) fn catalog() -> Catalog {
    let mut catalog = Catalog::new();
    let all = crate::commands::all().into_iter().take(1).chain(commands());
    for (revision, (_, command)) in (1..).zip(all) {
        catalog.apply(Revision(revision), &command).outcome.unwrap();
    }
    assert_eq!(catalog.links().len(), 1);
    catalog
}
