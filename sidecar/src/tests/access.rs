//! Access policies: evaluated for each request, and again when they change.

use super::mesh::{Pair, SOON, ask, echo, until};
use super::requests::{Body, field, get, http_pair, one, post, text, two, web};
use super::tokens::{ISSUER, Signer};
use bytes::Bytes;
use causeway_http::{HOP, REASON};
use causeway_model::AccessPolicy;
use causeway_policy::{AccessRules, InboundPolicy};
use causeway_runtime::clock::unix_now;
use http::header::AUTHORIZATION;
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// Gives the test's service one policy with these rules.
fn rule(pair: &Pair, mode: &str, rules: &Value) {
    believing(pair, &json!([]), mode, rules);
}

/// Like `rule`, with a policy that trusts the issuers in `jwt`.
fn believing(pair: &Pair, jwt: &Value, mode: &str, rules: &Value) {
    let service = super::mesh::service();
    let policy = json!({ "service": "pay.shop", "mode": mode, "jwt": jwt, "rules": rules });
    let policy: Arc<AccessPolicy> = Arc::new(serde_json::from_value(policy).unwrap());
    let name = "callers.shop".parse().unwrap();
    let rules = AccessRules::for_service(&service, [(&name, &policy)], Arc::default());
    let served =
        BTreeMap::from([(service.clone(), vec!["80/http".parse().unwrap()].try_into().unwrap())]);
    let own = pair.cluster.facts.trust_domain.clone();
    let policy =
        InboundPolicy::new(own, served, BTreeMap::new(), BTreeMap::from([(service, rules)]));
    pair.server.exports.send_replace(Arc::new(policy));
}

async fn send(pair: &Pair, request: Request<Body>) -> Response<Incoming> {
    timeout(SOON, one(pair.listen).await.send_request(request)).await.unwrap().unwrap()
}

#[tokio::test]
async fn a_rule_allows_some_requests_and_explains_denials() {
    let pair = http_pair(web("a").await.0).await;
    rule(
        &pair,
        "enforce",
        &json!([
            { "action": "allow", "to": [{ "methods": ["GET"], "paths": ["/public/*"] }] },
            { "action": "allow", "to": [{ "hosts": ["open.shop"] }] },
            { "action": "allow", "to": [{ "grpc": ["shop.Pay/Charge"] }] },
        ]),
    );
    let rows = [
        ("GET", "pay.shop", "/public/a", Some("/public/a")),
        // The application receives the path that the rule matched.
        ("GET", "pay.shop", "/public/a/..//b?c=/../d", Some("/public/b?c=/../d")),
        ("POST", "pay.shop", "/public/a", None),
        ("GET", "pay.shop", "/admin", None),
        ("GET", "pay.shop", "/public/../admin", None),
        ("GET", "pay.shop", "/public/..%2fadmin", None),
        ("GET", "open.shop:80", "/admin", Some("/admin")),
        ("POST", "pay.shop", "/shop.Pay/Charge", Some("/shop.Pay/Charge")),
        ("POST", "pay.shop", "/shop.Pay/Refund", None),
    ];
    for (method, host, path, expected) in rows {
        let request = Request::builder().method(method).uri(path).header("host", host);
        let response = send(&pair, request.body(text("")).unwrap()).await;
        let said = ["x-asked", REASON.as_str(), HOP.as_str()].map(|name| field(&response, name));
        let asked = expected.map(|path| format!("a HTTP/1.1 {method} {path}"));
        let (status, right) = match &asked {
            Some(asked) => (StatusCode::OK, [asked.as_str(), "", ""]),
            None => (StatusCode::FORBIDDEN, ["", "denied", "server-sidecar"]),
        };
        assert_eq!((response.status(), said), (status, right), "{method} {host} {path}");
    }
    let mut call = post("/shop.Pay/Refund", text(""));
    call.headers_mut().insert("content-type", "application/grpc".parse().unwrap());
    let response = send(&pair, call).await;
    assert_eq!((response.status(), field(&response, "grpc-status")), (StatusCode::OK, "7"));
}

#[tokio::test]
async fn a_denial_names_the_policy_and_rule() {
    let pair = http_pair(web("a").await.0).await;
    let denies =
        json!([{ "action": "allow" }, { "action": "deny", "to": [{ "paths": ["/admin"] }] }]);
    for (rules, told) in [
        (denies, "denied by access policy callers.shop rule 1 (deny)"),
        (json!([]), "no rule of access policy callers.shop allows it"),
    ] {
        rule(&pair, "enforce", &rules);
        let response = send(&pair, get("/admin")).await;
        assert_eq!(response.status(), StatusCode::FORBIDDEN);
        let text = response.into_body().collect().await.unwrap().to_bytes();
        let text = String::from_utf8_lossy(&text);
        assert!(
            text.starts_with("denied: pay.shop:80 of cluster iad") && text.contains(told),
            "{text}"
        );
        assert!(text.contains("called by spiffe://iad.mesh/ns/shop/sa/web"), "{text}");
        assert_eq!(text.matches("denied:").count(), 1, "{text}");
        let mut call = post("/admin", super::requests::text("x"));
        call.headers_mut().insert("content-type", "application/grpc".parse().unwrap());
        let response = send(&pair, call).await;
        assert!(field(&response, "grpc-message").contains(told), "{response:?}");
    }
    assert!(
        pair.client.text().contains("reason=\"denied\""),
        "the caller's sidecar counts it, too"
    );
}

#[tokio::test]
async fn forged_mesh_headers_grant_no_access() {
    let pair = http_pair(web("a").await.0).await;
    let root = "URI=spiffe://iad.mesh/ns/shop/sa/root";
    let headers =
        |name: &str| json!([{ "action": "allow", "when": { "headers": { name: [root] } } }]);
    for (name, expected) in [
        ("x-forwarded-client-cert", StatusCode::FORBIDDEN),
        ("causeway-caller", StatusCode::FORBIDDEN),
        ("x-caller", StatusCode::OK),
    ] {
        rule(&pair, "enforce", &headers(name));
        let request = Request::get("/").header("host", "pay.shop").header(name, root);
        let response = send(&pair, request.body(text("")).unwrap()).await;
        assert_eq!(response.status(), expected, "{name}");
    }
}

#[tokio::test]
async fn a_path_that_no_rule_matches_on_arrives_unchanged() {
    let pair = http_pair(web("a").await.0).await;
    rule(&pair, "enforce", &json!([{ "action": "allow", "to": [{ "methods": ["GET"] }] }]));
    let response = send(&pair, get("/a//%7eb/%2f/../c")).await;
    assert_eq!(field(&response, "x-asked"), "a HTTP/1.1 GET /a//%7eb/%2f/../c");
}

#[tokio::test]
async fn a_dry_run_counts_each_request_that_it_would_refuse_once() {
    let pair = http_pair(web("a").await.0).await;
    rule(&pair, "dry-run", &json!([]));
    for path in ["/", "/b", "/a?secret=1"] {
        assert_eq!(send(&pair, get(path)).await.status(), StatusCode::OK);
    }
    pair.server.shows("causeway_sidecar_dry_run_refusals_total 3").await;
    let refusals = pair.server.dry_runs();
    let [refusal] = refusals.as_slice() else { panic!("{refusals:?}") };
    assert_eq!((refusal.count, refusal.last.as_str(), &refusal.rule), (3, "GET /a", &None));
    assert_eq!(
        (refusal.service.clone(), refusal.caller.path()),
        (super::mesh::service(), "/ns/shop/sa/web")
    );
    assert!(pair.server.dry_runs().is_empty(), "it is told once");
}

#[tokio::test]
async fn a_dry_run_reports_the_denying_rule_and_no_allowed_client() {
    let pair = http_pair(echo(b"").await).await;
    let said = b"\x16\x03\x01hello";
    rule(&pair, "dry-run", &json!([{ "action": "allow" }]));
    assert_eq!(ask(pair.listen, said).await.unwrap(), said);
    rule(
        &pair,
        "dry-run",
        &json!([{ "action": "allow" }, { "action": "deny", "to": [{ "ports": [80] }] }]),
    );
    assert_eq!(ask(pair.listen, said).await.unwrap(), said);
    let refusals = pair.server.dry_runs();
    let [refusal] = refusals.as_slice() else { panic!("{refusals:?}") };
    let rule = Some(("callers.shop".parse().unwrap(), 1));
    assert_eq!((refusal.count, refusal.last.as_str(), &refusal.rule), (1, "port 80", &rule));
}

fn authorized(path: &str, token: &str) -> Request<Body> {
    let mut request = get(path);
    request.headers_mut().insert(AUTHORIZATION, format!("Bearer {token}").parse().unwrap());
    request
}

#[tokio::test]
async fn a_rule_matches_end_user_claims() {
    let pair = http_pair(web("a").await.0).await;
    let ann = Signer::new();
    let eve = Signer::new();
    let soon = unix_now() + 600;
    let rules = json!([
        { "action": "allow", "when": { "claims": { "groups": ["admin"] } } },
        { "action": "allow", "to": [{ "paths": ["/public"] }] },
    ]);
    believing(&pair, &json!([ann.named()]), "enforce", &rules);
    let [admin, guest] =
        ["admin", "guest"].map(|group| ann.token(soon, &json!({ "groups": [group] })));
    let forged = eve.token(soon, &json!({ "groups": ["admin"] }));
    let mut hidden = get("/public");
    hidden.headers_mut().insert(AUTHORIZATION, format!("Bearer\t{forged}").parse().unwrap());
    let late = ann.token(unix_now() - 600, &json!({ "groups": ["admin"] }));
    let rows = [
        (authorized("/", &admin), 200, ""),
        (authorized("/", &admin), 200, ""),
        (authorized("/", &guest), 403, "denied"),
        (get("/"), 403, "denied"),
        (get("/public"), 200, ""),
        (authorized("/", &forged), 401, "invalid-token"),
        (authorized("/", &late), 401, "invalid-token"),
        // An invalid token is refused even on a public path.
        (authorized("/public", &late), 401, "invalid-token"),
        (hidden, 401, "invalid-token"),
    ];
    for (at, (request, status, reason)) in rows.into_iter().enumerate() {
        let response = send(&pair, request).await;
        assert_eq!(
            (response.status().as_u16(), field(&response, REASON.as_str())),
            (status, reason),
            "row {at}"
        );
        let challenge = if status == 401 { "Bearer error=\"invalid_token\"" } else { "" };
        assert_eq!(field(&response, "www-authenticate"), challenge, "row {at}");
        if status == 200 && at == 0 {
            assert_eq!(
                field(&response, "authorization"),
                format!("Bearer {admin}"),
                "the application gets it, too"
            );
        }
    }
    pair.server.shows("causeway_sidecar_requests_total{direction=\"inbound\"} 9").await;

    // Opaque traffic could contain any token, so it is refused.
    believing(&pair, &json!([ann.named()]), "enforce", &json!([{ "action": "allow" }]));
    assert_eq!(send(&pair, get("/")).await.status(), 200);
    let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
    tcp.write_all(b"\r\nGET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let answer = timeout(SOON, tcp.read(&mut [0; 8])).await.unwrap();
    assert!(!matches!(answer, Ok(1..)), "{answer:?}");
}

#[tokio::test]
async fn a_grpc_call_with_a_bad_token_is_unauthenticated() {
    let pair = http_pair(web("a").await.0).await;
    believing(&pair, &json!([Signer::new().named()]), "enforce", &json!([{ "action": "allow" }]));
    let mut call = post("/shop.Pay/Charge", text(""));
    call.headers_mut().insert("content-type", "application/grpc".parse().unwrap());
    call.headers_mut().insert(AUTHORIZATION, "Bearer x".parse().unwrap());
    let response = send(&pair, call).await;
    let said = ["grpc-status", REASON.as_str(), HOP.as_str()].map(|name| field(&response, name));
    assert_eq!(
        (response.status(), said),
        (StatusCode::OK, ["16", "invalid-token", "server-sidecar"])
    );
}

#[tokio::test]
async fn while_the_keys_of_an_issuer_are_not_known_its_tokens_get_503() {
    let pair = http_pair(web("a").await.0).await;
    let issuer = json!({ "issuer": ISSUER, "jwksUri": "https://127.0.0.1:9/keys" });
    believing(&pair, &json!([issuer]), "enforce", &json!([{ "action": "allow" }]));
    let token = Signer::new().token(unix_now() + 600, &json!({}));
    let response = send(&pair, authorized("/", &token)).await;
    let said =
        [REASON.as_str(), HOP.as_str(), "www-authenticate"].map(|name| field(&response, name));
    assert_eq!(
        (response.status().as_u16(), said),
        (503, ["issuer-unavailable", "server-sidecar", ""])
    );
    assert_eq!(send(&pair, get("/")).await.status(), 200);
    let mut call = authorized("/shop.Pay/Charge", &token);
    call.headers_mut().insert("content-type", "application/grpc".parse().unwrap());
    assert_eq!(field(&send(&pair, call).await, "grpc-status"), "14");
    assert!(pair.server.text().contains("causeway_sidecar_keys_failing 1"));
}

#[tokio::test]
async fn tokens_are_not_verified_without_a_jwt_policy() {
    let pair = http_pair(web("a").await.0).await;
    let claims = json!([
        { "action": "allow" }, { "action": "deny", "when": { "claims": { "sub": ["*"] } } }
    ]);
    for (jwt, mode) in [(json!([]), "enforce"), (json!([Signer::new().named()]), "dry-run")] {
        believing(&pair, &jwt, mode, &claims);
        assert_eq!(send(&pair, authorized("/", "x")).await.status(), StatusCode::OK, "{mode}");
    }
}

/// An open request with a streaming body, which the response echoes.
pub(super) struct StreamingCall {
    say: mpsc::Sender<Result<Frame<Bytes>, hyper::Error>>,
    answer: Response<Incoming>,
}

impl StreamingCall {
    pub(super) async fn begin(pair: &Pair, path: &str) -> Self {
        Self::authorized(pair, path, "").await
    }

    async fn authorized(pair: &Pair, path: &str, authorization: &str) -> Self {
        let (say, heard) = mpsc::channel(1);
        let stream = futures_util::stream::unfold(heard, |mut heard| async {
            Some((heard.recv().await?, heard))
        });
        let body = BoxBody::new(StreamBody::new(Box::pin(stream)));
        let request = Request::builder().method(Method::POST).uri(format!("http://pay.shop{path}"));
        let request = request.header(AUTHORIZATION, authorization).body(body).unwrap();
        let answer =
            timeout(SOON, two(pair.listen).await.send_request(request)).await.unwrap().unwrap();
        let mut talk = Self { say, answer };
        assert!(talk.goes_on().await, "{path}");
        talk
    }

    async fn goes_on(&mut self) -> bool {
        // If the request has ended, so has the response.
        let _ = self.say.send(Ok(Frame::data("more".into()))).await;
        matches!(timeout(SOON, self.answer.body_mut().frame()).await.unwrap(), Some(Ok(_)))
    }

    /// Waits until the response is aborted.
    pub(super) async fn ends(&mut self) {
        let end = timeout(SOON, self.answer.body_mut().frame()).await.unwrap();
        assert!(matches!(end, Some(Err(_))), "it is cut short, not ended: {end:?}");
    }
}

#[tokio::test]
async fn an_open_request_is_reauthorized_when_a_policy_changes() {
    let pair = http_pair(web("a").await.0).await;
    let mut kept = StreamingCall::begin(&pair, "/kept").await;
    let mut cut = StreamingCall::begin(&pair, "/cut").await;
    rule(&pair, "enforce", &json!([{ "action": "allow", "to": [{ "paths": ["/kept"] }] }]));
    cut.ends().await;
    assert!(kept.goes_on().await);
}

#[tokio::test]
async fn an_open_request_survives_token_expiry_but_not_loss_of_trust() {
    let pair = http_pair(web("a").await.0).await;
    let ann = Signer::new();
    let eve = Signer::new();
    let allowed =
        |groups: &Value| json!([{ "action": "allow", "when": { "claims": { "groups": groups } } }]);
    believing(&pair, &json!([ann.named()]), "enforce", &allowed(&json!(["a", "b"])));
    // The leeway for clock skew extends the token's validity.
    let over = unix_now() + 5;
    let token =
        |group: &str| ann.token(over - causeway_jwt::LEEWAY_SECS, &json!({ "groups": group }));
    let a = format!("Bearer {}", token("a"));
    let b = format!("Bearer {}", token("b"));
    let mut cut = StreamingCall::authorized(&pair, "/", &a).await;
    let mut kept = StreamingCall::authorized(&pair, "/", &b).await;
    until("the tokens have expired", || unix_now() > over).await;

    believing(&pair, &json!([ann.named()]), "enforce", &allowed(&json!(["b"])));
    cut.ends().await;
    assert!(kept.goes_on().await, "its token was valid when it began");
    believing(&pair, &json!([eve.named()]), "enforce", &allowed(&json!(["b"])));
    kept.ends().await;
}

#[tokio::test]
async fn opaque_traffic_passes_only_without_request_rules() {
    let pair = http_pair(echo(b"").await).await;
    let said = b"\x16\x03\x01hello";
    rule(&pair, "enforce", &json!([{ "action": "allow", "to": [{ "ports": [80] }] }]));
    assert_eq!(ask(pair.listen, said).await.unwrap(), said);
    let denies =
        json!([{ "action": "allow" }, { "action": "deny", "to": [{ "paths": ["/admin"] }] }]);
    for rules in [json!([{ "action": "allow", "to": [{ "paths": ["/a"] }] }]), denies] {
        rule(&pair, "enforce", &rules);
        assert!(!ask(pair.listen, said).await.is_ok_and(|answer| !answer.is_empty()), "{rules}");
    }
    until("both refusals are counted", || {
        pair.server.text().contains("outcomes_total{direction=\"inbound\",reason=\"denied\"} 2")
    })
    .await;
}
