//! The share of connections that each of ten remote endpoints gets.
//!
//! With `CAUSEWAY_SLOW=1`, equal endpoints get the full 10,000 connections, which needs an
//! optimized binary.

use crate::open_loop::{counts, failures, in_turn};
use causeway_test_mesh::{
    Behavior, Cluster, Endpoint, Mesh, SOON, Sidecar, get, is_measured, skip, wait_until,
};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

pub(crate) const SERVICE: &str = "pool.test";
pub(crate) const PORT: &str = "pool.test:80";
const ENDPOINTS: usize = 10;
/// Total connections to the equal endpoints, for debug builds on shared cores.
const CONNECTIONS: usize = 1_500;
/// The same with `CAUSEWAY_SLOW=1`.
const ALL_CONNECTIONS: usize = 10_000;
/// Maximum ratio of the busiest endpoint's connections to the least busy one's.
const SPREAD: f64 = 1.2;
/// Time limit to detect a slow endpoint.
const FOUND: Duration = Duration::from_secs(5);
/// Maximum share of a slow endpoint after detection.
const SLOW_SHARE: f64 = 0.05;

/// One client and ten endpoints, in two clusters of two gateways each.
pub(crate) struct TenEndpoints {
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) client: Sidecar,
    _clusters: [Cluster; 2],
    // Dropped last, because its directory holds the logs.
    _mesh: Mesh,
}

impl TenEndpoints {
    /// Starts everything and waits until each endpoint has responded. `log` is the client's log
    /// filter.
    #[track_caller]
    pub(crate) fn start(name: &str, log: &str) -> Self {
        let mesh = Mesh::new(name);
        let (iad, phx) = mesh.pair(2);
        let endpoints = Endpoint::start(&mesh, &phx, PORT, ENDPOINTS, |builder| builder);
        let client = mesh.sidecar(&iad, "client").listen(PORT).flag("--log", log).start();
        mesh.ok(&["export", SERVICE, "--context", "phx"]);
        mesh.wait_offer("iad", SERVICE, "phx", ENDPOINTS as u64);
        let ten = Self { endpoints, client, _clusters: [iad, phx], _mesh: mesh };
        let mut seen = BTreeSet::new();
        wait_until(SOON, "each endpoint has answered", || {
            seen.insert(get(ten.addr(), "/").unwrap().text());
            seen.len() == ENDPOINTS
        });
        ten
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.client.addr(PORT)
    }
}

#[test]
fn equal_endpoints_get_equal_shares() {
    let connections = if is_measured() { ALL_CONNECTIONS } else { CONNECTIONS };
    let ten = TenEndpoints::start("shares", "info");
    let began = Instant::now();
    let calls = in_turn(ten.addr(), connections);
    let took = began.elapsed();
    assert_eq!(failures(&calls, began), Vec::<String>::new());
    let counts = counts(&calls);
    let most = *counts.values().max().unwrap();
    let least = *counts.values().min().unwrap();
    let ratio = most as f64 / least as f64;
    println!(
        "{connections} connections one after another in {took:?}: {counts:?}, busiest to idlest \
         {ratio:.3}"
    );
    assert_eq!(counts.len(), ENDPOINTS, "{counts:?}");
    assert!(ratio <= SPREAD, "busiest to idlest {ratio:.3}: {counts:?}");
    let ejections = ten.client.scrape().sum("causeway_sidecar_balance_ejections_total", "");
    assert!(ejections.eq(&0.0), "{ejections} ejections, and nobody failed");
}

#[test]
fn an_endpoint_that_is_ten_times_slower_gets_little() {
    if !is_measured() {
        return skip(
            "load_shares::an_endpoint_that_is_ten_times_slower_gets_little",
            "it measures: set CAUSEWAY_SLOW=1",
        );
    }
    let mut ten = TenEndpoints::start("slow-endpoint", "info");
    let usual = Duration::from_millis(5);
    ten.endpoints.iter_mut().for_each(|endpoint| endpoint.application.is(Behavior::Answers(usual)));
    in_turn(ten.addr(), 100);
    ten.endpoints[3].application.is(Behavior::Answers(usual * 10));
    let began = Instant::now();
    let mut before = 0;
    while began.elapsed() < FOUND {
        before += counts(&in_turn(ten.addr(), 1)).get("phx-3").copied().unwrap_or_default();
    }
    let calls = in_turn(ten.addr(), 600);
    assert_eq!(failures(&calls, began), Vec::<String>::new());
    let counts = counts(&calls);
    let share = counts.get("phx-3").copied().unwrap_or_default() as f64 / calls.len() as f64;
    let at = calls.iter().filter(|call| call.answer.as_deref() == Ok("phx-3"));
    let at: Vec<_> = at.map(|call| (call.began - began, call.took)).collect();
    println!("it was tried at {at:?}");
    println!(
        "the slow one got {before} in the first {FOUND:?}, then {share:.4} of all: {counts:?}"
    );
    assert!(share < SLOW_SHARE, "{share:.4} of {counts:?}");
    // The other nine share the rest.
    let others = counts.iter().filter(|(name, _)| *name != "phx-3").map(|(_, count)| *count);
    let most = others.clone().max().unwrap();
    let least = others.min().unwrap();
    assert!(most as f64 <= least as f64 * 2.0, "{counts:?}");

    // After recovery, the endpoint regains its share.
    ten.endpoints[3].application.is(Behavior::Answers(usual));
    let healed = Instant::now();
    wait_until(SOON, "the endpoint that is quick again gets its share", || {
        let calls = in_turn(ten.addr(), 100);
        crate::open_loop::counts(&calls).get("phx-3").is_some_and(|count| *count >= 5)
    });
    println!("its share was back after {:?}", healed.elapsed());
}
