//! Listing, showing and deleting resources.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listed_documents_apply_as_unchanged() {
    let fixture = Fixture::start().await;
    declare(&fixture, "orders.shop:80/http").await;
    declare(&fixture, "plain.shop").await;
    link(&fixture, "phx").await;
    let documents = [
        doc("Export", "orders.shop", json!({ "to": ["lhr"] })),
        doc("Export", "plain.shop", json!({})),
        doc("Link", "phx", json!({ "mergeNamespaces": [], "stale": { "ejectAfter": "90s" } })),
    ];
    applied(&fixture, &documents).await;
    let mut shown = Vec::new();
    for kind in kinds() {
        let page = listed(&fixture, &kind.plural, ResourceQuery::default()).await;
        shown
            .extend(page.items.into_iter().map(|document| serde_json::to_value(document).unwrap()));
    }
    assert_eq!(shown.len(), 5, "{shown:#?}");
    assert_eq!(actions(&applied(&fixture, &shown).await), [ApplyAction::Unchanged; 5]);
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resources_are_paged_and_deleted() {
    let fixture = Fixture::start().await;
    for service in ["a.shop", "b.shop", "c.shop"] {
        declare(&fixture, service).await;
        applied(&fixture, &[doc("Export", service, json!({}))]).await;
    }
    for kind in ["Export", "services"] {
        let mut names = Vec::new();
        let mut after = None;
        loop {
            let query = ResourceQuery { limit: Some(2), after: after.take() };
            let page = listed(&fixture, kind, query).await;
            names.extend(page.items.into_iter().map(|document| document.metadata.name));
            match page.next {
                Some(next) => after = Some(next),
                None => break,
            }
        }
        assert_eq!(names, ["a.shop", "b.shop", "c.shop"], "{kind}");
    }
    let delete = async |kind: &str, name: &str| {
        let path = Path((kind.to_owned(), name.to_owned()));
        let response = remove(
            State(fixture.state.clone()),
            AuditActor::named("test"),
            Extension(AdminPrincipal::shared()),
            path,
        )
        .await;
        response
            .map(drop)
            .map_err(|error| (error.status.as_u16(), error.problem.reason.to_string()))
    };
    assert_eq!(delete("Service", "a.shop").await, Err((409, "service-exported".into())));
    assert_eq!(delete("Export", "a.shop").await, Ok(()));
    assert_eq!(delete("Export", "a.shop").await, Err((404, "resource-unknown".into())));
    assert_eq!(delete("Service", "a.shop").await, Ok(()));
    assert_eq!(delete("Link", "phx").await, Err((404, "resource-unknown".into())));
    assert_eq!(delete("Lnik", "phx").await, Err((404, "kind-unknown".into())));
    assert_eq!(delete("Link", "PHX").await, Err((400, "invalid-request".into())));
    fixture.stop().await;
}
