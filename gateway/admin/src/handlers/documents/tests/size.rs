//! Size limits of an apply request.

use super::*;
use crate::handlers::documents::request::parse_apply_request;
use crate::request_limits::{MAX_BODY_BYTES, MAX_BULK_BODY_BYTES};
use causeway_api::MAX_DOCUMENTS;

#[test]
fn ten_thousand_services_and_exports_fit_in_one_request() {
    let documents = |n| {
        // The longest possible name.
        let name = format!("{n:a>63}.{}", "b".repeat(63));
        [
            doc("Service", &name, json!({ "ports": ["80/http"] })),
            doc("Export", &name, json!({ "to": ["*"] })),
        ]
    };
    let documents: Vec<Value> = (0..10_000).flat_map(documents).collect();
    let body = serde_json::to_vec(&json!({ "documents": documents, "dry_run": false })).unwrap();
    assert!(body.len() <= MAX_BULK_BODY_BYTES, "{}", body.len());
    assert!(parse_apply_request(body.into()).is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_documents_that_cannot_be_valid_are_too_large() {
    let fixture = Fixture::start().await;
    let objects = json!(vec![json!({ "a": 0 }); 10_000]);
    let mut with_status = doc("Service", "a.shop", json!({}));
    with_status["status"] = json!({ "ignored": objects });
    let rule = json!({ "action": "allow", "to": vec![json!({ "ports": [1] }); 64] });
    let policies = (1..=64).rev().map(|rules| {
        doc("AccessPolicy", "a.shop", json!({ "service": "a.shop", "rules": vec![&rule; rules] }))
    });
    let is_valid = |policy: &Value| {
        causeway_documents::check_documents(std::slice::from_ref(policy)).is_empty()
    };
    let largest = policies.into_iter().find(is_valid).unwrap();
    let errors = validation_errors(&fixture, &[with_status, largest, objects]).await;
    let [(2, _, rule)] = &errors[..] else { panic!("{errors:?}") };
    assert!(rule.starts_with("too-large: the document has 20000 values"), "{rule}");
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_that_is_validated_in_parts_is_applied_as_a_whole() {
    let fixture = Fixture::start().await;
    let route = |n: usize, parent: &str| {
        let spec = json!({ "parentRefs": [{ "name": parent }], "rules": vec![json!({}); 64] });
        doc("Route", &format!("r{n}.shop"), spec)
    };
    let mut documents = vec![doc("Export", "a.shop", json!({}))];
    documents.extend((0..16).map(|n| route(n, "a.shop")));
    documents.extend((16..250).map(|n| route(n, &format!("s{n}.shop"))));
    documents.extend([doc("Service", "a.shop", json!({ "ports": [80] })), route(250, "a.shop")]);
    let errors = validation_errors(&fixture, &documents).await;
    assert!(matches!(errors[..], [(252, ..)]), "the 17th route of a service: {errors:?}");
    assert_eq!(actions(&applied(&fixture, &documents[..252]).await), [ApplyAction::Created; 252]);
    assert_eq!(listed(&fixture, "routes", ResourceQuery::default()).await.items.len(), 250);
    // The first document makes room for the last.
    let mut moved: Vec<_> = (15..250).map(|n| route(n, &format!("t{n}.shop"))).collect();
    moved.push(route(250, "a.shop"));
    applied(&fixture, &moved).await;
    fixture.stop().await;
}

/// Uses HTTP, so that the router's paths and body limits apply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn documents_may_be_larger_than_other_requests() {
    let fixture = Fixture::start().await;
    declare(&fixture, "orders.shop").await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let routes = crate::router(fixture.state.clone(), fixture.peers.clone(), "sesame".into());
    let service = routes.into_make_service_with_connect_info::<std::net::SocketAddr>();
    tokio::spawn(async move { axum::serve(listener, service).await });
    let send = async |request: &str, body: &str| {
        let (status, body) = crate::tests::send(addr, request, "Bearer sesame", body).await;
        (
            status,
            serde_json::from_str::<Value>(&body).unwrap_or_else(|error| panic!("{error}: {body}")),
        )
    };
    let mut document = doc("Export", "orders.shop", json!({}));
    document["status"] = json!({ "padding": "x".repeat(MAX_BODY_BYTES) });
    let body = json!({ "documents": [document] }).to_string();
    let (status, applied) = send("POST /v1/apply", &body).await;
    assert_eq!((status, &applied["documents"][0]["action"]), (200, &json!("created")), "{applied}");
    let (status, problem) = send("POST /v1/apply", &"x".repeat(MAX_BULK_BODY_BYTES + 1)).await;
    assert_eq!((status, &problem["reason"]), (413, &json!("too-large")), "{problem}");
    let empty = format!(r#"{{ "documents": [{}0] }}"#, "0,".repeat(MAX_DOCUMENTS));
    let (status, problem) = send("POST /v1/apply", &empty).await;
    assert_eq!((status, &problem["reason"]), (413, &json!("too-large")), "{problem}");
    let (status, problem) = send("POST /v1/apply", r#"{ "documents": [], "dryrun": true }"#).await;
    assert_eq!((status, &problem["reason"]), (400, &json!("invalid-request")), "{problem}");
    let (status, shown) = send("GET /v1/resources/exports/orders.shop", "").await;
    assert_eq!((status, &shown["spec"]), (200, &json!({ "to": ["*"] })), "{shown}");
    let (status, page) = send("GET /v1/resources/export?limit=5", "").await;
    assert_eq!((status, page["items"].as_array().map(Vec::len)), (200, Some(1)), "{page}");
    assert_eq!(send("GET /v1/resources/export?limit=0", "").await.0, 400);
    assert_eq!(send("DELETE /v1/resources/export/orders.shop", "").await.0, 200);
    fixture.stop().await;
}
