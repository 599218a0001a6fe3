//! Applying valid documents.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applying_twice_writes_nothing() {
    let fixture = Fixture::start().await;
    declare(&fixture, "orders.shop").await;
    link(&fixture, "phx").await;
    // The link is listed first but applied last.
    let documents = [
        doc(
            "Link",
            "phx",
            json!({
                "mergeNamespaces": ["shop"], "stale": { "ejectAfter": "30s" }, "paused": true
            }),
        ),
        doc("Export", "orders.shop", json!({ "to": ["phx", "lhr"] })),
        doc("Service", "orders.shop", json!({ "ports": ["80", "443/http"] })),
    ];
    let first = applied(&fixture, &documents).await;
    assert_eq!(
        actions(&first),
        [ApplyAction::Configured, ApplyAction::Created, ApplyAction::Configured]
    );
    assert!(
        first
            .iter()
            .all(|document| document.state == ApplyProgress::Done && document.before.is_none())
    );
    let paths: Vec<&str> = first[0].changes.iter().map(|change| change.path.as_str()).collect();
    assert_eq!(paths, ["spec.mergeNamespaces", "spec.paused", "spec.stale"]);
    assert_eq!(
        (&first[1].changes[0].from, &first[1].changes[0].to),
        (&Value::Null, &json!(["lhr", "phx"]))
    );

    let catalog = fixture.state.replica.catalog();
    let phx = catalog.link(&"phx".parse().unwrap()).unwrap();
    assert_eq!((phx.paused, phx.stale), (true, StalePolicy::EjectAfter { seconds: 30 }));
    assert!(matches!(&phx.merge_namespaces, MergeRule::Only(namespaces) if namespaces.len() == 1));
    let service = catalog.service(&"orders.shop".parse().unwrap()).unwrap();
    assert_eq!(service.ports.to_string(), "80/tcp,443/http");

    let audited = catalog.audit().len();
    let second = applied(&fixture, &documents).await;
    assert_eq!(actions(&second), [ApplyAction::Unchanged; 3]);
    assert!(
        second
            .iter()
            .all(|document| document.changes.is_empty() && document.state == ApplyProgress::Done)
    );
    assert_eq!(
        (fixture.state.replica.catalog().revision(), fixture.state.replica.catalog().audit().len()),
        (catalog.revision(), audited)
    );
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn documents_configure_a_new_cluster_in_any_order() {
    let service = doc("Service", "orders.shop", json!({ "ports": ["80/http"] }));
    let export = doc("Export", "orders.shop", json!({}));
    let policy = doc("AccessPolicy", "callers.shop", json!({ "service": "orders.shop" }));
    let route = doc(
        "Route",
        "canary.shop",
        json!({ "parentRefs": [{ "name": "orders.shop" }], "rules": [{}] }),
    );
    let orders: [&[&[&Value]]; 3] = [
        &[&[&service], &[&policy], &[&route], &[&export]],
        &[&[&export], &[&route], &[&policy], &[&service]],
        &[&[&route, &export, &policy, &service]],
    ];
    for order in orders {
        let fixture = Fixture::start().await;
        for documents in order {
            let documents: Vec<Value> = documents.iter().copied().cloned().collect();
            applied(&fixture, &documents).await;
        }
        let documents = [&service, &export, &policy, &route].map(Value::clone);
        let again = applied(&fixture, &documents).await;
        assert_eq!(actions(&again), [ApplyAction::Unchanged; 4]);
        assert!(again.iter().all(|document| document.warnings.is_empty()), "{again:?}");
        // A token with the same ports is accepted.
        declare(&fixture, "orders.shop:80/http").await;
        fixture.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ports_of_a_service_change() {
    let fixture = Fixture::start().await;
    declare(&fixture, "orders.shop:80").await;
    for ports in [json!(["80/tcp", "9090/grpc"]), json!(["80/http"]), json!(["81/tcp"])] {
        let done =
            applied(&fixture, &[doc("Service", "orders.shop", json!({ "ports": ports }))]).await;
        assert_eq!((done[0].action, &done[0].changes[0].to), (ApplyAction::Configured, &ports));
    }
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn omitted_fields_take_their_defaults() {
    let fixture = Fixture::start().await;
    declare(&fixture, "orders.shop:80").await;
    link(&fixture, "phx").await;
    applied(&fixture, &[doc("Link", "phx", json!({ "paused": true, "stale": "fence" }))]).await;
    applied(
        &fixture,
        &[json!({ "apiVersion": "causeway/v1", "kind": "Link", "metadata": { "name": "phx" } })],
    )
    .await;
    let catalog = fixture.state.replica.catalog();
    let phx = catalog.link(&"phx".parse().unwrap()).unwrap();
    assert_eq!((phx.paused, phx.transit, phx.stale), (false, false, StalePolicy::ServeLast));
    let unchanged =
        applied(&fixture, &[doc("Service", "orders.shop", json!({ "ports": ["80/tcp"] }))]).await;
    assert_eq!(actions(&unchanged), [ApplyAction::Unchanged]);
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applying_an_export_replaces_its_target_clusters() {
    let fixture = Fixture::start().await;
    declare(&fixture, "orders.shop").await;
    let name = "orders.shop".parse().unwrap();
    let mut handle = None;
    for to in [
        json!(["a", "b"]),
        json!(["b", "c"]),
        json!(["d"]),
        json!(["*"]),
        json!(["a"]),
        json!(["a", "b", "c"]),
    ] {
        let done = applied(&fixture, &[doc("Export", "orders.shop", json!({ "to": to }))]).await;
        assert_eq!(
            done[0].action,
            if handle.is_none() { ApplyAction::Created } else { ApplyAction::Configured }
        );
        let catalog = fixture.state.replica.catalog();
        let export = catalog.export_of(&name).unwrap();
        assert_eq!(json!(target_clusters(&export.to)), to);
        assert_eq!(
            *handle.get_or_insert(export.handle),
            export.handle,
            "peers lose the service for a moment"
        );
    }
    applied(&fixture, &[doc("Export", "orders.shop", json!({}))]).await;
    assert_eq!(fixture.state.replica.catalog().export_of(&name).unwrap().to, ExportTo::All);
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_reports_changes_without_applying_them() {
    let fixture = Fixture::start().await;
    declare(&fixture, "orders.shop").await;
    let before = fixture.state.replica.catalog().revision();
    let documents = [doc("Export", "orders.shop", json!({ "to": ["phx"] }))];
    let planned = post(&fixture, &documents, true).await.unwrap().documents;
    assert_eq!(
        (planned[0].action, planned[0].state),
        (ApplyAction::Created, ApplyProgress::Planned)
    );
    assert_eq!((&planned[0].before, &planned[0].after), (&None, &Some(json!({ "to": ["phx"] }))));
    assert_eq!(fixture.state.replica.catalog().revision(), before);
    fixture.stop().await;
}
