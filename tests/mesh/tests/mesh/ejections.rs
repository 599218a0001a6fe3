//! A failing endpoint is ejected, and regains its share when it recovers.

use crate::load_shares::TenEndpoints;
use crate::open_loop::{Call, OpenLoopLoad, between, counts, failures};
use causeway_test_mesh::{Behavior, SOON, is_measured, skip, wait_until};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Interval between connections.
const EVERY: Duration = Duration::from_millis(10);
/// How long a failing endpoint may get connections.
const OUT: Duration = Duration::from_secs(1);
/// How long the endpoint is observed after `OUT`.
const WATCHED: Duration = Duration::from_millis(1500);
/// Maximum trial connections during `WATCHED`. Ejections last 0.5 s, then 1 s, then 2 s.
const TRIALS: u64 = 2;
/// Maximum duration of a connection. Healthy endpoints keep it within this limit.
const QUICK: Duration = Duration::from_secs(1);
/// The default of `balance.consecutive-failures`.
const EJECTED_AFTER: usize = 3;
/// Connections that may fail before the endpoint is ejected, plus those in flight at that time.
const BREAKS: usize = EJECTED_AFTER + 4;
/// Enables the balancer's debug log, which names ejected endpoints.
const LOG: &str = "info,causeway_sidecar::balance=debug";

/// The endpoints that `log` reports as ejected.
fn ejected(log: &str) -> BTreeSet<String> {
    let lines = log.lines().filter(|line| line.contains("ejected an endpoint"));
    let target = |line: &str| {
        let record: serde_json::Value = serde_json::from_str(line).unwrap();
        record["endpoint"].as_str().unwrap().to_owned()
    };
    lines.map(target).collect()
}

/// Makes one of ten endpoints fail with `mood`, and returns the failed connections.
#[track_caller]
fn fails(ten: &mut TenEndpoints, at: usize, mood: Behavior) -> Vec<String> {
    let name = format!("phx-{at}");
    let metrics = || ten.client.scrape();
    let count = |of: &str| metrics().sum(of, "");
    let ejections = count("causeway_sidecar_balance_ejections_total");
    let retries = count("causeway_sidecar_balance_retries_total");
    let said = ten.client.process.log().len();
    let arrivals = OpenLoopLoad::start(&[ten.client.addr(crate::load_shares::PORT)], EVERY);
    wait_until(SOON, "connections go on", || arrivals.so_far().len() >= 100);

    let failing = Instant::now();
    ten.endpoints[at].application.is(mood);
    std::thread::sleep(OUT);
    let before = ten.endpoints[at].application.taken();
    std::thread::sleep(WATCHED);
    let tried = ten.endpoints[at].application.taken() - before;
    let recovered = Instant::now();
    ten.endpoints[at].application.is(Behavior::HEALTHY);
    let share_is_back = |calls: &[Call]| {
        let last: Vec<&Call> = calls.iter().rev().take(100).collect();
        last.len() == 100
            && last.iter().all(|call| call.began > recovered)
            && counts(last).get(&name).is_some_and(|count| *count >= 5)
    };
    let took = wait_until(SOON, &format!("{name} gets its share again after {mood:?}"), || {
        share_is_back(&arrivals.so_far())
    });
    let calls = arrivals.end();

    let scrape = ten.client.scrape();
    let ejections = scrape.sum("causeway_sidecar_balance_ejections_total", "") - ejections;
    let retries = scrape.sum("causeway_sidecar_balance_retries_total", "") - retries;
    let who = ejected(&ten.client.process.log()[said..]);
    let failed = failures(&calls, failing);
    println!(
        "{mood:?}: {} calls, {} failed {failed:?}; {tried} tries after {OUT:?}, {ejections} \
         ejections of {who:?}, {retries} retries, its share was back after {took:?}",
        calls.len(),
        failed.len()
    );
    assert!(
        tried <= TRIALS,
        "{name} got {tried} connections in {WATCHED:?} after {OUT:?} of {mood:?}"
    );
    if matches!(mood, Behavior::Refuses) && retries < 1.0 {
        // The endpoint's sidecar noticed the closed port before a connection was refused.
        ten.endpoints[at].sidecar.process.wait_log("the application is unhealthy");
        assert!(who.is_empty(), "no connection failed");
    } else if (1..EJECTED_AFTER).contains(&failed.len()) {
        // Its first failures were also slow, so the balancer avoided it without an ejection.
        assert!(who.len() <= 1, "only {name} is to blame: {who:?}");
    } else {
        assert_eq!(who.len(), 1, "only {name} is to blame");
        assert!(ejections >= 1.0, "nobody was ejected");
    }
    let late = between(&calls, failing + OUT, recovered);
    let mut others = counts(late.iter().copied());
    // A successful trial connection may have started before the recovery.
    others.remove(&name);
    assert_eq!(others.len(), 9, "the nine others go on: {others:?}");
    let slow: Vec<_> = calls.iter().filter(|call| call.took > QUICK).collect();
    assert!(slow.is_empty(), "{slow:?}");
    failed
}

#[test]
fn a_failing_endpoint_is_out_within_a_second_and_back_when_it_is_well() {
    if !is_measured() {
        let name = "ejections::a_failing_endpoint_is_out_within_a_second_and_back_when_it_is_well";
        return skip(name, "it measures: set CAUSEWAY_SLOW=1");
    }
    let mut ten = TenEndpoints::start("ejections", LOG);
    // A refused connection is retried on another endpoint.
    let failed = fails(&mut ten, 1, Behavior::Refuses);
    assert_eq!(failed, Vec::<String>::new());
    // Data that reached an application is not replayed to another one.
    for (at, mood) in [(2, Behavior::Resets), (3, Behavior::HangsUp), (4, Behavior::Closes)] {
        let failed = fails(&mut ten, at, mood);
        assert!(failed.len() <= BREAKS + usize::try_from(TRIALS).unwrap(), "{mood:?}: {failed:?}");
    }
}
