//! Protocol detection on ports that declare no protocol.

use super::access::StreamingCall;
use super::mesh::{Pair, SOON, WINDOW, application, ask, echo, pair, pair_limited, until};
use super::requests::{Body, all, another, field, get, one, post, text, two, web};
use crate::metrics::TrafficDirection;
use causeway_model::{AccessPolicy, PortSet};
use causeway_policy::{AccessRules, InboundPolicy};
use http::{Request, StatusCode};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

const CALLER: &str = "x-caller";

fn ports(port: &str) -> PortSet {
    vec![port.parse().unwrap()].try_into().unwrap()
}

/// Declares `port` and these endpoints in the client's view of the service.
pub(super) fn declare(pair: &Pair, port: &str, endpoints: &[u64]) {
    let mut offer = pair.cluster.offer("pay");
    offer.ports = ports(port);
    offer.endpoints = endpoints.iter().map(|n| pair.cluster.endpoint(*n)).collect();
    pair.client.learns(vec![offer]);
}

/// Gives the service, declared with `port`, a policy that has these rules and trusts `jwt`.
fn rule(pair: &Pair, port: &str, jwt: &Value, rules: &Value) {
    govern(pair, port, json!({ "service": "pay.shop", "jwt": jwt, "rules": rules }));
}

/// Gives the service, declared with `port`, this policy.
fn govern(pair: &Pair, port: &str, policy: Value) {
    let service = super::mesh::service();
    let policy: Arc<AccessPolicy> = Arc::new(serde_json::from_value(policy).unwrap());
    let name = "callers.shop".parse().unwrap();
    let rules = AccessRules::for_service(&service, [(&name, &policy)], Arc::default());
    let served = BTreeMap::from([(service.clone(), ports(port))]);
    let own = pair.cluster.facts.trust_domain.clone();
    let policy =
        InboundPolicy::new(own, served, BTreeMap::new(), BTreeMap::from([(service, rules)]));
    pair.server.exports.send_replace(Arc::new(policy));
}

/// An application that sends `hello` and then echoes its input.
async fn greeter() -> SocketAddr {
    echo(b"hello").await
}

async fn hears(tcp: &mut TcpStream, expected: &[u8]) {
    let mut heard = vec![0; expected.len()];
    timeout(SOON, tcp.read_exact(&mut heard)).await.unwrap().unwrap();
    assert_eq!(heard, expected);
}

#[tokio::test]
async fn both_http_versions_are_detected_and_balanced_per_request() {
    let pair = pair(web("a").await.0).await;
    let _other = another(&pair, web("b").await.0).await;
    declare(&pair, "80", &[2, 3]);
    let mut first = one(pair.listen).await;
    let mut second = two(pair.listen).await;
    let mut asked = [0; 2];
    for _ in 0..100 {
        first.ready().await.unwrap();
        let request = Request::get("http://pay.shop.mesh/").body(text("")).unwrap();
        for response in [first.send_request(get("/")).await, second.send_request(request).await] {
            let response = response.unwrap();
            assert!(field(&response, CALLER).ends_with("/ns/shop/sa/web"));
            asked[usize::from(field(&response, "x-asked").starts_with('b'))] += 1;
            all(response).await;
        }
    }
    assert!(asked.iter().all(|count| *count > 20), "{asked:?}");
    pair.client.shows("causeway_sidecar_requests_total{direction=\"outbound\"} 200").await;
}

#[tokio::test]
async fn other_protocols_arrive_unchanged() {
    let pair = pair(echo(b"").await).await;
    for said in [
        &b"\x16\x03\x01\x02\x00\x01"[..],
        b"\x00",
        b"SET a 1\r\n",
        b"GET",
        b"\r\nGET / HTTP/1.1\r\n\r\n",
        // A request for a forward proxy.
        b"GET http://example.com/x HTTP/1.1\r\nhost: example.com\r\n\r\n",
        b"",
    ] {
        assert_eq!(ask(pair.listen, said).await.unwrap(), said);
    }
    // Detection waits for a possible partial request, but times out.
    let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
    tcp.write_all(b"HELLO").await.unwrap();
    hears(&mut tcp, b"HELLO").await;
    assert_eq!(pair.client.value("causeway_sidecar_requests_total{direction=\"outbound\"}"), 0);
}

#[tokio::test]
async fn an_opaque_port_skips_detection() {
    let pair = pair(web("a").await.0).await;
    declare(&pair, "80/opaque", &[2]);
    let response = one(pair.listen).await.send_request(get("/")).await.unwrap();
    assert_eq!((response.status(), field(&response, CALLER)), (StatusCode::OK, ""));
    let (listener, addr) = application().await;
    let _silent = TcpStream::connect(addr).await.unwrap();
    assert!(pair.client.classifies_at_once(&listener.accept().await.unwrap().0).await);
}

#[tokio::test]
async fn first_bytes_may_come_one_by_one() {
    let pair = pair(web("a").await.0).await;
    let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
    tcp.set_nodelay(true).unwrap();
    for byte in b"GET /slow HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n" {
        tcp.write_all(&[*byte]).await.unwrap();
        sleep(Duration::from_millis(3)).await;
    }
    let mut answer = String::new();
    timeout(SOON, tcp.read_to_string(&mut answer)).await.unwrap().unwrap();
    assert!(answer.contains("x-caller") && answer.contains("a HTTP/1.1 GET /slow"), "{answer}");
}

#[tokio::test]
async fn a_server_first_protocol_waits_for_detection_only_once() {
    let pair = pair(greeter().await).await;
    let (listener, addr) = application().await;
    let _silent = TcpStream::connect(addr).await.unwrap();
    let (silent, _) = listener.accept().await.unwrap();
    for knows in [false, true, true] {
        assert_eq!(pair.client.classifies_at_once(&silent).await, knows);
        let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
        hears(&mut tcp, b"hello").await;
        tcp.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        // After the server has sent data, the connection stays opaque and with that server.
        hears(&mut tcp, b"GET / HTTP/1.1\r\n\r\n").await;
    }
}

/// An HTTP client that connects and sends nothing until the application has accepted a connection
/// for it.
async fn ahead(pair: &Pair, connections: &AtomicUsize) -> http1::SendRequest<Body> {
    let before = connections.load(Relaxed);
    let tcp = TcpStream::connect(pair.listen).await.unwrap();
    until("the application has it", || connections.load(Relaxed) > before).await;
    client(tcp).await
}

async fn client(tcp: TcpStream) -> http1::SendRequest<Body> {
    let (sender, connection) = http1::handshake(TokioIo::new(tcp)).await.unwrap();
    tokio::spawn(connection);
    sender
}

async fn status(sender: &mut http1::SendRequest<Body>, path: &str) -> StatusCode {
    sender.ready().await.unwrap();
    let response = timeout(SOON, sender.send_request(get(path))).await.unwrap().unwrap();
    let status = response.status();
    all(response).await;
    status
}

#[tokio::test]
async fn a_connection_made_ahead_of_its_first_request_serves_requests() {
    let (addr, connections) = web("a").await;
    let pair = pair(addr).await;
    for _ in 0..3 {
        let mut sender = ahead(&pair, &connections).await;
        for _ in 0..2 {
            assert_eq!(status(&mut sender, "/").await, StatusCode::OK);
        }
    }
    pair.client.shows("causeway_sidecar_requests_total{direction=\"outbound\"} 6").await;
    pair.client.shows("causeway_sidecar_connections_total{direction=\"outbound\"} 3").await;
    let open = "causeway_sidecar_connections_open{direction=\"inbound\"}";
    until("no stream is left", || pair.server.value(open) == 0).await;
    pair.server.ended(TrafficDirection::Inbound, "done", 3).await;
}

#[tokio::test]
async fn a_first_request_may_come_at_any_moment() {
    let pair = pair(web("a").await.0).await;
    for step in 0..100 {
        let tcp = TcpStream::connect(pair.listen).await.unwrap();
        let began = Instant::now();
        // The request arrives during detection, while the stream opens, or after that.
        while began.elapsed() < Duration::from_micros(50 * step) {
            yield_now().await;
        }
        assert_eq!(status(&mut client(tcp).await, "/").await, StatusCode::OK, "{step}");
    }
    pair.client.shows("causeway_sidecar_requests_total{direction=\"outbound\"} 100").await;
}

#[tokio::test]
async fn a_dry_run_reports_a_connection_only_once_it_has_data() {
    let (addr, connections) = web("a").await;
    let pair = pair(addr).await;
    let rules = json!([{ "action": "allow", "to": [{ "methods": ["GET"] }] }]);
    govern(&pair, "80", json!({ "service": "pay.shop", "mode": "dry-run", "rules": rules }));
    let mut sender = ahead(&pair, &connections).await;
    assert_eq!(status(&mut sender, "/").await, StatusCode::OK);
    let open = "causeway_sidecar_connections_open{direction=\"inbound\"}";
    until("no stream is left", || pair.server.value(open) == 0).await;
    assert!(pair.server.dry_runs().is_empty());
    let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
    tcp.write_all(b"\x16\x03\x01").await.unwrap();
    pair.server.shows("causeway_sidecar_dry_run_refusals_total 1").await;
    assert_eq!(pair.server.dry_runs()[0].last, "port 80");
}

#[tokio::test]
async fn connections_without_requests_are_closed_after_the_idle_timeout() {
    let limits = "idle-timeout = \"1s\"";
    let pair = pair_limited(web("a").await.0, false, WINDOW, limits).await;
    let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
    tcp.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    timeout(SOON, tcp.read_to_string(&mut answer)).await.unwrap().unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
}

#[tokio::test]
async fn an_undetected_connection_ends_like_any_other() {
    let pair = pair(echo(b"").await).await;
    let tcp = TcpStream::connect(pair.listen).await.unwrap();
    let accepted = "service_connections_total{direction=\"inbound\"";
    until("its stream is accepted", || pair.server.metric(accepted) == 1).await;
    tcp.set_zero_linger().unwrap();
    drop(tcp);
    pair.client.ended(TrafficDirection::Outbound, "tcp-reset", 1).await;
    pair.server.ended(TrafficDirection::Inbound, "tcp-reset", 1).await;
    assert_eq!(ask(pair.listen, b"").await.unwrap(), b"", "half of it closed without a word");
    pair.server.ended(TrafficDirection::Inbound, "done", 1).await;
}

#[tokio::test]
async fn request_rules_cannot_be_bypassed_by_evading_detection() {
    let (addr, connections) = web("a").await;
    let pair = pair(addr).await;
    let allows = json!([{ "action": "allow", "to": [{ "paths": ["/public"] }] }]);
    let denies =
        json!([{ "action": "allow" }, { "action": "deny", "to": [{ "paths": ["/admin"] }] }]);
    for rules in [allows, denies] {
        rule(&pair, "80", &json!([]), &rules);
        let before = connections.load(Relaxed);
        for hidden in [
            "\r\nGET /admin HTTP/1.1\r\nhost: a\r\n\r\n",
            "get /admin HTTP/1.1\r\nhost: a\r\n\r\n",
            " GET /admin HTTP/1.1\r\nhost: a\r\n\r\n",
            "GET  /admin HTTP/1.1\r\nhost: a\r\n\r\n",
            "GET /admin\r\n",
            "GET http://a/admin HTTP/1.1\r\nhost: a\r\n\r\n",
        ] {
            let answer = ask(pair.listen, hidden.as_bytes()).await;
            assert!(
                !answer.as_ref().is_ok_and(|answer| !answer.is_empty()),
                "{hidden:?} got {answer:?}"
            );
        }
        let odd = ask(pair.listen, b"GET /admin?a=<b> HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        assert!(odd.starts_with(b"HTTP/1.1 403 "), "{}", odd.escape_ascii());
        assert_eq!(connections.load(Relaxed), before, "the application heard none of it");
    }
}

#[tokio::test]
async fn an_http_only_port_waits_longer_for_the_first_request() {
    let pair = pair(web("a").await.0).await;
    rule(
        &pair,
        "80",
        &json!([]),
        &json!([{ "action": "allow", "to": [{ "paths": ["/public"] }] }]),
    );
    let denied = "causeway_sidecar_outcomes_total{direction=\"inbound\",reason=\"denied\"}";
    for _ in 0..3 {
        let tcp = TcpStream::connect(pair.listen).await.unwrap();
        until("a stream without a request is refused", || pair.server.value(denied) == 1).await;
        let mut sender = client(tcp).await;
        assert_eq!(status(&mut sender, "/public").await, StatusCode::OK);
        assert_eq!(status(&mut sender, "/admin").await, StatusCode::FORBIDDEN);
    }
    assert_eq!(pair.server.value(denied), 1, "it is asked for once");
    let mut waits = TcpStream::connect(pair.listen).await.unwrap();
    let end = timeout(SOON, waits.read_u8()).await.unwrap().unwrap_err();
    assert_eq!(
        end.kind(),
        std::io::ErrorKind::ConnectionReset,
        "whoever waits for the server is told"
    );
}

#[tokio::test]
async fn requests_are_refused_on_an_opaque_port() {
    let (addr, connections) = web("a").await;
    let pair = pair(addr).await;
    // The client's sidecar treats the port as HTTP.
    declare(&pair, "80/http", &[2]);
    let policy = json!({
        "service": "pay.shop", "rules": [{ "action": "allow", "to": [{ "methods": ["POST"] }] }]
    });
    govern(&pair, "80/http", policy.clone());
    let mut open = StreamingCall::begin(&pair, "/").await;
    govern(&pair, "80/opaque", policy);
    open.ends().await;
    let before = connections.load(Relaxed);
    let response =
        one(pair.listen).await.send_request(post("/", text("set a 0 0 1"))).await.unwrap();
    let said = (response.status(), field(&response, "causeway-reason"));
    assert_eq!(said, (StatusCode::BAD_GATEWAY, "protocol-violation"));
    assert_eq!(connections.load(Relaxed), before, "the application heard none of it");
}

#[tokio::test]
async fn with_a_jwt_policy_opaque_traffic_passes_only_on_opaque_ports() {
    let pair = pair(echo(b"").await).await;
    let issuers = json!([super::tokens::Signer::new().named()]);
    let said = b"\x16\x03\x01";
    for (port, passes) in [("80", false), ("80/http", false), ("80/opaque", true)] {
        rule(&pair, port, &issuers, &json!([{ "action": "allow" }]));
        assert_eq!(
            ask(pair.listen, said).await.is_ok_and(|answer| answer == said),
            passes,
            "{port}"
        );
    }
}
