//! Refusals and concurrent changes while plans are executed.

use super::*;
use crate::handlers::documents::request::parse_apply_request;
use causeway_documents::{DocumentPlan, PlanContext};
use std::sync::Arc;

/// Plans `documents` against the current catalog.
fn planned(fixture: &Fixture, documents: &[Value]) -> Vec<DocumentPlan> {
    let body = json!({ "documents": documents }).to_string();
    let batch = parse_apply_request(body.into()).unwrap().batch;
    let context = PlanContext {
        catalog: fixture.state.replica.catalog(),
        own: fixture.state.replica.node.cluster().name.clone(),
        now: causeway_runtime::clock::unix_now(),
        by: "test".into(),
        batch: batch.keys.clone(),
        is_cancelled: Arc::default(),
    };
    batch.plan(&context).unwrap_or_else(|found| panic!("{:?}", found.errors))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_reports_which_documents_were_applied() {
    let fixture = Fixture::start().await;
    declare(&fixture, "orders.shop").await;
    let token = link_token("phx", None, causeway_runtime::clock::unix_now() + 600);
    let documents = [
        doc("Link", "phx", json!({ SECRET: token })),
        doc("Link", "lhr", json!({ SECRET: link_token("lhr", None, u64::MAX) })),
        doc("Export", "orders.shop", json!({})),
    ];
    // No gateway responds at the token's address.
    let (status, problem) = post(&fixture, &documents, false).await.unwrap_err();
    assert_eq!((status, problem.reason.as_str()), (502, "link-unreachable"), "{problem:?}");
    let states: Vec<ApplyProgress> =
        problem.documents.iter().map(|document| document.state).collect();
    assert_eq!(states, [ApplyProgress::Failed, ApplyProgress::NotTried, ApplyProgress::Done]);
    assert!(problem.message.contains("1 of 3"), "{}", problem.message);
    assert!(fixture.state.replica.catalog().export_of(&"orders.shop".parse().unwrap()).is_some());
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_changes_are_not_overwritten() {
    let fixture = Fixture::start().await;
    declare(&fixture, "orders.shop").await;
    declare(&fixture, "plain.shop").await;
    link(&fixture, "phx").await;
    let paused = doc("Link", "phx", json!({ "paused": true }));
    let fenced = doc("Link", "phx", json!({ "stale": "fence" }));
    for (mine, theirs, resource) in [
        (&paused, &fenced, "link phx"),
        (
            &doc("Export", "orders.shop", json!({ "to": ["phx"] })),
            &doc("Export", "orders.shop", json!({ "to": ["lhr"] })),
            "export orders.shop",
        ),
        (
            &doc("Export", "orders.shop", json!({ "to": ["phx", "fra"] })),
            &doc("Export", "orders.shop", json!({ "to": ["gru"] })),
            "export orders.shop",
        ),
        (
            &doc("Service", "plain.shop", json!({ "ports": ["80"] })),
            &doc("Service", "plain.shop", json!({ "ports": ["80"] })),
            "service plain.shop",
        ),
    ] {
        let mine = planned(&fixture, std::slice::from_ref(mine));
        applied(&fixture, std::slice::from_ref(theirs)).await;
        let before = fixture.state.replica.catalog();
        let refused =
            execute::execute(&fixture.state, &AuditActor::named("test"), mine).await.err().unwrap();
        let status = refused.error.status.as_u16();
        let problem = refused.error.problem;
        assert_eq!((status, problem.reason.as_str()), (409, "resource-changed"), "{problem:?}");
        for part in [resource, "was changed concurrently", "run this again", "0 of 1"] {
            assert!(problem.message.contains(part), "{part}: {}", problem.message);
        }
        let now = fixture.state.replica.catalog();
        assert_eq!(before.links().collect::<Vec<_>>(), now.links().collect::<Vec<_>>());
        assert_eq!(before.exports().collect::<Vec<_>>(), now.exports().collect::<Vec<_>>());
    }
    // A second attempt plans against the new state and succeeds.
    let done = applied(&fixture, &[paused]).await;
    assert_eq!(done[0].changes.len(), 2, "{done:?}");
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partly_applied_document_lists_its_applied_fields() {
    let fixture = Fixture::start().await;
    link(&fixture, "phx").await;
    let document = doc("Link", "phx", json!({ "paused": true, "stale": "fence" }));
    let mut plans = planned(&fixture, std::slice::from_ref(&document));
    assert_eq!(plans[0].steps.len(), 2);
    // Simulates a concurrent change between the two steps.
    let StepAction::Change(second) = &mut plans[0].steps[1].action else { panic!("no change") };
    second.was = causeway_catalog::Precondition::Link(None);
    let refused =
        execute::execute(&fixture.state, &AuditActor::named("test"), plans).await.err().unwrap();
    let problem = refused.error.problem;
    assert_eq!(
        (refused.states[0], &refused.done[..]),
        (ApplyProgress::Failed, &["spec.stale".to_owned()][..])
    );
    for part in ["Link phx: ", "already applied from it: spec.stale", "0 of 1"] {
        assert!(problem.message.contains(part), "{part}: {}", problem.message);
    }
    let phx = "phx".parse().unwrap();
    let catalog = fixture.state.replica.catalog();
    assert_eq!(
        (catalog.link(&phx).unwrap().stale, catalog.link(&phx).unwrap().paused),
        (StalePolicy::Fence, false)
    );
    assert_eq!(actions(&applied(&fixture, &[document]).await), [ApplyAction::Configured]);
    assert!(fixture.state.replica.catalog().link(&phx).unwrap().paused);
    fixture.stop().await;
}
