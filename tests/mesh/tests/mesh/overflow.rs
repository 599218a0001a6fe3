//! Calls avoid a failing or overloaded replica and return to it, unless something pins them.
//!
//! These tests check where calls go. `tests/bench/balancing` measures how soon and how exactly.

pub(crate) mod fixture;
mod replica;

use crate::open_loop::OpenLoopLoad;
use causeway_test_mesh::{Mesh, SOON, get, wait_until};
use fixture::{HEAVY, Served, TwoRegions, deny_path, wait_for_batch, wait_local, wait_routed};
use serde_json::json;

pub(crate) const POOL: &str = "pool.test:80/http";

pub(crate) fn check_failing_replica(regions: &TwoRegions) {
    wait_local(&regions.addrs);
    regions.near[0].set_broken(true);
    let load = OpenLoopLoad::start(&regions.addrs, HEAVY);
    // A few calls find out whether it has recovered.
    wait_for_batch(&load, 50, "calls avoid the failing replica", |served| served.failed <= 2);
    load.end();
    regions.near[0].set_broken(false);
    wait_local(&regions.addrs);
}

pub(crate) fn check_overflow(regions: &TwoRegions) {
    wait_local(&regions.addrs);
    let load = OpenLoopLoad::start(&regions.addrs, HEAVY);
    wait_for_batch(&load, 75, "the excess leaves", Served::is_overflow);
    load.end();
    wait_local(&regions.addrs);
}

#[test]
fn a_failing_replica_is_avoided_until_it_recovers() {
    let mesh = Mesh::new("failing");
    check_failing_replica(&TwoRegions::start(&mesh, &[POOL]));
}

#[test]
fn the_excess_goes_to_another_region_and_returns() {
    let mesh = Mesh::new("overflow");
    check_overflow(&TwoRegions::start(&mesh, &[POOL]));
}

#[test]
fn load_overrides_neither_affinity_nor_a_pinned_route() {
    let mesh = Mesh::new("pinned");
    let ports = [POOL, "sticky.test:80/http", "pinned.test:80/http"];
    let regions = TwoRegions::start(&mesh, &ports);
    regions.route("sticky.test", &json!({ "sessionAffinity": "source" }));
    let backend = json!({ "name": "pinned.test", "cluster": "iad" });
    regions.route("pinned.test", &json!({ "backendRefs": [backend] }));
    regions.addrs[1..].iter().copied().for_each(wait_routed);
    wait_local(&regions.addrs);

    let [free, sticky, pinned] =
        [0, 1, 2].map(|port| OpenLoopLoad::start(&[regions.addrs[port]], HEAVY));
    wait_for_batch(&free, 75, "the same load leaves without a route", Served::is_overflow);
    free.end();
    wait_for_batch(&sticky, 75, "a session stays", is_overloaded_in_place);
    sticky.end();
    wait_for_batch(&pinned, 25, "a pinned route stays", is_overloaded_in_place);
    assert_eq!(Served::of(&pinned.end()).far, 0);
}

#[test]
fn connections_leave_the_cluster_only_if_a_route_allows_it() {
    let mesh = Mesh::new("tcp-overflow");
    let ports = ["free.test:7000/opaque", "db.test:7000/opaque"];
    let regions = TwoRegions::start(&mesh, &ports);
    regions.route("free.test", &json!({ "tcpOverflow": true }));
    wait_local(&regions.addrs);

    let [free, default] = [0, 1].map(|port| OpenLoopLoad::start(&[regions.addrs[port]], HEAVY));
    wait_for_batch(&free, 75, "connections leave with the route", |served| served.far >= 25);
    free.end();
    wait_for_batch(&default, 75, "connections stay without it", is_overloaded_in_place);
    default.end();
}

#[test]
fn calls_overflow_only_to_a_copy_with_the_same_policies() {
    let mesh = Mesh::new("overflow-policies");
    let regions = TwoRegions::start(&mesh, &[POOL]);
    wait_local(&regions.addrs);
    deny_path(&mesh, "iad", "pool.test");
    wait_until(SOON, "the policy is enforced", || {
        get(regions.addrs[0], "/denied").is_ok_and(|response| response.status == 403)
    });
    let check = || mesh.run(&["check", "--context", "iad"]).stdout;
    assert!(check().contains("access policies differ: pool.test in iad and phx"));

    regions.near[0].set_broken(true);
    let load = OpenLoopLoad::start(&regions.addrs, HEAVY);
    wait_for_batch(&load, 50, "calls stay with the policy", |served| served.failed == 50);
    deny_path(&mesh, "phx", "pool.test");
    wait_for_batch(&load, 50, "calls leave once both have it", |served| served.far >= 45);
    load.end();
    assert!(!check().contains("access policies differ"));
}

fn is_overloaded_in_place(served: Served) -> bool {
    served.far == 0 && served.near > 0 && served.failed > 0
}
