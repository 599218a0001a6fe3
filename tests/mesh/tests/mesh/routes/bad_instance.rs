//! Clients hardly notice one failing or slow instance among ten.

use super::apply;
use crate::http_fixtures::{Client, Web};
use causeway_test_mesh::{Cluster, Mesh, SOON, Sidecar, is_measured, skip, wait_until};
use serde_json::json;
use std::time::{Duration, Instant};

/// Ten instances, of which one is bad.
const POOL: usize = 10;

/// `orders.shop` on ten instances, and a caller in the same cluster.
struct TenInstances {
    webs: Vec<Web>,
    caller: Sidecar,
    _served: Vec<Sidecar>,
    _cluster: Cluster,
    mesh: Mesh,
}

impl TenInstances {
    fn start(name: &str) -> Self {
        let mesh = Mesh::new(name);
        let cluster = mesh.cluster("iad").gateways(1).start();
        let webs: Vec<Web> =
            (0..POOL).map(|n| Web::start(if n == 0 { "bad" } else { "good" })).collect();
        let serve = |(n, web): (usize, &Web)| {
            mesh.sidecar(&cluster, &format!("pool-{n}"))
                .serve("orders.shop:80/http", web.addr())
                .start()
        };
        let served = webs.iter().enumerate().map(serve).collect();
        let caller = mesh.sidecar(&cluster, "web").listen("orders.shop:80").start();
        Self { webs, caller, _served: served, _cluster: cluster, mesh }
    }

    fn client(&self) -> Client {
        Client::new(self.caller.addr("orders.shop:80"))
    }

    /// The number of requests for `path` at the bad instance, and in total.
    fn asked(&self, path: &str) -> (usize, usize) {
        (self.webs[0].asked(path), self.webs.iter().map(|web| web.asked(path)).sum())
    }
}

#[test]
fn one_bad_instance_of_ten_is_not_seen_by_clients() {
    let pool = TenInstances::start("bad-instance");
    let retry =
        json!({ "attempts": 2, "on": ["5xx"], "budget": { "percent": 20, "minPerSecond": 0 } });
    let seen =
        json!([{ "responseHeaderModifier": { "set": [{ "name": "x-seen", "value": "1" }] } }]);
    apply(&pool.mesh, &["iad"], &json!([{ "retry": retry, "filters": seen }]));
    let mut client = pool.client();
    wait_until(SOON, "the route is followed", || client.ask("GET /", &[]).field("x-seen") == "1");
    let count = if is_measured() { 10_000 } else { 2_000 };
    let statuses: Vec<u16> = (0..count).map(|_| client.ask("GET /half", &[]).status).collect();
    let errors = statuses.iter().filter(|status| **status != 200).count();
    let (bad, tries) = pool.asked("/half");
    println!("{errors} errors, {tries} tries, {bad} of them at the bad one");
    assert!(errors < count / 1000, "{errors} of {count} requests failed");
    assert!(
        tries > count && tries <= count * 6 / 5,
        "more retries than the budget allows, or nothing to retry"
    );
}

/// The p99 latency of `count` requests for `path` from `callers` concurrent clients.
fn percentile_99(pool: &TenInstances, path: &str, callers: usize, count: usize) -> Duration {
    let mut took: Vec<Duration> = std::thread::scope(|scope| {
        let asking = (0..callers).map(|_| {
            let mut client = pool.client();
            scope.spawn(move || {
                let ask = |_| {
                    let began = Instant::now();
                    assert_eq!(client.ask(&format!("GET {path}"), &[]).status, 200);
                    began.elapsed()
                };
                (0..count / callers).map(ask).collect::<Vec<_>>()
            })
        });
        let asking: Vec<_> = asking.collect();
        asking.into_iter().flat_map(|asking| asking.join().unwrap()).collect()
    });
    took.sort();
    took[took.len() * 99 / 100]
}

#[test]
fn one_slow_instance_of_ten_is_hardly_felt() {
    if !is_measured() {
        return skip(
            "routes::bad_instance::one_slow_instance_of_ten_is_hardly_felt",
            "it measures: set CAUSEWAY_SLOW=1",
        );
    }
    let pool = TenInstances::start("slow-instance");
    let callers = 4;
    wait_until(SOON, "all instances answer", || {
        percentile_99(&pool, "/steady", callers, 100);
        pool.webs.iter().all(|web| web.asked("/steady") > 0)
    });
    let count = 10_000;
    let healthy = percentile_99(&pool, "/steady", callers, count);
    // Warm up until the slow instance is detected and only rarely retried.
    percentile_99(&pool, "/late", callers, count);
    let (before, all_before) = pool.asked("/late");
    let with_a_slow_one = percentile_99(&pool, "/late", callers, count);
    let (slow, all) = pool.asked("/late");
    let share = (slow - before) as f64 / (all - all_before) as f64;
    println!(
        "p99 {healthy:?}, with a slow instance {with_a_slow_one:?}; it got {before} at first, then \
         {share:.4} of all"
    );
    // An equally fast instance would get a tenth.
    assert!(share < 0.01, "{share:.4} of the requests were sent to the slow one");
    assert!(with_a_slow_one <= healthy * 3 / 2, "{with_a_slow_one:?}, without it {healthy:?}");
}
