//! Per-client rate limits, which the server's sidecar enforces.

use super::mesh::{Node, Pair, SOON, Setup, WINDOW, until};
use super::requests::{all, another, field, get, http, http_pair, one, web};
use super::routes::{ask, learns_rules, outcome, rules, with};
use causeway_http::{HOP, REASON};
use serde_json::json;
use std::net::SocketAddr;
use std::time::Instant;

/// Starts another client with the identity `account`. Returns it and its listen address for the
/// test service.
async fn caller(pair: &Pair, instance: u64, account: &str) -> (Node, SocketAddr) {
    let node = Setup {
        forwarder: &pair.forwarder,
        cluster: &pair.cluster,
        instance,
        account,
        trusts: &[&pair.cluster],
        upstream: None,
        direct: false,
        window: WINDOW,
    };
    let node = node.start().await;
    let mut offer = pair.cluster.offer("pay");
    (offer.ports, offer.endpoints) = (http(), vec![pair.cluster.endpoint(2)]);
    node.learns(vec![offer]);
    let listen = node.listen();
    (node, listen)
}

#[tokio::test]
async fn replicas_of_a_client_share_one_rate_limit() {
    let pair = http_pair(web("a").await.0).await;
    let (_replica, replica) = caller(&pair, 4, "web").await;
    let (_other, other) = caller(&pair, 5, "cart").await;
    // Only the server's sidecar has the route, so the limit does not depend on the client's.
    let few = json!({ "requestsPerSecond": 1, "burst": 4, "per": "client" });
    learns_rules(
        &pair.server,
        &json!([{ "matches": [{ "path": { "value": "/few" } }], "rateLimit": few }, {}]),
    );
    let mut first = one(pair.listen).await;
    let mut second = one(replica).await;
    let mut third = one(other).await;
    let began = Instant::now();
    let mut passed = 0;
    for _ in 0..10 {
        for sender in [&mut first, &mut second] {
            match outcome(sender, get("/few")).await {
                (200, _) => passed += 1,
                refused => assert_eq!(refused, (429, "rate-limited".into())),
            }
        }
    }
    let most = 4 + began.elapsed().as_secs() + 1;
    assert!((4..=most).contains(&passed), "{passed} passed, at most {most} may");
    for _ in 0..4 {
        assert_eq!(outcome(&mut third, get("/few")).await.0, 200, "another client");
        assert_eq!(outcome(&mut first, get("/")).await.0, 200, "another path");
    }
    // This path normalizes to `/few`.
    let refusal = async {
        loop {
            let response = ask(&mut first, get("/x/..//f%65w")).await;
            if response.status() != 200 {
                return response;
            }
            all(response).await;
        }
    };
    let response = tokio::time::timeout(SOON, refusal).await.unwrap();
    let said = [REASON.as_str(), HOP.as_str(), "retry-after"]
        .map(|name| field(&response, name).to_owned());
    assert_eq!(said, ["rate-limited", "server-sidecar", "1"]);
    all(response).await;
    // Applications interpret this path in different ways, so only rules without a path match apply.
    assert_eq!(outcome(&mut first, get("/few%2f")).await, (200, String::new()));
    let refusal = async {
        loop {
            let call = with(get("/few"), "content-type", "application/grpc");
            let response = ask(&mut first, call).await;
            let status = field(&response, "grpc-status").to_owned();
            all(response).await;
            if !status.is_empty() {
                return status;
            }
        }
    };
    assert_eq!(tokio::time::timeout(SOON, refusal).await.unwrap(), "8", "RESOURCE_EXHAUSTED");
}

#[tokio::test]
async fn the_client_sidecar_does_not_apply_per_client_limits() {
    let pair = http_pair(web("a").await.0).await;
    rules(&pair, &json!([{ "rateLimit": { "requestsPerSecond": 1, "per": "client" } }]));
    let mut sender = one(pair.listen).await;
    for _ in 0..5 {
        assert_eq!(outcome(&mut sender, get("/")).await, (200, String::new()));
    }
}

#[tokio::test]
async fn a_rate_limited_request_is_not_retried_elsewhere() {
    let pair = http_pair(web("a").await.0).await;
    // This endpoint has no limit.
    let _other = another(&pair, web("b").await.0).await;
    let plenty = json!({ "percent": 100, "minPerSecond": 1000 });
    let retry = json!({
        "attempts": 5, "on": ["5xx"], "codes": [429], "grpcCodes": ["resource-exhausted"],
        "budget": plenty
    });
    rules(&pair, &json!([{ "retry": retry }]));
    learns_rules(
        &pair.server,
        &json!([{ "rateLimit": { "requestsPerSecond": 1, "per": "client" } }]),
    );
    let mut sender = one(pair.listen).await;
    let refused = async {
        let mut refused = 0;
        while refused < 3 {
            let (status, reason) = outcome(&mut sender, get("/")).await;
            refused += u32::from((status, reason.as_str()) == (429, "rate-limited"));
        }
    };
    tokio::time::timeout(SOON, refused)
        .await
        .expect("refusals, in place of answers of the other one");
    let counted = "destination=\"pay.shop\",reason=\"rate-limited\"} 3\n";
    until("they are counted", || pair.server.text().contains(counted)).await;
}
