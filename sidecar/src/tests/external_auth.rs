//! External authorization: the headers of unchecked requests, and the end of checks.

use super::mesh::{Node, Pair, Pod, SOON, application};
use super::plaintext::{self, send};
use super::requests::{another, field, get, http, http_pair, one, post, text, two, web};
use super::routes::{outcome, rules, with};
use causeway_model::ServiceName;
use causeway_policy::{AccessRules, InboundPolicy};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

fn server(name: &str) -> Value {
    let http = json!({ "path": "/c", "allowedResponseHeaders": ["x-user"] });
    let backend = json!({ "name": name, "port": 80 });
    json!({ "protocol": "HTTP", "backendRef": backend, "timeout": "10m", "http": http })
}

/// A policy by which `service` asks the server `asks`, except for one path.
fn policy(service: &str, asks: &str, except: &str) -> Value {
    let check = json!({ "server": server(asks), "except": [{ "paths": [except] }] });
    json!({ "service": service, "externalAuth": check })
}

fn protect(node: &Node, service: &str, asks: &str, except: &str) {
    let policy = serde_json::from_value(policy(service, asks, except)).unwrap();
    let service: ServiceName = service.parse().unwrap();
    let name = "a.b".parse().unwrap();
    let rules = AccessRules::for_service(&service, [(&name, &policy)], Arc::default());
    let served = [(service.clone(), http())].into();
    let access = [(service, rules)].into();
    let policy = InboundPolicy::new("iad.mesh".parse().unwrap(), served, [].into(), access);
    node.exports.send_replace(Arc::new(policy));
}

/// A pair, and a node that serves `new.shop` from `upstream`. All can call both services.
async fn with_server(upstream: SocketAddr) -> (Pair, Node) {
    add_server(http_pair(web("a").await.0).await, upstream).await
}

async fn add_server(pair: Pair, upstream: SocketAddr) -> (Pair, Node) {
    let other = another(&pair, upstream).await;
    let offers = |instance| {
        let mut offer = pair.cluster.offer("pay");
        (offer.ports, offer.endpoints) = (http(), vec![pair.cluster.endpoint(instance)]);
        vec![offer]
    };
    for node in [&pair.client, &pair.server, &other] {
        node.learns(offers(2));
        node.learns_of("pay.shop", offers(2));
        node.learns_of("new.shop", offers(3));
    }
    (pair, other)
}

#[tokio::test]
async fn an_unchecked_request_loses_the_headers_of_the_server() {
    let pod = Pod::start(plaintext::web().await, "plaintext = 'enforce'").await;
    pod.policies(Some(&[policy("new.shop", "auth.shop", "/public")]));
    for addr in [pod.through_mesh("new.shop", 80).await, pod.plain] {
        let request = with(with(get("/public"), "x-user", "forged"), "x-other", "kept");
        let response = send(addr, request).await;
        assert_eq!(response.status(), 200, "{response:?}");
        assert_eq!([field(&response, "x-user"), field(&response, "x-other")], ["", "kept"]);
    }
}

#[tokio::test]
async fn servers_that_protect_each_other_nest_at_most_three_checks() {
    let (pair, other) = with_server(web("b").await.0).await;
    let mut sender = one(pair.listen).await;
    // each check adds a prefix to the path
    for (last, expected) in [("/c/c/c/x", (200, "")), ("/c/c/c/c/x", (503, "auth-unavailable"))] {
        protect(&pair.server, "pay.shop", "new.shop", last);
        protect(&other, "new.shop", "pay.shop", last);
        let (status, reason) = outcome(&mut sender, get("/x")).await;
        assert_eq!((status, reason.as_str()), expected);
    }
}

#[tokio::test]
async fn a_check_ends_when_the_client_leaves() {
    let (silent, addr) = application().await;
    let (pair, _other) = with_server(addr).await;
    protect(&pair.server, "pay.shop", "new.shop", "/public");
    let mut sender = two(pair.listen).await;
    let response = sender.send_request(post("http://pay.shop.mesh/x", text("")));
    let (mut check, _) = timeout(SOON, silent.accept()).await.unwrap().unwrap();
    drop(response);
    let _closed = timeout(SOON, check.read_to_end(&mut Vec::new())).await.unwrap();
}

#[tokio::test]
async fn the_timeout_of_a_route_includes_its_check() {
    let (_silent, addr) = application().await;
    let (pair, _other) = with_server(addr).await;
    let filters = json!([{ "externalAuth": server("new.shop") }]);
    rules(&pair, &json!([{ "filters": filters, "timeouts": { "request": "100ms" } }]));
    let mut sender = one(pair.listen).await;
    assert_eq!(outcome(&mut sender, get("/")).await, (504, "request-timeout".into()));
}

#[tokio::test]
async fn a_check_may_outlast_the_connect_timeout_and_uses_up_the_time_left() {
    let (app, app_addr) = application().await;
    let (slow, slow_addr) = application().await;
    let (pair, _other) = add_server(http_pair(app_addr).await, slow_addr).await;
    protect(&pair.server, "pay.shop", "new.shop", "/public");
    let mut sender = one(pair.listen).await;
    let mut response = pin!(sender.send_request(with(get("/"), "causeway-timeout-ms", "60000")));
    let (mut check, _) = timeout(SOON, slow.accept()).await.unwrap().unwrap();
    let early = timeout(Duration::from_secs(6), &mut response).await;
    assert!(early.is_err(), "{early:?}");

    check.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
    let (request, _) = timeout(SOON, app.accept()).await.unwrap().unwrap();
    let mut lines = BufReader::new(request).lines();
    let left: u64 = loop {
        let line = timeout(SOON, lines.next_line()).await.unwrap().unwrap().unwrap();
        if let Some(value) = line.strip_prefix("causeway-timeout-ms: ") {
            break value.parse().unwrap();
        }
    };
    assert!(left <= 54_000, "{left}");
}
