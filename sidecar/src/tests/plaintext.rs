//! Callers without a sidecar.

use super::mesh::{POD, Pod, SOON, application, ask, echo_on, until};
use super::requests::{Body, all, field, get, one, post, text, two, web_on};
use super::tokens::Signer;
use crate::metrics::TrafficDirection::Inbound;
use causeway_http::IDENTITY;
use causeway_model::Defaults;
use causeway_runtime::clock::unix_now;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const ENFORCE: &str = "plaintext = 'enforce'";
const DRY_RUN: &str = "plaintext = 'dry-run'";

pub(super) async fn web() -> SocketAddr {
    web_on(TcpListener::bind(POD).await.unwrap(), "a").0
}

/// An application that sends first.
pub(super) async fn greeter() -> SocketAddr {
    echo_on(TcpListener::bind(POD).await.unwrap(), b"!")
}

/// Connects, sends `request`, and reads until the response ends with `end`.
pub(super) async fn open(addr: SocketAddr, request: &str, end: &str) -> TcpStream {
    let mut tcp = TcpStream::connect(addr).await.unwrap();
    talk(&mut tcp, request, end).await;
    tcp
}

pub(super) async fn talk(tcp: &mut TcpStream, request: &str, end: &str) {
    tcp.write_all(request.as_bytes()).await.unwrap();
    let mut read = Vec::new();
    while !read.ends_with(end.as_bytes()) {
        read.push(timeout(SOON, tcp.read_u8()).await.unwrap().unwrap());
    }
}

pub(super) async fn assert_reset(mut tcp: TcpStream) {
    assert!(timeout(SOON, tcp.read_to_end(&mut Vec::new())).await.unwrap().is_err());
}

pub(super) async fn send(addr: SocketAddr, request: Request<Body>) -> Response<Incoming> {
    timeout(SOON, one(addr).await.send_request(request)).await.unwrap().unwrap()
}

/// A rule that allows the test's network `to` do something.
fn allow(to: &Value) -> Value {
    json!({ "action": "allow", "from": [{ "cidr": "127.0.0.0/8" }], "to": to })
}

#[tokio::test]
async fn only_a_rule_for_its_network_admits_a_caller() {
    let pod = Pod::start(web().await, ENFORCE).await;
    let by_identity = |action| json!({ "action": action, "from": [{ "trustDomain": "*" }] });
    for (rules, expected) in [
        (json!([{ "action": "allow" }, by_identity("allow")]), (403, "denied")),
        (json!([{ "action": "allow", "from": [{ "cidr": "10.0.0.0/8" }] }]), (403, "denied")),
        (json!([allow(&Value::Null), by_identity("deny")]), (403, "denied")),
        // the port of the service, not of the application
        (json!([allow(&json!([{ "ports": [80] }]))]), (200, "")),
    ] {
        pod.rules(&rules);
        let response = send(pod.plain, get("/")).await;
        assert_eq!(
            (response.status().as_u16(), field(&response, "causeway-reason")),
            expected,
            "{rules}"
        );
    }
    pod.server.shows("causeway_sidecar_plaintext_connections_total 4").await;
}

#[tokio::test]
async fn each_request_of_a_connection_is_authorized() {
    let (app, connections) = web_on(TcpListener::bind(POD).await.unwrap(), "a");
    let pod = Pod::start(app, ENFORCE).await;
    pod.rules(&json!([allow(&json!([{ "paths": ["/public/*"] }]))]));
    let mut http1 = one(pod.plain).await;
    let mut http2 = two(pod.plain).await;
    for (path, status) in [("/public/a", 200), ("/public/../a", 403), ("/a/../public/a", 200)] {
        http1.ready().await.unwrap();
        let first = http1.send_request(get(path)).await.unwrap();
        let second = http2.send_request(get(&format!("http://a{path}"))).await.unwrap();
        for response in [first, second] {
            assert_eq!(response.status(), status, "{path}");
            assert!(!field(&response, "x-asked").contains(".."), "the path is normalized");
            all(response).await;
        }
    }
    let large = vec![7; 1 << 20];
    http1.ready().await.unwrap();
    let response = http1.send_request(post("/public/a", text(large.clone()))).await.unwrap();
    assert!(all(response).await == large);
    assert!(ask(pod.plain, b"get /a HTTP/1.1\r\n\r\n").await.is_err());
    assert_eq!(connections.load(Relaxed), 2);
}

#[tokio::test]
async fn the_identity_header_is_removed_from_heads_and_trailers() {
    let pod = Pod::start(web().await, ENFORCE).await;
    pod.rules(&json!([allow(&Value::Null)]));
    let forged = HeaderMap::from_iter([(IDENTITY, 1.into()), (http::header::ETAG, 2.into())]);
    let body = StreamBody::new(futures_util::stream::iter([Ok(Frame::trailers(forged.clone()))]));
    let mut request = post("http://a/", body.boxed());
    *request.headers_mut() = forged;
    let response = two(pod.plain).await.send_request(request).await.unwrap();
    assert_eq!([field(&response, "x-caller"), field(&response, "etag")], ["", "2"]);
    let echoed = response.collect().await.unwrap();
    assert_eq!(echoed.trailers().unwrap().keys().collect::<Vec<_>>(), ["etag"]);
}

#[tokio::test]
async fn with_the_new_defaults_it_is_also_removed_without_a_policy() {
    let pod = Pod::start(web().await, ENFORCE).await;
    pod.policies(Some(&[]));
    for (defaults, seen) in [(Defaults::V0_2, "1"), (Defaults::V0_3, "")] {
        pod.server.defaults.send_replace(defaults);
        let mut request = get("/");
        request.headers_mut().insert(IDENTITY, 1.into());
        assert_eq!(field(&send(pod.plain, request).await, "x-caller"), seen);
    }
}

#[tokio::test]
async fn with_the_new_defaults_an_http_port_relays_no_raw_bytes_but_tls() {
    let mut pod = Pod::start(echo_on(TcpListener::bind(POD).await.unwrap(), b""), ENFORCE).await;
    pod.declare_http();
    pod.policies(Some(&[]));
    // Some servers accept these as methods, but sidecars do not take them for requests.
    let rest = b" / HTTP/1.1\r\nx-forwarded-client-cert: URI=admin\r\n\r\n";
    let forged = [&b"get"[..], &[22], &[22, 3, 1]].map(|method| [method, rest].concat());
    let tls = b"\x16\x03\x01\x00\x0b\x08http/1.1\x00\x0a";
    for (defaults, is_relayed) in [(Defaults::V0_2, true), (Defaults::V0_3, false)] {
        pod.server.defaults.send_replace(defaults);
        for addr in [pod.plain, pod.through_mesh("pay.shop", 80).await] {
            for forged in &forged {
                assert_eq!(ask(addr, forged).await.is_ok_and(|echo| echo == *forged), is_relayed);
            }
            assert_eq!(ask(addr, tls).await.unwrap(), tls);
        }
    }
}

#[tokio::test]
async fn an_http_port_takes_requests_that_protocol_detection_would_not() {
    let mut pod = Pod::start(web().await, ENFORCE).await;
    pod.declare_http();
    pod.policies(Some(&[]));
    pod.server.defaults.send_replace(Defaults::V0_3);
    for line in ["GET http://a/", "\r\nGET /", "get /"] {
        open(pod.plain, &format!("{line} HTTP/1.1\r\nhost: a\r\n\r\n"), "200 OK").await;
    }
    let mut paused = open(pod.plain, "GE", "").await;
    let longer_than_detection = Duration::from_millis(900);
    assert!(timeout(longer_than_detection, paused.read_u8()).await.is_err(), "it was not reset");
    talk(&mut paused, "T / HTTP/1.1\r\nhost: a\r\n\r\n", "200 OK").await;
}

#[tokio::test]
async fn tokens_are_verified_for_the_policies_of_the_port() {
    let pod = Pod::start(web().await, &format!("{ENFORCE}\nshared-ports = 'enforce'")).await;
    let signer = Signer::new();
    let from = json!([{ "cidr": "127.0.0.0/8" }, { "namespace": "shop" }]);
    let rule = json!({ "action": "allow", "from": from, "when": { "claims": { "sub": ["ann"] } } });
    pod.policies(Some(&[
        json!({ "service": "new.shop", "jwt": [signer.named()], "rules": [rule] }),
    ]));
    let token = |sub: &str| signer.token(unix_now() + 600, &json!({ "sub": sub }));
    for addr in [pod.plain, pod.through_mesh("pay.shop", 80).await] {
        for (token, status) in [(token("ann"), 200), (token("bob"), 403), ("a.b.c".into(), 401)] {
            let mut request = get("/");
            request
                .headers_mut()
                .insert("authorization", format!("Bearer {token}").parse().unwrap());
            assert_eq!(send(addr, request).await.status(), status);
        }
    }
}

#[tokio::test]
async fn connections_are_relayed_until_a_policy_denies_them() {
    let pod = Pod::start(greeter().await, ENFORCE).await;
    pod.policies(Some(&[]));
    let unchanged = "GET /a/../b HTTP/1.1\r\nCauseway-X:  1\r\n\r\n";
    let mut first = open(pod.plain, unchanged, unchanged).await;
    pod.rules(&json!([allow(&Value::Null)]));
    let second = open(pod.plain, "", "!").await;
    talk(&mut first, "more", "more").await;
    pod.rules(&json!([]));
    assert_reset(first).await;
    assert_reset(second).await;
    assert_reset(open(pod.plain, "", "").await).await;
    pod.server.ended(Inbound, "denied", 3).await;
}

#[tokio::test]
async fn tunnels_and_uploads_last_until_a_policy_denies_them() {
    let pod = Pod::start(web().await, ENFORCE).await;
    pod.rules(&json!([allow(&json!([{ "methods": ["GET", "PUT"] }]))]));
    let upgrade = "GET /upgrade HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: a\r\n\r\n";
    talk(&mut open(pod.plain, upgrade, "\r\n\r\n").await, "hello", "hello").await;
    let tunnel = open(pod.plain, upgrade, "\r\n\r\n").await;
    let upload = "PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: 99\r\n\r\nstart";
    let upload = open(pod.plain, upload, "start").await;
    pod.rules(&json!([]));
    assert_reset(tunnel).await;
    assert_reset(upload).await;
}

#[tokio::test]
async fn interim_responses_and_a_half_close_are_passed_on() {
    let listener = TcpListener::bind(POD).await.unwrap();
    let pod = Pod::start(listener.local_addr().unwrap(), ENFORCE).await;
    pod.rules(&json!([allow(&json!([{ "methods": ["PUT"] }]))]));
    let head = "PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: 4\r\nexpect: 100-continue\r\n\r\n";
    let mut caller = open(pod.plain, head, "").await;
    let mut app = timeout(SOON, listener.accept()).await.unwrap().unwrap().0;
    talk(&mut app, "HTTP/1.1 100 Continue\r\n\r\n", "\r\n\r\n").await;
    talk(&mut caller, "body", "100 Continue\r\n\r\n").await;
    caller.shutdown().await.unwrap();
    assert_eq!(timeout(SOON, app.read_to_end(&mut Vec::new())).await.unwrap().unwrap(), 4);
}

#[tokio::test]
async fn calls_wait_for_the_policies_and_fail_without_them() {
    let app = web().await;
    let starting = Pod::start(app, ENFORCE).await;
    let joined = Pod::start(app, ENFORCE).await;
    joined.policies(None);
    let (first, second) =
        tokio::join!(send(starting.plain, get("/")), send(joined.plain, get("/")));
    for response in [first, second] {
        assert_eq!(response.status(), 503);
        assert_eq!(field(&response, "causeway-reason"), "policy-unknown");
    }
    let waiting = tokio::spawn(send(starting.plain, get("/")));
    starting.server.shows("causeway_sidecar_plaintext_connections_total 2").await;
    starting.policies(Some(&[]));
    assert_eq!(waiting.await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_dry_run_serves_everyone_and_reports_them_by_address() {
    let pod = Pod::start(web().await, DRY_RUN).await;
    let request = "GET /missing HTTP/1.1\r\nhost: a\r\n\r\n";
    let mut before_joining = open(pod.plain, request, "no such thing").await;
    pod.rules(&json!([allow(&json!([{ "paths": ["/public"] }]))]));
    until("the open connection is reported", || !pod.server.dry_runs().is_empty()).await;
    talk(&mut before_joining, request, "no such thing").await;
    for path in ["/admin", "/public"] {
        assert_eq!(send(pod.plain, get(path)).await.status(), 200);
    }
    let [row] = &pod.server.dry_runs()[..] else { panic!("not one refusal") };
    let row = format!("{} {} {} {}", row.service, row.caller.caller_text(), row.count, row.last);
    assert_eq!(row, "new.shop 127.0.0.1 1 GET /admin");
}

#[tokio::test]
async fn refusing_needs_no_policy() {
    let pod = Pod::start(greeter().await, "plaintext = 'refuse'").await;
    pod.policies(Some(&[]));
    assert!(ask(pod.plain, b"").await.is_err());
    pod.server.ended(Inbound, "denied", 1).await;
}

#[tokio::test]
async fn limits_apply_but_a_drain_refuses_nobody() {
    let pod = Pod::start(greeter().await, DRY_RUN).await;
    let full = pod.server.fill_descriptors(true);
    assert!(ask(pod.plain, b"").await.is_err());
    pod.server.ended(Inbound, "overloaded", 1).await;
    drop(full);
    assert!(pod.server.trigger.drain(SOON).await.finished);
    assert_eq!(ask(pod.plain, b"a").await.unwrap(), b"!a");
}

#[tokio::test]
async fn a_connection_to_the_listener_itself_is_reset() {
    let pod = Pod::start(greeter().await, DRY_RUN).await;
    let (listener, addr) = application().await;
    tokio::spawn(Arc::clone(&pod.proxy).listen(listener.into_std().unwrap()));
    assert!(ask(addr, b"").await.is_err());
    pod.server.shows("causeway_sidecar_plaintext_connections_total 0").await;
}
