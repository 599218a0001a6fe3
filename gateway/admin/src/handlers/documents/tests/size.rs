//! Size limits of an apply request.

use super::*;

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
    assert!(parse_apply_request(Ok(body.into())).is_ok());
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
    document["status"] = json!({ "padding": "x".repeat(crate::MAX_BODY_BYTES) });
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
