//! Deadline propagation to the application and to the next hop.

use super::mesh::{SOON, application, until};
use super::requests::{Body, all, get, http_pair, one, text};
use super::routes::{ask, outcome, rules, scripted, with};
use causeway_policy::route::{DEADLINE_HEADER, TIMEOUT_HEADER};
use causeway_runtime::clock::unix_now_ms;
use http::{HeaderMap, Request, Response};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::json;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

/// Parses the header `name` as milliseconds.
fn millis(fields: &HeaderMap, name: &http::HeaderName) -> Option<u64> {
    fields.get(name).and_then(|value| value.to_str().ok()?.parse().ok())
}

#[tokio::test]
async fn the_application_receives_the_deadline() {
    let seen = Arc::new(Mutex::new(HeaderMap::new()));
    let sees = Arc::clone(&seen);
    let (addr, _) = scripted(move |_, request| {
        *sees.lock().unwrap() = request.headers().clone();
        (Duration::ZERO, 200)
    })
    .await;
    let pair = http_pair(addr).await;
    let mut sender = one(pair.listen).await;
    // Route timeout, client timeout, effective timeout.
    for (rule, caller, most) in [
        (None, None, None),
        (Some("5s"), None, Some(5_000)),
        (Some("5s"), Some("2000"), Some(2_000)),
        (Some("5s"), Some("60000"), Some(5_000)),
        (None, Some("2000"), Some(2_000)),
        (Some("5s"), Some("soon"), Some(5_000)),
        (Some("5s"), Some("0"), Some(5_000)),
        (None, Some("-1"), None),
        (None, Some("999999999999999"), Some(999_999_999_999_999)),
        (None, Some("99999999999999999999"), None),
    ] {
        match rule {
            Some(rule) => rules(&pair, &json!([{ "timeouts": { "request": rule } }])),
            None => drop(pair.client.routes.send_replace(Arc::default())),
        }
        let request = match caller {
            Some(caller) => with(get("/"), "causeway-timeout-ms", caller),
            None => get("/"),
        };
        assert_eq!(outcome(&mut sender, request).await.0, 200);
        let fields = seen.lock().unwrap().clone();
        let now = unix_now_ms();
        let told = (millis(&fields, &TIMEOUT_HEADER), millis(&fields, &DEADLINE_HEADER));
        match most {
            Some(most) => {
                let left = told.0.unwrap();
                let at = told.1.unwrap();
                assert!(left <= most && left > most / 2, "{left} of {most}");
                assert!(at <= now + most && at > now + most / 2, "{at} at {now}, of {most}");
            }
            None => assert_eq!(told, (None, None)),
        }
    }
}

#[tokio::test]
async fn an_expired_request_is_not_sent() {
    let (addr, asked) = scripted(|_, _| (Duration::ZERO, 200)).await;
    let pair = http_pair(addr).await;
    let mut sender = one(pair.listen).await;
    let over = (unix_now_ms() - 1).to_string();
    for routed in [false, true] {
        if routed {
            rules(&pair, &json!([{}]));
        }
        let late = || with(get("/"), "causeway-deadline", &over);
        assert_eq!(outcome(&mut sender, late()).await, (504, "request-timeout".into()));
        assert_eq!(asked.load(Relaxed), usize::from(routed));
        assert_eq!(outcome(&mut sender, get("/")).await.0, 200);
    }
}

#[tokio::test]
async fn envoys_per_try_timeout_header_ends_nothing() {
    let (addr, _) = scripted(|_, _| (Duration::from_millis(300), 200)).await;
    let pair = http_pair(addr).await;
    let hurried = with(get("/"), "x-envoy-expected-rq-timeout-ms", "50");
    assert_eq!(outcome(&mut one(pair.listen).await, hurried).await.0, 200);
}

#[tokio::test]
async fn a_very_short_deadline_ejects_no_endpoint() {
    let (addr, _) = scripted(|_, _| (Duration::from_millis(300), 200)).await;
    let pair = http_pair(addr).await;
    rules(&pair, &json!([{ "circuitBreaker": { "consecutiveErrors": 1, "openFor": "1m" } }]));
    let mut sender = one(pair.listen).await;
    assert_eq!(outcome(&mut sender, get("/")).await.0, 200);
    for _ in 0..3 {
        let hurried = with(get("/"), "causeway-timeout-ms", "20");
        assert_eq!(outcome(&mut sender, hurried).await, (504, "request-timeout".into()));
    }
    assert_eq!(outcome(&mut sender, get("/")).await.0, 200);
    assert!(!pair.client.text().contains("balance_ejections_total{"), "{}", pair.client.text());
}

#[tokio::test]
async fn an_endpoint_that_misses_a_fair_deadline_is_ejected() {
    let (addr, _) = scripted(|_, _| (Duration::from_secs(60), 200)).await;
    let pair = http_pair(addr).await;
    rules(&pair, &json!([{ "circuitBreaker": { "consecutiveErrors": 1, "openFor": "1m" } }]));
    let mut sender = one(pair.listen).await;
    let patient = || with(get("/"), "causeway-timeout-ms", "300");
    assert_eq!(outcome(&mut sender, patient()).await, (504, "request-timeout".into()));
    assert_eq!(outcome(&mut sender, patient()).await, (503, "circuit-open".into()));
}

#[tokio::test]
async fn the_server_enforces_the_deadline_without_a_cancellation() {
    let (listener, addr) = application().await;
    let taken = Arc::new(Mutex::new(None));
    let ended = Arc::new(Mutex::new(None));
    let takes = Arc::clone(&taken);
    let ends = Arc::clone(&ended);
    tokio::spawn(async move {
        let (mut tcp, _) = listener.accept().await.unwrap();
        assert!(tcp.read(&mut [0; 4096]).await.unwrap() > 0);
        *takes.lock().unwrap() = Some(Instant::now());
        // Never respond.
        while tcp.read(&mut [0; 4096]).await.is_ok_and(|count| count > 0) {}
        *ends.lock().unwrap() = Some(Instant::now());
    });
    let pair = http_pair(addr).await;
    rules(&pair, &json!([{ "timeouts": { "request": "3s" } }]));
    let mut sender = one(pair.listen).await;
    let asking = tokio::spawn(async move { outcome(&mut sender, get("/")).await });
    until("the application has the request", || taken.lock().unwrap().is_some()).await;
    pair.forwarder.cut(true);
    assert_eq!(asking.await.unwrap(), (504, "request-timeout".into()));
    until("the application is rid of it", || ended.lock().unwrap().is_some()).await;
    let took = ended.lock().unwrap().unwrap() - taken.lock().unwrap().unwrap();
    assert!(took < Duration::from_secs(10), "{took:?}");
    pair.forwarder.cut(false);
    let counted = "destination=\"pay.shop\",reason=\"deadline-exceeded\"} 1\n";
    until("it is counted", || pair.server.text().contains(counted)).await;
}

/// An application that spends `WORK` on `/first`, then requests `/second` from `next` with the
/// deadline headers it received. It never responds to `/second`.
async fn chain(
    next: Arc<Mutex<Option<SocketAddr>>>,
    seen: Arc<Mutex<Vec<HeaderMap>>>,
) -> SocketAddr {
    let (listener, addr) = application().await;
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let next = Arc::clone(&next);
            let seen = Arc::clone(&seen);
            let answer = service_fn(move |request: Request<Incoming>| {
                let next = *next.lock().unwrap();
                let seen = Arc::clone(&seen);
                async move {
                    seen.lock().unwrap().push(request.headers().clone());
                    if request.uri().path() != "/first" {
                        std::future::pending::<()>().await;
                    }
                    tokio::time::sleep(WORK).await;
                    let mut second: Request<Body> = get("/second");
                    for name in [TIMEOUT_HEADER, DEADLINE_HEADER] {
                        let copied = request.headers().get(&name).cloned();
                        second.headers_mut().extend(copied.map(|value| (name, value)));
                    }
                    let answer = ask(&mut one(next.unwrap()).await, second).await;
                    let status = answer.status();
                    all(answer).await;
                    Ok::<_, !>(Response::builder().status(status).body(text("")).unwrap())
                }
            });
            let connection = hyper::server::conn::http1::Builder::new();
            tokio::spawn(connection.serve_connection(TokioIo::new(tcp), answer));
        }
    });
    addr
}

const WORK: Duration = Duration::from_millis(600);

#[tokio::test]
async fn the_next_hop_inherits_the_deadline() {
    let next = Arc::default();
    let seen = Arc::default();
    let pair = http_pair(chain(Arc::clone(&next), Arc::clone(&seen)).await).await;
    *next.lock().unwrap() = Some(pair.listen);
    // The second hop has no timeout of its own.
    let first =
        json!({ "matches": [{ "path": { "value": "/first" } }], "timeouts": { "request": "4s" } });
    rules(&pair, &json!([first, {}]));
    let mut sender = one(pair.listen).await;
    let began = Instant::now();
    assert_eq!(timeout(SOON, outcome(&mut sender, get("/first"))).await.unwrap().0, 504);
    assert!(began.elapsed() >= Duration::from_secs(4));
    let seen = seen.lock().unwrap();
    let [first, second] = &seen[..] else { panic!("{seen:?}") };
    let left = [first, second].map(|fields| millis(fields, &TIMEOUT_HEADER).unwrap());
    // The second request gets only the time left over from the first.
    assert!(left[0] <= 4_000 && left[1] <= left[0] - 500, "{left:?}");
}
