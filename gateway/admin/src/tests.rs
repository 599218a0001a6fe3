//! Tests authorization and JSON error responses with stub handlers.

mod end_to_end;

use crate::authorize::{AdminPrincipal, bearer_token, credentials_match};
use crate::extract::{AuditActor, JsonBody, PathParam, QueryParams};
use crate::request_limits::MAX_BODY_BYTES;
use crate::*;
use axum::Json;
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, HeaderValue};
use axum::routing::{get, post};
use causeway_api::{ApiProblem, CreateTokenRequest, ServiceQuery};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const SOON: Duration = Duration::from_secs(20);
const KEY: &str = "sesame";

async fn start() -> SocketAddr {
    let routes = Router::new()
        .route(
            "/v1/tokens",
            post(async |JsonBody(token): JsonBody<CreateTokenRequest>| Json(token.role)),
        )
        .route(
            "/v1/services",
            get(async |QueryParams(query): QueryParams<ServiceQuery>| Json(query.limit)),
        )
        .route(
            "/v1/links/{cluster}",
            get(async |PathParam(cluster): PathParam, by: AuditActor| Json((cluster, by.name))),
        );
    serve(routes).await
}

async fn serve(routes: Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let identify: AdminAuthenticator =
        Arc::new(|shown: &str| credentials_match(shown, KEY).then(AdminPrincipal::shared));
    let service =
        with_common_layers(routes, identify).into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(async move { axum::serve(listener, service).await });
    addr
}

/// A status and a body.
pub(crate) type TestResponse = (u16, String);

/// Sends one request and returns the response.
pub(crate) async fn send(
    addr: SocketAddr,
    request: &str,
    authorization: &str,
    body: &str,
) -> TestResponse {
    let mut stream = TcpStream::connect(addr).await.unwrap();
    let head = format!(
        "{request} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nContent-Length: {}\r\n",
        body.len()
    );
    let authorization = if authorization.is_empty() {
        String::new()
    } else {
        format!("Authorization: {authorization}\r\n")
    };
    // The write may fail, because a server that rejects the request early does not read the rest.
    let _ = stream.write_all(format!("{head}{authorization}\r\n{body}").as_bytes()).await;
    let mut response = Vec::new();
    let _ = timeout(SOON, stream.read_to_end(&mut response)).await.unwrap();
    let response = String::from_utf8(response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), body.to_owned())
}

async fn problem(addr: SocketAddr, request: &str, body: &str) -> (u16, ApiProblem) {
    let (status, body) = send(addr, request, "Bearer sesame", body).await;
    (status, serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {body}")))
}

#[tokio::test]
async fn requests_without_a_valid_credential_get_401() {
    let addr = start().await;
    for authorization in
        ["", "Bearer", "Bearer ", "Bearer sesam", "Bearer sesame2", "Basic sesame", "sesame"]
    {
        for path in ["/v1/services", "/nowhere"] {
            let (status, body) = send(addr, &format!("GET {path}"), authorization, "").await;
            let problem: ApiProblem = serde_json::from_str(&body).unwrap();
            assert_eq!(
                (status, problem.reason.as_str()),
                (401, "unauthorized"),
                "{authorization:?}"
            );
            assert!(problem.message.contains("--context"), "{}", problem.message);
        }
    }
    assert_eq!(
        send(addr, "GET /v1/services?limit=5", "bearer sesame", "").await,
        (200, "5".to_owned())
    );
}

#[test]
fn empty_and_repeated_credentials_are_rejected() {
    let header = |values: &[&'static str]| {
        let pair = |value: &&'static str| (AUTHORIZATION, HeaderValue::from_static(value));
        values.iter().map(pair).collect::<HeaderMap>()
    };
    assert!(!credentials_match("", ""));
    assert_eq!(bearer_token(&header(&["Bearer sesame"])), Some(KEY));
    assert_eq!(bearer_token(&header(&["Bearer sesame", "Bearer sesame"])), None);
}

#[tokio::test]
async fn unknown_paths_and_methods_get_json_errors() {
    let addr = start().await;
    let (status, error) = problem(addr, "GET /v2/services", "").await;
    assert_eq!((status, error.reason.as_str()), (404, "no-such-path"));
    assert!(error.message.contains("GET /v2/services"), "{}", error.message);
    let (status, error) = problem(addr, "PUT /v1/services", "").await;
    assert_eq!((status, error.reason.as_str()), (405, "method-not-allowed"));
}

#[tokio::test]
async fn a_malformed_request_names_the_field() {
    let addr = start().await;
    for (request, body, field) in [
        ("POST /v1/tokens", r#"{"role":"workload","uses":"many"}"#, "uses"),
        ("POST /v1/tokens", r#"{"role":"workload","colour":1}"#, "colour"),
        ("POST /v1/tokens", r#"{}"#, "role"),
        ("POST /v1/tokens", r#"{"role""#, "body"),
        ("POST /v1/tokens", "", "body"),
        ("GET /v1/services?limit=many", "", "limit"),
        ("GET /v1/services?colour=red", "", "colour"),
        ("GET /v1/links/%ff", "", "path"),
    ] {
        let (status, error) = problem(addr, request, body).await;
        assert_eq!((status, error.reason.as_str()), (400, "invalid-request"), "{request} {body}");
        assert!(error.message.contains(field), "{request} {body}: {}", error.message);
    }
}

#[tokio::test]
async fn a_large_body_is_refused() {
    let addr = start().await;
    let (status, error) = problem(addr, "POST /v1/tokens", &"x".repeat(MAX_BODY_BYTES + 1)).await;
    assert_eq!((status, error.reason.as_str()), (413, "too-large"));
}

#[tokio::test]
async fn the_audit_actor_includes_the_client_address() {
    let addr = start().await;
    let (status, body) = send(addr, "GET /v1/links/phx", "Bearer sesame", "").await;
    assert_eq!((status, body.as_str()), (200, r#"["phx","gateways at 127.0.0.1"]"#));
}

#[tokio::test]
async fn requests_that_wait_for_a_slow_reader_hold_no_response() {
    /// Far more than a socket buffers.
    const LENGTH: usize = 32 << 20;
    struct CountedBody(Arc<Vec<u8>>);
    impl AsRef<[u8]> for CountedBody {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    let content = Arc::new(vec![b'x'; LENGTH]);
    let (built, mut alive) = tokio::sync::mpsc::channel(16);
    let shared = Arc::downgrade(&content);
    let respond = move || {
        built.try_send(shared.strong_count() - 1).unwrap();
        std::future::ready(bytes::Bytes::from_owner(CountedBody(shared.upgrade().unwrap())))
    };
    let addr = serve(Router::new().route("/v1/large", get(respond))).await;
    let mut stalled = TcpStream::connect(addr).await.unwrap();
    let request = b"GET /v1/large HTTP/1.1\r\nHost: test\r\nAuthorization: Bearer sesame\r\n\r\n";
    stalled.write_all(request).await.unwrap();
    assert_eq!(alive.recv().await, Some(0));
    let waiting = [(); 3].map(|()| tokio::spawn(send(addr, "GET /v1/large", "Bearer sesame", "")));
    for _ in &waiting {
        assert_eq!(alive.recv().await, Some(1));
    }
    drop(stalled);
    for request in waiting {
        let (status, body) = request.await.unwrap();
        assert_eq!((status, body.len()), (200, LENGTH));
    }
}
