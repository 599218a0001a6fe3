//! Applications that stop accepting: callers use other endpoints, or fail in time.

use crate::open_loop::{OpenLoopLoad, between, failures};
use causeway_test_mesh::{Behavior, Endpoint, Mesh, SOON, get, wait_until, within};
use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

const PORT: &str = "pool.test:80";
/// Interval between connections.
const EVERY: Duration = Duration::from_millis(20);
/// The attempt timeout while other endpoints remain, and the slack allowed on shared cores.
const ATTEMPT: Duration = Duration::from_secs(1);
const SLACK: Duration = Duration::from_millis(800);
/// Trial connections to the ejected endpoint: after 0.5 s, another 1 s, and another 2 s.
const TRIALS: usize = 3;

#[test]
fn hung_application_is_ejected_after_one_attempt_without_failures() {
    let mesh = Mesh::new("hangs");
    let iad = mesh.cluster("iad").start();
    let mut endpoints = Endpoint::start(&mesh, &iad, PORT, 3, |builder| builder);
    let web = mesh.sidecar(&iad, "web").listen(PORT).start();
    let addr = web.addr(PORT);
    let mut seen = BTreeSet::new();
    mesh.wait_offer("iad", "pool.test", "iad", 3);
    wait_until(SOON, "each endpoint has answered", || {
        seen.insert(get(addr, "/").unwrap().text());
        seen.len() == 3
    });

    endpoints[1].application.is(Behavior::Hangs);
    let hangs = Instant::now();
    let arrivals = OpenLoopLoad::start(&[addr], EVERY);
    wait_until(SOON, "connections went on for four attempts", || {
        arrivals.so_far().iter().any(|call| call.began > hangs + ATTEMPT * 4)
    });
    let calls = arrivals.end();
    assert_eq!(failures(&calls, hangs), Vec::<String>::new());
    let longest = calls.iter().map(|call| call.took).max().unwrap();
    assert!(longest >= ATTEMPT && longest < ATTEMPT + SLACK, "{longest:?}");
    let later = between(&calls, hangs + ATTEMPT + SLACK / 4, Instant::now());
    let slow = later.iter().filter(|call| call.took >= ATTEMPT).count();
    println!("{} calls, {slow} of {} were slow after an attempt's time", calls.len(), later.len());
    assert!(slow <= TRIALS && later.len() > 50, "{slow} of {}", later.len());
    let record = web.process.wait_access("a second attempt", |record| record["attempts"] == 2);
    assert_eq!(record["reason"], "done", "{record}");

    endpoints[1].application.is(Behavior::HEALTHY);
    wait_until(SOON, "it gets connections again", || get(addr, "/").unwrap().text() == "iad-1");
}

#[test]
fn only_endpoint_gets_the_full_connect_timeout() {
    const LIMIT: Duration = Duration::from_millis(1500);
    let mesh = Mesh::new("hangs-alone");
    let iad = mesh.cluster("iad").start();
    let mut endpoints = Endpoint::start(&mesh, &iad, PORT, 1, |builder| builder);
    let config = mesh.path("limits.toml");
    fs::write(&config, "[limits]\nconnect-timeout = \"1500ms\"\n").unwrap();
    let web =
        mesh.sidecar(&iad, "web").listen(PORT).flag("--config", config.to_str().unwrap()).start();
    let addr = web.addr(PORT);
    wait_until(SOON, "the first answer", || get(addr, "/").is_ok());

    endpoints[0].application.is(Behavior::Hangs);
    let began = Instant::now();
    let error = get(addr, "/").unwrap_err();
    let took = began.elapsed();
    assert!(took + EVERY >= LIMIT && took < within(LIMIT + SLACK), "{took:?}: {error}");
    let record = web.process.wait_access("the end", |record| record["reason"] != "done");
    // The client and server sidecars have the same deadline, so either may report it first.
    let reason = record["reason"].as_str().unwrap();
    assert!(["connect-timeout", "deadline-exceeded"].contains(&reason), "{record}");
    endpoints[0].application.is(Behavior::HEALTHY);
    wait_until(SOON, "it is called again", || get(addr, "/").is_ok());
}
