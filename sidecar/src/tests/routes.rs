//! Route rules: matching, filters, retries, timeouts and limits.

use super::mesh::{Node, Pair, SOON};
use super::requests::{
    Body, all, another, crashing, field, get, http, http_pair, one, post, text, web,
};
use causeway_control::CachedRoute;
use causeway_http::{HOP, REASON};
use causeway_model::{Revision, Route};
use futures_util::FutureExt;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Sets the route rules of the test service in the client's sidecar.
pub(super) fn rules(pair: &Pair, rules: &Value) {
    learns_rules(&pair.client, rules);
}

/// Sets the route rules of the test service in `node`.
pub(super) fn learns_rules(node: &Node, rules: &Value) {
    let spec = json!({ "parentRefs": [{ "name": "pay.shop" }], "rules": rules });
    let route = Arc::new(Route::from_json(&spec.to_string()).unwrap());
    let known = CachedRoute { name: "test.shop".parse().unwrap(), created: Revision(1), route };
    node.routes.send_modify(|routes| {
        Arc::make_mut(routes).set(&"pay.shop".parse().unwrap(), Arc::new(vec![known]));
    });
}

/// Another service, `new.shop`, on an instance of its own.
async fn canary(pair: &Pair, upstream: SocketAddr) -> Node {
    let node = another(pair, upstream).await;
    let offer = |instance| {
        let mut offer = pair.cluster.offer("pay");
        (offer.ports, offer.endpoints) = (http(), vec![pair.cluster.endpoint(instance)]);
        offer
    };
    pair.client.learns(vec![offer(2)]);
    pair.client.learns_of("new.shop", vec![offer(3)]);
    node
}

pub(super) async fn ask(
    sender: &mut SendRequest<Body>,
    request: Request<Body>,
) -> Response<Incoming> {
    sender.ready().await.unwrap();
    timeout(SOON, sender.send_request(request)).await.unwrap().unwrap()
}

/// Sends a request. Returns the status, and the reason if the mesh generated the response.
pub(super) async fn outcome(
    sender: &mut SendRequest<Body>,
    request: Request<Body>,
) -> (u16, String) {
    let response = ask(sender, request).await;
    let said = (response.status().as_u16(), field(&response, REASON.as_str()).to_owned());
    assert_eq!(field(&response, HOP.as_str()).is_empty(), said.1.is_empty());
    let _ = response.into_body().collect().await;
    said
}

pub(super) fn with(mut request: Request<Body>, name: &'static str, value: &str) -> Request<Body> {
    request.headers_mut().insert(name, value.parse().unwrap());
    request
}

#[tokio::test]
async fn requests_are_split_by_weight() {
    let pair = http_pair(web("a").await.0).await;
    let _new = canary(&pair, web("b").await.0).await;
    let split = |old: u32, new: u32| {
        let backends =
            json!([{ "name": "pay.shop", "weight": old }, { "name": "new.shop", "weight": new }]);
        let header = json!([{ "name": "x-new", "value": "yes" }]);
        rules(
            &pair,
            &json!([
                { "backendRefs": backends },
                { "matches": [{ "headers": header }], "backendRefs": [{ "name": "new.shop" }] }
            ]),
        );
    };
    let mut sender = one(pair.listen).await;
    for (old, new) in [(90, 10), (50, 50), (0, 1)] {
        split(old, new);
        let mut counts = [0_u32; 2];
        for _ in 0..200 {
            let response = ask(&mut sender, get("/")).await;
            counts[usize::from(field(&response, "x-asked").starts_with('b'))] += 1;
            all(response).await;
        }
        let expected = 200 * new / (old + new);
        assert!(counts[1].abs_diff(expected) <= 2, "{counts:?} for {old} to {new}");
    }
    split(1, 0);
    for (request, tag) in [
        (get("/"), "a"),
        (with(get("/"), "x-new", "yes"), "b"),
        (with(get("/"), "x-new", "no"), "a"),
    ] {
        let response = ask(&mut sender, request).await;
        assert!(field(&response, "x-asked").starts_with(tag));
        all(response).await;
    }
}

#[tokio::test]
async fn filters_modify_requests_and_responses() {
    let pair = http_pair(web("a").await.0).await;
    rules(
        &pair,
        &json!([{
            "matches": [{ "path": { "value": "/old" } }],
            "filters": [
                {
                    "requestHeaderModifier": {
                        "set": [{ "name": "x-set", "value": "1" }], "remove": ["x-gone"]
                    }
                },
                {
                    "responseHeaderModifier": {
                        "add": [{ "name": "x-added", "value": "2" }], "remove": ["x-hidden"]
                    }
                },
                {
                    "urlRewrite": {
                        "hostname": "inner.example", "path": { "replacePrefixMatch": "/new" }
                    }
                },
            ],
        }, {
            "matches": [{ "path": { "value": "/moved" } }],
            "filters": [{
                "requestRedirect": { "scheme": "https", "hostname": "a.org", "statusCode": 301 }
            }],
        }]),
    );
    let mut sender = one(pair.listen).await;
    let request = with(with(get("/x/..//old/%61?q=1"), "x-gone", "x"), "x-hidden", "x");
    let response = ask(&mut sender, request).await;
    assert_eq!(field(&response, "x-asked"), "a HTTP/1.1 GET /new/a?q=1");
    let fields = ["x-set", "x-gone", "x-added", "x-hidden", "host"]
        .map(|name| field(&response, name).to_owned());
    assert_eq!(fields, ["1", "", "2", "", "inner.example"]);
    all(response).await;

    let response = ask(&mut sender, get("/moved/a?b")).await;
    let said = (
        response.status().as_u16(),
        field(&response, "location"),
        field(&response, REASON.as_str()),
    );
    assert_eq!(said, (301, "https://a.org/moved/a?b", "redirected"));
    all(response).await;
    assert_eq!(outcome(&mut sender, get("/else")).await, (404, "no-route".into()));
    assert_eq!(outcome(&mut sender, get("/a%2fb")).await, (400, "bad-path".into()));
    // Without a route, requests pass unchanged.
    pair.client.routes.send_replace(Arc::default());
    let response = ask(&mut sender, get("/else//x")).await;
    assert_eq!(field(&response, "x-asked"), "a HTTP/1.1 GET /else//x");
}

#[tokio::test]
async fn a_path_that_no_rule_matches_on_arrives_unchanged() {
    let pair = http_pair(web("a").await.0).await;
    rules(&pair, &json!([{}]));
    // The second path cannot be normalized.
    for path in ["/a//%7eb/../c", "/a//%7eb/%2f/../c"] {
        let response = ask(&mut one(pair.listen).await, get(path)).await;
        assert_eq!(field(&response, "x-asked"), format!("a HTTP/1.1 GET {path}"));
    }
}

/// An application that responds to the nth request with the delay and status from `answer`. Returns
/// its address and a request counter.
pub(super) async fn scripted(
    answer: impl Fn(usize, &Request<Incoming>) -> (Duration, u16) + Clone + Send + Sync + 'static,
) -> (SocketAddr, Arc<AtomicUsize>) {
    let (listener, addr) = super::mesh::application().await;
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let answer = answer.clone();
            let counted = Arc::clone(&counted);
            tokio::spawn(async move {
                let service = service_fn(|request: Request<Incoming>| {
                    let (wait, status) = answer(counted.fetch_add(1, Relaxed), &request);
                    async move {
                        let said = request
                            .into_body()
                            .collect()
                            .await
                            .map(|body| body.to_bytes())
                            .unwrap_or_default();
                        tokio::time::sleep(wait).await;
                        let response = Response::builder().status(status).body(text(said)).unwrap();
                        Ok::<_, !>(response)
                    }
                });
                let builder = auto::Builder::new(TokioExecutor::new());
                let _ = builder.serve_connection(TokioIo::new(tcp), service).await;
            });
        }
    });
    (addr, count)
}

#[tokio::test]
async fn failures_are_retried_as_the_rule_allows() {
    // Every other request fails.
    let (addr, asked) =
        scripted(|count, _| (Duration::ZERO, if count % 2 == 0 { 503 } else { 200 })).await;
    let pair = http_pair(addr).await;
    let retry = |policy: Value| rules(&pair, &json!([{ "retry": policy }]));
    let plenty = json!({ "percent": 100, "minPerSecond": 1000 });
    let mut sender = one(pair.listen).await;
    let mut tries = async |request| {
        let before = asked.load(Relaxed);
        // Make the first attempt fail.
        asked.store(before + before % 2, Relaxed);
        let before = asked.load(Relaxed);
        let (status, reason) = outcome(&mut sender, request).await;
        assert_eq!(reason, "");
        (status, asked.load(Relaxed) - before)
    };
    retry(json!({ "on": ["5xx"], "budget": plenty }));
    assert_eq!(tries(get("/")).await, (200, 2));
    assert_eq!(tries(post("/", text("x"))).await, (503, 1), "it may have been carried out");
    retry(json!({ "on": ["5xx"], "idempotent": true, "budget": plenty }));
    assert_eq!(tries(post("/", text(vec![7; 50_000]))).await, (200, 2), "the body is said again");
    assert_eq!(tries(post("/", text(vec![7; 500_000]))).await, (503, 1), "a long one is not kept");
    retry(json!({ "on": ["connect-failure"], "budget": plenty }));
    assert_eq!(tries(get("/")).await, (503, 1), "that is no failure to connect");
    retry(json!({ "on": ["5xx"], "budget": { "percent": 0, "minPerSecond": 0 } }));
    assert_eq!(tries(get("/")).await, (503, 1), "the budget is spent");
}

#[tokio::test]
async fn a_closed_connection_is_retried() {
    let (addr, asked) = crashing().await;
    let pair = http_pair(addr).await;
    rules(&pair, &json!([{ "retry": { "attempts": 2, "on": ["reset-before-response"] } }]));
    let mut sender = one(pair.listen).await;
    assert_eq!(outcome(&mut sender, post("/", text("x"))).await, (502, "upstream-closed".into()));
    assert_eq!(asked.load(Relaxed), 1);
    assert_eq!(outcome(&mut sender, get("/")).await.0, 502);
    assert!(asked.load(Relaxed) >= 4, "the first and two more");
}

#[tokio::test]
async fn timeouts_apply_per_attempt_and_in_total() {
    let slow = |count, _: &Request<Incoming>| (if count == 0 { SOON } else { Duration::ZERO }, 200);
    let (addr, asked) = scripted(slow).await;
    let pair = http_pair(addr).await;
    let retry = json!({ "on": ["5xx"], "budget": { "minPerSecond": 1000 } });
    let timeouts =
        |timeouts: Value| rules(&pair, &json!([{ "timeouts": timeouts, "retry": retry }]));
    let mut sender = one(pair.listen).await;
    // The first attempt includes the handshake.
    timeouts(json!({ "backendRequest": "2s" }));
    assert_eq!(outcome(&mut sender, get("/")).await, (200, String::new()));
    assert_eq!(asked.swap(0, Relaxed), 2, "the second try was answered");
    timeouts(json!({ "request": "1s" }));
    let began = Instant::now();
    assert_eq!(outcome(&mut sender, get("/")).await, (504, "request-timeout".into()));
    assert!(began.elapsed() >= Duration::from_secs(1) && asked.load(Relaxed) == 1);
    assert_eq!(outcome(&mut sender, get("/")).await, (200, String::new()), "in time");
}

#[tokio::test]
async fn a_stalled_response_body_ends_at_the_timeout() {
    let (listener, addr) = super::mesh::application().await;
    tokio::spawn(async move {
        let mut open = Vec::new();
        while let Ok((mut tcp, _)) = listener.accept().await {
            let _ = tcp.read(&mut [0; 4096]).await;
            tcp.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nsome").await.unwrap();
            open.push(tcp);
        }
    });
    let pair = http_pair(addr).await;
    let begun = async |timeouts: Value| {
        rules(&pair, &json!([{ "timeouts": timeouts }]));
        let mut body = ask(&mut one(pair.listen).await, get("/")).await.into_body();
        let some = timeout(SOON, body.frame()).await.unwrap().unwrap().unwrap();
        assert_eq!(some.into_data().unwrap(), "some");
        body
    };
    let mut stays = begun(json!({ "backendRequest": "3s" })).await;
    let mut ends = begun(json!({ "backendResponse": "3s" })).await;
    assert!(timeout(SOON, ends.frame()).await.unwrap().unwrap().is_err());
    // This response started earlier and is still open.
    assert!(stays.frame().now_or_never().is_none());
}

#[tokio::test]
async fn a_grpc_deadline_is_propagated_to_the_next_hop() {
    let pair = http_pair(web("a").await.0).await;
    let mut sender = one(pair.listen).await;
    let call = |timeout| {
        with(with(get("/Chat/Talk"), "content-type", "application/grpc"), "grpc-timeout", timeout)
    };
    for (rule, caller, at_most) in [("5s", "30S", 5_000), ("30s", "4S", 4_000)] {
        rules(&pair, &json!([{ "timeouts": { "request": rule } }]));
        let response = ask(&mut sender, call(caller)).await;
        let told = field(&response, "grpc-timeout").strip_suffix('u').unwrap().parse().unwrap();
        let told = Duration::from_micros(told);
        let most = Duration::from_millis(at_most);
        assert!(told <= most && told > most / 2, "{told:?}");
        all(response).await;
    }
}

#[tokio::test]
async fn faults_are_injected_into_matching_requests() {
    let pair = http_pair(web("a").await.0).await;
    let fault = |fault: Value| {
        let mut fault = fault;
        fault["headers"] = json!([{ "name": "x-chaos", "type": "Present" }]);
        rules(&pair, &json!([{ "filters": [{ "faultInjection": fault }] }]));
    };
    let mut sender = one(pair.listen).await;
    let chaos = || with(get("/"), "x-chaos", "1");
    fault(json!({ "abort": { "statusCode": 418 } }));
    assert_eq!(outcome(&mut sender, chaos()).await, (418, "fault-injected".into()));
    assert_eq!(outcome(&mut sender, get("/")).await, (200, String::new()));
    fault(json!({ "abort": { "grpcStatus": "resource-exhausted" } }));
    let response = ask(&mut sender, with(chaos(), "content-type", "application/grpc")).await;
    assert_eq!((response.status().as_u16(), field(&response, "grpc-status")), (200, "8"));
    all(response).await;
    fault(json!({ "delay": { "duration": "150ms" } }));
    for (request, late) in [(chaos(), true), (get("/"), false)] {
        let began = Instant::now();
        assert_eq!(outcome(&mut sender, request).await.0, 200);
        assert!(!late || began.elapsed() >= Duration::from_millis(150));
    }
}

#[tokio::test]
async fn a_rate_limit_is_enforced_with_retry_after() {
    let pair = http_pair(web("a").await.0).await;
    rules(&pair, &json!([{ "rateLimit": { "requestsPerSecond": 1, "burst": 3 } }]));
    let mut sender = one(pair.listen).await;
    let mut outcomes = Vec::new();
    for _ in 0..5 {
        outcomes.push(outcome(&mut sender, get("/")).await.0);
    }
    assert_eq!(outcomes[..3], [200; 3]);
    assert!(outcomes.contains(&429), "{outcomes:?}");
    let response = ask(&mut sender, get("/")).await;
    if response.status() == StatusCode::TOO_MANY_REQUESTS {
        assert_eq!(
            (field(&response, REASON.as_str()), field(&response, "retry-after")),
            ("rate-limited", "1")
        );
    }
}

#[tokio::test]
async fn the_circuit_breaker_opens_and_probes() {
    let (addr, asked) =
        scripted(|count, _| (Duration::ZERO, if count < 3 { 500 } else { 200 })).await;
    let pair = http_pair(addr).await;
    rules(
        &pair,
        &json!([{ "circuitBreaker": { "consecutiveErrors": 3, "openFor": "300ms", "probes": 1 } }]),
    );
    let mut sender = one(pair.listen).await;
    for _ in 0..3 {
        assert_eq!(outcome(&mut sender, get("/")).await, (500, String::new()));
    }
    assert_eq!(outcome(&mut sender, get("/")).await, (503, "circuit-open".into()));
    assert_eq!(asked.load(Relaxed), 3, "nobody was asked");
    let back = async {
        while outcome(&mut sender, get("/")).await.0 != 200 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(SOON, back).await.unwrap();
    assert_eq!(outcome(&mut sender, get("/")).await.0, 200);
}

#[tokio::test]
async fn concurrent_requests_are_limited() {
    let (addr, asked) = scripted(|_, request| {
        (Duration::from_millis(if request.uri().path() == "/slow" { 500 } else { 0 }), 200)
    })
    .await;
    let pair = http_pair(addr).await;
    rules(&pair, &json!([{ "circuitBreaker": { "maxRequests": 1 } }]));
    let mut first = one(pair.listen).await;
    let mut second = one(pair.listen).await;
    let slow = tokio::spawn(async move { outcome(&mut first, get("/slow")).await });
    super::mesh::until("the first is under way", || asked.load(Relaxed) == 1).await;
    assert_eq!(outcome(&mut second, get("/")).await, (503, "max-requests".into()));
    assert_eq!(slow.await.unwrap().0, 200);
    assert_eq!(outcome(&mut second, get("/")).await.0, 200);

    // One more request may queue until the first completes.
    rules(&pair, &json!([{ "circuitBreaker": { "maxRequests": 1, "maxPendingRequests": 1 } }]));
    asked.store(0, Relaxed);
    let mut first = one(pair.listen).await;
    let mut third = one(pair.listen).await;
    let slow = tokio::spawn(async move { outcome(&mut first, get("/slow")).await });
    super::mesh::until("the first is under way", || asked.load(Relaxed) == 1).await;
    let (one, other) = tokio::join!(outcome(&mut second, get("/")), outcome(&mut third, get("/")));
    let mut ends = [one, other];
    ends.sort();
    assert_eq!(ends, [(200, String::new()), (503, "max-requests".into())]);
    assert_eq!((slow.await.unwrap().0, outcome(&mut third, get("/")).await.0), (200, 200));
}

#[tokio::test]
async fn opaque_connections_are_limited() {
    let pair = super::mesh::pair(web("a").await.0).await;
    super::protocol_detection::declare(&pair, "80/opaque", &[2]);
    let asks = async || {
        let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
        tcp.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let answered = matches!(timeout(SOON, tcp.read(&mut [0; 12])).await.unwrap(), Ok(12));
        (tcp, answered)
    };
    let (_first, answered) = asks().await;
    assert!(answered);
    rules(&pair, &json!([{ "circuitBreaker": { "maxConnections": 1 } }]));
    let (second, answered) = asks().await;
    assert!(answered, "the first was there before the rule");
    assert!(!asks().await.1, "the rule allows one");
    drop(second);
    timeout(SOON, async { while !asks().await.1 {} }).await.unwrap();
}

#[tokio::test]
async fn a_slow_request_is_hedged() {
    let long = Duration::from_millis(700);
    let slow =
        move |count, _: &Request<Incoming>| (if count == 0 { long } else { Duration::ZERO }, 200);
    let (addr, asked) = scripted(slow).await;
    let pair = http_pair(addr).await;
    let hedge =
        |budget: Value| rules(&pair, &json!([{ "hedge": { "after": "50ms", "budget": budget } }]));
    let mut sender = one(pair.listen).await;
    let mut takes = async |request| {
        asked.store(0, Relaxed);
        let began = Instant::now();
        assert_eq!(outcome(&mut sender, request).await, (200, String::new()));
        (asked.load(Relaxed), began.elapsed() >= long)
    };
    hedge(json!({ "minPerSecond": 1000 }));
    assert_eq!(takes(get("/")).await, (2, false), "the second one answers at once");
    assert_eq!(takes(post("/", text("x"))).await, (1, true), "it is not to be carried out twice");
    hedge(json!({ "percent": 0, "minPerSecond": 0 }));
    assert_eq!(takes(get("/")).await, (1, true), "the budget is spent");
}

#[tokio::test]
async fn requests_of_a_session_go_to_one_endpoint() {
    let pair = http_pair(web("a").await.0).await;
    let _other = another(&pair, web("b").await.0).await;
    rules(&pair, &json!([{ "sessionAffinity": { "cookie": "sid" } }]));
    let mut sender = one(pair.listen).await;
    let mut counts = [0; 2];
    for session in 0..40 {
        let mut tags = std::collections::BTreeSet::new();
        for _ in 0..5 {
            let response =
                ask(&mut sender, with(get("/"), "cookie", &format!("x=1; sid=s{session}"))).await;
            tags.insert(field(&response, "x-asked").starts_with('b'));
            all(response).await;
        }
        assert_eq!(tags.len(), 1, "session {session} went to both");
        counts[usize::from(tags.contains(&true))] += 1;
    }
    assert!(counts.iter().all(|count| *count > 5), "{counts:?}");
}

#[tokio::test]
async fn mirrored_requests_do_not_delay_the_original() {
    let pair = http_pair(web("a").await.0).await;
    let (addr, copied) =
        scripted(|_, request| (SOON, u16::from(request.method() == "POST") + 200)).await;
    let _new = canary(&pair, addr).await;
    let mirror = |percent: u32| {
        json!([
            { "requestMirror": { "backendRef": { "name": "new.shop" }, "percent": percent } }
        ])
    };
    let mut sender = one(pair.listen).await;
    rules(&pair, &json!([{ "filters": mirror(100) }]));
    for _ in 0..5 {
        let response = ask(&mut sender, post("/", text("hello"))).await;
        assert_eq!(all(response).await, "hello");
    }
    super::mesh::until("each has a copy", || copied.load(Relaxed) == 5).await;
    rules(&pair, &json!([{ "filters": mirror(0) }]));
    assert_eq!(outcome(&mut sender, get("/")).await.0, 200);
    assert_eq!(copied.load(Relaxed), 5);
}

#[tokio::test]
async fn adaptive_concurrency_limits_requests_in_flight() {
    let (addr, _) = scripted(|_, _| (Duration::from_millis(500), 200)).await;
    let pair = http_pair(addr).await;
    rules(&pair, &json!([{ "adaptiveConcurrency": true }]));
    let asked = (0..40).map(|_| async {
        let mut sender = one(pair.listen).await;
        outcome(&mut sender, get("/")).await
    });
    let outcomes = futures_util::future::join_all(asked).await;
    let refused = outcomes
        .iter()
        .filter(|(status, reason)| *status == 503 && reason == "concurrency-limit")
        .count();
    assert!((10..30).contains(&refused), "{outcomes:?}");
}

#[tokio::test]
async fn opaque_connections_follow_the_route() {
    let pair = http_pair(super::mesh::echo(b"a").await).await;
    let _new = canary(&pair, super::mesh::echo(b"b").await).await;
    rules(&pair, &json!([{ "backendRefs": [{ "name": "new.shop" }] }]));
    assert_eq!(super::mesh::ask(pair.listen, b"\x16\x03").await.unwrap(), b"b\x16\x03");
    pair.client.routes.send_replace(Arc::default());
    assert_eq!(super::mesh::ask(pair.listen, b"\x16\x03").await.unwrap(), b"a\x16\x03");
}
