//! Each kind of route rule affects the requests that it matches, and no others.

mod bad_instance;

use crate::http_fixtures::{Answer, Client, SLOW, Web};
use causeway_test_mesh::{Cluster, Mesh, SOON, Sidecar, is_measured, wait_until};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Time limit for a committed route change to take effect.
const WITHIN: Duration = Duration::from_secs(1);

/// `orders.shop` on two instances in `phx`, `orders-v2.shop` on one in `iad`, and a caller in each
/// cluster.
struct Shop {
    /// The callers in `iad` and `phx`.
    callers: [Sidecar; 2],
    new: Web,
    old: Vec<Web>,
    _served: Vec<Sidecar>,
    _clusters: (Cluster, Cluster),
    mesh: Mesh,
}

impl Shop {
    fn start(name: &str) -> Self {
        let mesh = Mesh::new(name);
        let (iad, phx) = mesh.pair(1);
        let old = vec![Web::start("v1-a"), Web::start("v1-b")];
        let new = Web::start("v2");
        let serve = |cluster, name: &str, port: &str, web: &Web| {
            mesh.sidecar(cluster, name).serve(port, web.addr()).start()
        };
        let served = vec![
            serve(&phx, "old-a", "orders.shop:80/http", &old[0]),
            serve(&phx, "old-b", "orders.shop:80/http", &old[1]),
            serve(&iad, "new", "orders-v2.shop:80/http", &new),
        ];
        for (service, own, other, healthy) in
            [("orders.shop", "phx", "iad", 2), ("orders-v2.shop", "iad", "phx", 1)]
        {
            mesh.ok(&["export", service, "--context", own]);
            mesh.wait_offer(other, service, own, healthy);
        }
        let caller = |cluster, name| mesh.sidecar(cluster, name).listen("orders.shop:80").start();
        let callers = [caller(&iad, "web-iad"), caller(&phx, "web-phx")];
        Self { callers, new, old, _served: served, _clusters: (iad, phx), mesh }
    }

    /// Applies `rules` to `orders.shop` in both clusters.
    fn apply(&self, rules: &Value) {
        apply(&self.mesh, &["iad", "phx"], rules);
    }

    fn client(&self, caller: usize) -> Client {
        Client::new(self.callers[caller].addr("orders.shop:80"))
    }

    fn ask(&self, line: &str, fields: &[(&str, &str)]) -> Answer {
        self.client(0).ask(line, fields)
    }

    /// The instances that serve twenty requests.
    fn tags(&self, fields: &[(&str, &str)]) -> BTreeSet<String> {
        let mut client = self.client(0);
        (0..20).map(|_| client.ask("GET /", fields).tag()).collect()
    }
}

/// Applies `rules` to `orders.shop` in `clusters`.
fn apply(mesh: &Mesh, clusters: &[&str], rules: &Value) {
    let spec = json!({ "parentRefs": [{ "name": "orders.shop" }], "rules": rules });
    let document = json!({
        "apiVersion": "causeway/v1", "kind": "Route", "metadata": { "name": "orders.shop" },
        "spec": spec
    });
    let file = mesh.path("route.json");
    std::fs::write(&file, document.to_string()).unwrap();
    for context in clusters {
        mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", context]);
    }
}

/// Whether the response takes at least `SLOW`.
fn takes_long(shop: &Shop, line: &str) -> bool {
    let began = Instant::now();
    assert_eq!(shop.ask(line, &[]).status, 200);
    began.elapsed() >= SLOW
}

/// Sends `count` concurrent requests and returns their sorted refusal reasons. The reason is empty
/// for an accepted request.
fn at_once(shop: &Shop, line: &str, count: usize) -> Vec<String> {
    let mut reasons: Vec<String> = std::thread::scope(|scope| {
        let asking = (0..count).map(|_| {
            let mut client = shop.client(0);
            scope.spawn(move || client.ask(line, &[]).reason().to_owned())
        });
        let asking: Vec<_> = asking.collect();
        asking.into_iter().map(|asking| asking.join().unwrap()).collect()
    });
    reasons.sort();
    reasons
}

type Check = fn(&Shop) -> bool;

/// Each case: its description, the rules, a check that they affect a matching request, and a check
/// that they do not affect another one.
fn rows() -> Vec<(&'static str, Value, Check, Check)> {
    let new = json!([{ "name": "orders-v2.shop" }]);
    let only = |path: &str, mut rule: Value| {
        rule["matches"] = json!([{ "path": { "value": path } }]);
        json!([rule, {}])
    };
    vec![
        (
            "a header chooses another service, in another cluster",
            json!([
                {
                    "matches": [{ "headers": [{ "name": "x-new", "value": "yes" }] }],
                    "backendRefs": new
                },
                {}
            ]),
            |shop| shop.ask("GET /", &[("x-new", "yes")]).tag() == "v2",
            |shop| shop.ask("GET /", &[("x-new", "no")]).tag().starts_with("v1"),
        ),
        (
            "a method and a query choose it",
            json!([
                {
                    "matches": [{
                        "method": "PUT", "queryParams": [{ "name": "v", "value": "2" }]
                    }],
                    "backendRefs": new
                },
                {}
            ]),
            |shop| shop.ask("PUT /?v=2", &[]).tag() == "v2",
            |shop| {
                shop.ask("GET /?v=2", &[]).tag() != "v2" && shop.ask("PUT /?v=3", &[]).tag() != "v2"
            },
        ),
        (
            "whole paths and patterns choose it",
            json!([{ "matches": [
                { "path": { "type": "Exact", "value": "/v2" } },
                { "path": { "type": "RegularExpression", "value": "/item/[0-9]+" } },
            ], "backendRefs": new }, {}]),
            |shop| ["GET /v2", "GET /item/12"].iter().all(|line| shop.ask(line, &[]).tag() == "v2"),
            |shop| {
                ["GET /v2/a", "GET /item/x"].iter().all(|line| shop.ask(line, &[]).tag() != "v2")
            },
        ),
        (
            "weights share requests between services and clusters",
            only(
                "/split",
                json!({ "backendRefs": [{ "name": "orders.shop" }, { "name": "orders-v2.shop" }] }),
            ),
            |shop| {
                let responses = (0..20).map(|_| shop.ask("GET /split", &[]));
                responses.filter(|response| response.tag() == "v2").count() == 10
            },
            |shop| (0..20).all(|_| shop.ask("GET /", &[]).tag() != "v2"),
        ),
        (
            "headers are changed",
            only(
                "/edit",
                json!({ "filters": [
                { "requestHeaderModifier": { "set": [{ "name": "x-set", "value": "1" }] } },
                { "responseHeaderModifier": { "set": [{ "name": "x-seen", "value": "2" }] } },
            ] }),
            ),
            |shop| {
                let answer = shop.ask("GET /edit", &[("x-set", "0")]);
                answer.body.contains("x-set: 1") && answer.field("x-seen") == "2"
            },
            |shop| {
                let answer = shop.ask("GET /", &[("x-set", "0")]);
                answer.body.contains("x-set: 0") && answer.field("x-seen").is_empty()
            },
        ),
        (
            "a path is rewritten",
            only(
                "/old",
                json!({
                    "filters": [{ "urlRewrite": { "path": { "replacePrefixMatch": "/new" } } }]
                }),
            ),
            |shop| shop.ask("GET /old/a?b", &[]).body.contains("GET /new/a?b"),
            |shop| shop.ask("GET /older/a", &[]).body.contains("GET /older/a"),
        ),
        (
            "a backend has changes of its own",
            json!([{ "backendRefs": [
                { "name": "orders.shop" },
                {
                    "name": "orders-v2.shop",
                    "filters": [{
                        "responseHeaderModifier": { "set": [{ "name": "x-seen", "value": "new" }] }
                    }],
                },
            ] }]),
            |shop| {
                let answers =
                    (0..20).map(|_| shop.ask("GET /", &[])).filter(|answer| answer.tag() == "v2");
                let seen: Vec<String> =
                    answers.map(|answer| answer.field("x-seen").to_owned()).collect();
                !seen.is_empty() && seen.iter().all(|seen| seen == "new")
            },
            |shop| {
                let mut answers =
                    (0..20).map(|_| shop.ask("GET /", &[])).filter(|answer| answer.tag() != "v2");
                answers.all(|answer| answer.field("x-seen").is_empty())
            },
        ),
        (
            "browsers are told what scripts from elsewhere may do",
            json!([
                {
                    "filters": [{
                        "cors": {
                            "allowOrigins": ["https://*.shop.example"],
                            "allowMethods": ["PUT"]
                        }
                    }]
                }
            ]),
            |shop| {
                let script = ("origin", "https://web.shop.example");
                let before =
                    shop.ask("OPTIONS /", &[script, ("access-control-request-method", "PUT")]);
                let answer = shop.ask("GET /", &[script]);
                let allowed =
                    [&before, &answer].map(|answer| answer.field("access-control-allow-origin"));
                (before.status, before.reason(), answer.status) == (200, "cors", 200)
                    && before.field("access-control-allow-methods") == "PUT"
                    && allowed == [script.1; 2]
            },
            |shop| {
                let answer = shop.ask("GET /", &[("origin", "https://other.example")]);
                answer.status == 200 && answer.field("access-control-allow-origin").is_empty()
            },
        ),
        (
            "clients are sent elsewhere",
            only("/moved", json!({ "filters": [{ "requestRedirect": { "hostname": "a.org" } }] })),
            |shop| {
                let answer = shop.ask("GET /moved", &[]);
                answer.status == 302
                    && answer.field("location").starts_with("http://a.org")
                    && answer.reason() == "redirected"
            },
            |shop| shop.ask("GET /", &[]).status == 200,
        ),
        (
            "a slow answer is not waited for",
            json!([{ "timeouts": { "request": "250ms" } }]),
            |shop| {
                let answer = shop.ask("GET /slow", &[]);
                (answer.status, answer.reason()) == (504, "request-timeout")
            },
            |shop| shop.ask("GET /", &[]).status == 200,
        ),
        (
            "what fails is tried again",
            json!([
                { "retry": { "on": ["5xx"], "attempts": 3, "budget": { "minPerSecond": 100 } } }
            ]),
            |shop| shop.ask("GET /flaky", &[]).status == 200,
            |shop| shop.ask("POST /flaky", &[]).status == 503,
        ),
        (
            "another instance is asked when the first takes long",
            json!([{ "hedge": { "after": "50ms", "budget": { "minPerSecond": 100 } } }]),
            |shop| {
                let quick = (0..4).all(|_| !takes_long(shop, "GET /lame"));
                quick && shop.old[0].asked("/lame") > 0
            },
            // A non-idempotent request is not hedged, so it is slow once the slow instance is
            // picked again.
            |shop| {
                let began = Instant::now();
                std::iter::repeat_with(|| takes_long(shop, "POST /lame"))
                    .take_while(|_| began.elapsed() < SOON)
                    .any(|long| long)
            },
        ),
        (
            "only so many requests are under way",
            only("/slow", json!({ "circuitBreaker": { "maxRequests": 1 } })),
            |shop| at_once(shop, "GET /slow", 2) == ["", "max-requests"],
            |shop| at_once(shop, "GET /", 2) == ["", ""],
        ),
        (
            "as many are under way as are answered without a queue",
            only("/slow", json!({ "adaptiveConcurrency": true })),
            |shop| {
                at_once(shop, "GET /slow", 40).iter().any(|reason| reason == "concurrency-limit")
            },
            |shop| at_once(shop, "GET /", 40).iter().all(String::is_empty),
        ),
        (
            "trouble is made",
            json!([
                {
                    "filters": [{
                        "faultInjection": {
                            "abort": { "statusCode": 418 },
                            "headers": [{ "name": "x-chaos", "value": "1" }]
                        }
                    }]
                }
            ]),
            |shop| shop.ask("GET /", &[("x-chaos", "1")]).reason() == "fault-injected",
            |shop| shop.ask("GET /", &[]).status == 200,
        ),
        (
            "more than a rate is refused",
            only("/few", json!({ "rateLimit": { "requestsPerSecond": 1, "burst": 2 } })),
            |shop| (0..10).any(|_| shop.ask("GET /few", &[]).reason() == "rate-limited"),
            |shop| (0..10).all(|_| shop.ask("GET /", &[]).status == 200),
        ),
        (
            "more than a client's rate is refused by the service",
            only(
                "/few",
                json!({ "rateLimit": { "requestsPerSecond": 1, "burst": 2, "per": "client" } }),
            ),
            |shop| {
                (0..20).map(|_| shop.ask("GET /few", &[])).any(|answer| {
                    answer.reason() == "rate-limited"
                        && answer.field("causeway-hop") == "server-sidecar"
                })
            },
            |shop| (0..20).all(|_| shop.ask("GET /", &[]).status == 200),
        ),
        (
            "the next hop has no longer than the first caller waits",
            only("/first", json!({ "timeouts": { "request": "500ms" } })),
            |shop| {
                // Copy the first request's deadline header to a second request, as an application
                // would.
                let first = shop.ask("GET /first", &[]);
                let until =
                    first.body.lines().find_map(|line| line.strip_prefix("causeway-deadline: "));
                until.is_some_and(|until| {
                    let second = shop.client(1).ask("GET /slow", &[("causeway-deadline", until)]);
                    (second.status, second.reason()) == (504, "request-timeout")
                })
            },
            |shop| shop.client(1).ask("GET /slow", &[]).status == 200,
        ),
        (
            "a service that fails is left alone",
            only("/fail", json!({ "circuitBreaker": { "consecutiveErrors": 3, "openFor": "1m" } })),
            |shop| (0..10).any(|_| shop.ask("GET /fail", &[]).reason() == "circuit-open"),
            |shop| shop.ask("GET /", &[]).status == 200,
        ),
        (
            "requests are copied",
            only(
                "/copied",
                json!({
                    "filters": [{ "requestMirror": { "backendRef": { "name": "orders-v2.shop" } } }]
                }),
            ),
            |shop| {
                let before = shop.new.asked("/copied");
                shop.ask("GET /copied", &[]).tag().starts_with("v1") && {
                    let until = Instant::now() + WITHIN;
                    while shop.new.asked("/copied") == before && Instant::now() < until {
                        std::thread::sleep(Duration::from_millis(5));
                    }
                    shop.new.asked("/copied") > before
                }
            },
            |shop| shop.ask("GET /", &[]).status == 200 && shop.new.asked("/") == 0,
        ),
        (
            "a session has one instance",
            json!([{ "sessionAffinity": { "header": "x-user" } }]),
            |shop| shop.tags(&[("x-user", "ann")]).len() == 1,
            // A hundred other users are spread over both instances.
            |shop| {
                let users =
                    (0..100).map(|n| shop.ask("GET /", &[("x-user", &format!("user-{n}"))]).tag());
                users.collect::<BTreeSet<_>>().len() == 2
            },
        ),
    ]
}

#[test]
fn each_kind_of_rule_affects_only_matching_requests() {
    let shop = Shop::start("routes");
    wait_until(SOON, "both instances answer", || shop.tags(&[]).len() == 2);
    for (what, rules, holds, spares) in rows() {
        shop.new.forget();
        shop.apply(&rules);
        let took = wait_until(WITHIN + SOON, what, || holds(&shop));
        println!("{what}: after {took:?}");
        assert!(spares(&shop), "{what}: another request was changed, too");
    }
    let text = shop.mesh.ok(&["get", "routes", "--context", "iad"]);
    assert!(text.contains("orders.shop"), "{text}");
    for context in ["iad", "phx"] {
        shop.mesh.ok(&["delete", "route", "orders.shop", "--context", context]);
    }
    wait_until(SOON, "nothing is left of the routes", || {
        shop.tags(&[("x-user", "ann")]).len() == 2
    });
}

#[test]
fn per_client_rate_limits_come_from_the_cluster_of_the_service() {
    let shop = Shop::start("client-limits");
    let limited = || {
        let mut client = shop.client(0);
        (0..20).map(|_| client.ask("GET /", &[])).any(|answer| answer.status == 429)
    };
    let seen =
        json!([{ "responseHeaderModifier": { "set": [{ "name": "x-seen", "value": "1" }] } }]);
    let limit = json!({ "requestsPerSecond": 1, "burst": 1, "per": "client" });
    let rules = json!([{ "rateLimit": limit, "filters": seen }]);
    apply(&shop.mesh, &["iad"], &rules);
    wait_until(SOON, "the caller follows its cluster's route", || {
        shop.ask("GET /", &[]).field("x-seen") == "1"
    });
    assert!(!limited(), "the caller's cluster limits nobody at a service of another one");
    apply(&shop.mesh, &["phx"], &rules);
    let took = wait_until(SOON, "the service's cluster limits callers from others", limited);
    println!("clients are limited after {took:?}");
    assert!(took < WITHIN || !is_measured(), "{took:?}");
}

/// Sends `count` requests. Returns the new service's share and the number of failures.
fn share(client: &mut Client, count: u32) -> (f64, u32) {
    let mut new = 0;
    let mut failed = 0;
    for _ in 0..count {
        let answer = client.ask("GET /", &[]);
        failed += u32::from(answer.status != 200);
        new += u32::from(answer.tag() == "v2");
    }
    (f64::from(new) / f64::from(count), failed)
}

fn split(old: u32, new: u32) -> Value {
    json!([
        {
            "backendRefs": [
                { "name": "orders.shop", "weight": old },
                { "name": "orders-v2.shop", "weight": new }
            ]
        }
    ])
}

#[test]
fn a_canary_gets_its_share_and_a_change_under_load_fails_nothing() {
    let shop = Shop::start("canary");
    shop.apply(&split(90, 10));
    let callers = [0, 1];
    let (many, few) = if is_measured() { (10_000, 2_000) } else { (500, 500) };
    for (caller, count) in [(0, many), (1, few)] {
        let mut client = shop.client(caller);
        wait_until(SOON, "the canary is asked", || share(&mut client, 50).0 > 0.0);
        let (new, failed) = share(&mut client, count);
        println!("caller {caller}: {new} of the requests, {failed} failed");
        assert!((new - 0.1).abs() < 0.01 && failed == 0, "{new} {failed}");
    }
    let changed = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let load = callers.map(|caller| {
            let changed = &changed;
            let mut client = shop.client(caller);
            scope.spawn(move || {
                let mut failed = 0;
                let mut late = None;
                let mut since = None;
                // The new weights must apply within a second of the change.
                while since.is_none_or(|since: Instant| since.elapsed() < WITHIN) {
                    failed += share(&mut client, 100).1;
                    if changed.load(Relaxed) {
                        since.get_or_insert_with(Instant::now);
                    }
                }
                let (new, more) = share(&mut client, few);
                if (new - 0.5).abs() >= 0.01 {
                    late = Some(new);
                }
                (failed + more, late)
            })
        });
        shop.apply(&split(50, 50));
        changed.store(true, Relaxed);
        for load in load {
            assert_eq!(
                load.join().unwrap(),
                (0, None),
                "failed requests, and a share that is not the new one"
            );
        }
    });
}
