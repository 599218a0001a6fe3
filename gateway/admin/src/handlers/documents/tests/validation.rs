//! Errors and warnings for invalid documents and unknown names.

use super::*;
use causeway_api::CheckState;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apply_and_check_warn_about_unknown_names() {
    let fixture = Fixture::start().await;
    declare(&fixture, "orders.shop:80").await;
    let policy = |service: &str| doc("AccessPolicy", "callers.shop", json!({ "service": service }));
    for action in [ApplyAction::Created, ApplyAction::Unchanged] {
        let done = applied(&fixture, &[policy("orders.shpo")]).await;
        assert_eq!((done[0].action, done[0].warnings.len()), (action, 1));
        let warning = &done[0].warnings[0];
        assert_eq!(
            (warning.path.as_str(), warning.closest.as_deref()),
            ("spec.service", Some("orders.shop"))
        );
        assert!(warning.message.ends_with("the policy protects nothing"), "{}", warning.message);
    }
    let names = async || {
        let checks = crate::health_checks::check_all(&fixture.state).await;
        checks.into_iter().find(|check| check.name == "names").unwrap()
    };
    let check = names().await;
    assert_eq!(check.state, CheckState::Warning);
    assert_eq!(check.seen, "1 possibly wrong: accesspolicy callers.shop, spec.service");
    // Names defined in the same request count as existing.
    let mirrored = json!({
        "parentRefs": [{ "name": "orders.shop" }],
        "rules": [{ "backendRefs": [{ "name": "orders.shop" }] }]
    });
    let done =
        applied(&fixture, &[policy("orders.shop"), doc("Route", "canary.shop", mirrored)]).await;
    assert!(done.iter().all(|document| document.warnings.is_empty()), "{done:?}");
    assert_eq!(names().await.state, CheckState::Ok);
    // The revocation of a removed gateway causes no warning.
    let domain = &fixture.state.replica.node.cluster().trust_domain;
    let gone = causeway_model::SpiffeId::gateway(domain, causeway_model::NodeId(9));
    let subjects = [causeway_model::RevokedSubject::Identity(gone)].into();
    let revoke = causeway_catalog::Revoke { subjects, ends_at: u64::MAX };
    let made = fixture.state.replica.propose("test", revoke).await.unwrap();
    fixture
        .state
        .replica
        .registry
        .wait_applied(made.revision, std::time::Duration::from_secs(5))
        .await
        .unwrap();
    assert_eq!(names().await.state, CheckState::Ok);
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_errors_are_reported_and_nothing_is_changed() {
    let fixture = Fixture::start().await;
    declare(&fixture, "orders.shop:80").await;
    link(&fixture, "phx").await;
    let documents = [
        doc("Export", "orders.shop", json!({ "to": ["phx", "PHX", "ok", "no_"], "too": 1 })),
        doc("Exprot", "orders.shop", json!({})),
        doc(
            "Link",
            "Phx",
            json!({ "stale": "serve-lst", "paused": "yes", "mergeNamespaces": ["Shop"] }),
        ),
        doc("Service", "orders.shop", json!({ "ports": [] })),
        doc("Service", "nobody.shop", json!({ "ports": ["80/htp"] })),
        doc("Export", "nobody.shop", json!({ "to": [] })),
        doc("Export", "orders.shop", json!({ "to": ["iad"] })),
        doc("Export", "orders.shop", json!({ "to": ["phx"] })),
        json!({ "kind": "Link", "metadata": {} }),
        json!("text"),
        doc("Service", "maps.shop", json!({ "ports": [{ "port": 80 }] })),
        // Valid, but not applied either.
        doc("Link", "phx", json!({ "paused": true })),
    ];
    let found = validation_errors(&fixture, &documents).await;
    let expected = [
        (0, "spec.to[1]", "cluster name"),
        (0, "spec.to[3]", "cluster name"),
        (0, "spec.too", "did you mean \"to\"?"),
        (1, "kind", "did you mean \"Export\"?"),
        (2, "metadata.name", "cluster name"),
        (2, "spec.stale", "did you mean \"serve-last\"?"),
        (2, "spec.paused", "boolean"),
        (2, "spec.mergeNamespaces[0]", "DNS label"),
        (4, "spec.ports[0]", "protocol"),
        (5, "spec.to", "the list is empty"),
        (6, "spec.to", "export-to-self"),
        (7, "metadata.name", "duplicate"),
        (8, "apiVersion", "causeway/v1"),
        (8, "metadata.name", "missing-field"),
        (9, "", "mapping"),
        (10, "spec.ports[0]", "for example 80, 80/http"),
    ];
    for (document, path, part) in expected {
        let hit = found.iter().find(|(at, where_, _)| (*at, where_.as_str()) == (document, path));
        assert!(
            hit.is_some_and(|(_, _, rule)| rule.contains(part)),
            "{document} {path} {part}: {found:#?}"
        );
    }
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    assert!(!fixture.state.replica.catalog().link(&"phx".parse().unwrap()).unwrap().paused);
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apply_and_check_know_a_backend_without_a_sidecar() {
    let fixture = Fixture::start().await;
    let ingress = "public.shop".parse().unwrap();
    let entries = [("backend bare.shop:80".into(), Some("{}".into()))].into();
    fixture.state.platform.ingresses().get_or_insert_default().apply(ingress, Some(entries));
    declare(&fixture, "auth.shop:80").await;
    let keys = "https://127.0.0.1:1/keys";
    let server = json!({ "protocol": "HTTP", "backendRef": { "name": "auth.shop", "port": 80 } });
    let spec = json!({
        "service": "bare.shop",
        "jwt": [{ "issuer": "https://login.test", "audiences": ["shop"], "jwksUri": keys }],
        "externalAuth": { "server": server },
        "rules": [{ "action": "allow" }],
    });
    let done = applied(&fixture, &[doc("AccessPolicy", "login.shop", spec)]).await;
    assert!(done[0].warnings.iter().all(|warning| warning.path != "spec.service"), "{done:?}");
    let checks = crate::health_checks::check_all(&fixture.state).await;
    let check = checks.iter().find(|check| check.name.ends_with("replaced tokens")).unwrap();
    assert_eq!(check.seen, "would affect bare.shop");
}
