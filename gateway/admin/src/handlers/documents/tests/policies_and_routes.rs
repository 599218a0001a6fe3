//! Access policy and route documents.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_access_policy_is_created_updated_shown_and_deleted() {
    let fixture = Fixture::start().await;
    let rules = json!([
        {
            "action": "allow", "from": [{ "namespace": "shop" }],
            "to": [{ "ports": [80, "53/udp"] }]
        }
    ]);
    let policy = |spec: Value| [doc("AccessPolicy", "callers.shop", spec)];
    let first = policy(json!({ "service": "orders.shop", "rules": rules }));
    assert_eq!(actions(&applied(&fixture, &first).await), [ApplyAction::Created]);
    assert_eq!(actions(&applied(&fixture, &first).await), [ApplyAction::Unchanged]);
    let second = policy(json!({ "service": "orders.shop", "mode": "dry-run", "rules": rules }));
    let changed = applied(&fixture, &second).await;
    let paths: Vec<&str> = changed[0].changes.iter().map(|change| change.path.as_str()).collect();
    assert_eq!((changed[0].action, paths), (ApplyAction::Configured, vec!["spec.mode"]));

    let path = |name: &str| Path(("accesspolicies".to_owned(), name.to_owned()));
    let shown =
        show(State(fixture.state.clone()), Extension(Default::default()), path("callers.shop"))
            .await
            .unwrap()
            .0;
    let expected = json!({ "service": "orders.shop", "mode": "dry-run", "rules": rules });
    assert_eq!(
        (Value::Object(shown.spec), &shown.status["serviceKnown"]),
        (expected, &json!(false))
    );

    let wrong = policy(json!({
        "service": "orders",
        "rules": [{
            "action": "allow", "from": [{ "spiffeID": "x" }], "to": [{ "methods": ["get", "PUT"] }]
        }]
    }));
    let mut paths: Vec<String> =
        validation_errors(&fixture, &wrong).await.into_iter().map(|(_, path, _)| path).collect();
    paths.sort();
    assert_eq!(
        paths,
        ["spec.rules[0].from[0].spiffeID", "spec.rules[0].to[0].methods[0]", "spec.service"]
    );

    assert!(
        remove(
            State(fixture.state.clone()),
            AuditActor::named("test"),
            Extension(AdminPrincipal::shared()),
            path("callers.shop")
        )
        .await
        .is_ok()
    );
    let gone = remove(
        State(fixture.state.clone()),
        AuditActor::named("test"),
        Extension(AdminPrincipal::shared()),
        path("callers.shop"),
    )
    .await
    .unwrap_err();
    assert_eq!((gone.status.as_u16(), gone.problem.reason.as_str()), (404, "resource-unknown"));
    assert_eq!(
        fixture.state.replica.catalog().audit().last().unwrap().command,
        "remove-access-policy"
    );
    fixture.stop().await;
}

/// From RFC 7515 appendix A.3.
const KEY: &str = concat!(
    r#"{"keys":[{"crv":"P-256","kty":"EC","#,
    r#""x":"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU","#,
    r#""y":"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}"#,
);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_with_claims_needs_a_valid_issuer() {
    let fixture = Fixture::start().await;
    let claims = json!([{ "action": "deny", "when": { "claims": { "sub": ["x"] } } }]);
    let policy = |jwt: &Value| {
        [doc(
            "AccessPolicy",
            "callers.shop",
            json!({ "service": "orders.shop", "jwt": jwt, "rules": claims }),
        )]
    };
    let issuer = |jwks: Value| json!([{ "issuer": "https://login.example", "jwks": jwks }]);
    let published = |uri: &str| json!([{ "issuer": "https://login.example", "jwksUri": uri }]);
    let rows = [
        (json!([]), "spec.rules[0].when.claims", "set spec.jwt"),
        (issuer(json!("{}")), "spec.jwt[0].jwks", "`keys`"),
        (
            issuer(json!({ "keys": [{ "kty": "oct", "k": "AAAA" }] })),
            "spec.jwt[0].jwks",
            "symmetric",
        ),
        (issuer(json!(7)), "spec.jwt[0].jwks", "JSON Web Key Set"),
        (published("http://login.example/keys"), "spec.jwt[0].jwksUri", "https://HOST/PATH"),
        (json!([{ "issuer": "https://login.example" }]), "spec.jwt[0]", "set jwksUri"),
        (
            json!([
                {
                    "issuer": "https://login.example", "jwks": KEY,
                    "jwksUri": "https://login.example/keys"
                }
            ]),
            "spec.jwt[0]",
            "not both",
        ),
    ];
    for (jwt, path, cause) in rows {
        let found = validation_errors(&fixture, &policy(&jwt)).await;
        assert!(
            found.iter().any(|(_, at, message)| at == path && message.contains(cause)),
            "{found:?}"
        );
    }
    assert_eq!(
        actions(&applied(&fixture, &policy(&issuer(json!(KEY)))).await),
        [ApplyAction::Created]
    );
    // Passing the same keys as a mapping does not count as a change.
    let mapping: Value = serde_json::from_str(KEY).unwrap();
    assert_eq!(
        actions(&applied(&fixture, &policy(&issuer(mapping))).await),
        [ApplyAction::Unchanged]
    );
    // Applying a policy does not contact the issuer.
    let uri = published("https://login.example/keys");
    assert_eq!(actions(&applied(&fixture, &policy(&uri)).await), [ApplyAction::Configured]);
    assert_eq!(actions(&applied(&fixture, &policy(&uri)).await), [ApplyAction::Unchanged]);
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_route_is_created_updated_shown_and_deleted() {
    let fixture = Fixture::start().await;
    let route = |rule: Value| {
        [doc(
            "Route",
            "canary.shop",
            json!({ "parentRefs": [{ "name": "orders.shop" }], "rules": [rule] }),
        )]
    };
    let to = |weight: u32| {
        route(json!({
            "backendRefs": [
                { "name": "orders.shop", "weight": weight }, { "name": "v2.shop", "weight": 10 }
            ]
        }))
    };
    assert_eq!(actions(&applied(&fixture, &to(90)).await), [ApplyAction::Created]);
    assert_eq!(actions(&applied(&fixture, &to(90)).await), [ApplyAction::Unchanged]);
    let changed = applied(&fixture, &to(10)).await;
    let paths: Vec<&str> = changed[0].changes.iter().map(|change| change.path.as_str()).collect();
    assert_eq!((changed[0].action, paths), (ApplyAction::Configured, vec!["spec.rules"]));

    let path = |name: &str| Path(("routes".to_owned(), name.to_owned()));
    let shown =
        show(State(fixture.state.clone()), Extension(Default::default()), path("canary.shop"))
            .await
            .unwrap()
            .0;
    assert_eq!(shown.spec["rules"][0]["backendRefs"][0]["weight"], 10);

    let rows = [
        (
            json!({ "matches": [{ "path": { "type": "RegularExpression", "value": "(" } }] }),
            "spec.rules[0].matches[0].path",
            "unclosed",
        ),
        (json!({ "hedge": {} }), "spec.rules[0].hedge.after", "this field is required"),
        (
            json!({ "circuitBreaker": { "maxPendingRequests": 5 } }),
            "spec.rules[0].circuitBreaker",
            "has no effect without maxRequests",
        ),
        (
            json!({ "rateLimit": { "requestsPerSecond": 5, "per": "clients" } }),
            "spec.rules[0].rateLimit.per",
            "did you mean \"client\"",
        ),
        (json!({ "timeout": "1s" }), "spec.rules[0].timeout", "did you mean \"timeouts\""),
    ];
    for (rule, path, cause) in rows {
        let found = validation_errors(&fixture, &route(rule)).await;
        assert!(
            found.iter().any(|(_, at, message)| at == path && message.contains(cause)),
            "{found:?}"
        );
    }
    assert!(
        remove(
            State(fixture.state.clone()),
            AuditActor::named("test"),
            Extension(AdminPrincipal::shared()),
            path("canary.shop")
        )
        .await
        .is_ok()
    );
    assert!(
        show(State(fixture.state.clone()), Extension(Default::default()), path("canary.shop"))
            .await
            .is_err()
    );
    fixture.stop().await;
}
