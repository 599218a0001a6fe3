//! Balancing between sidecars that know load reports and sidecars that do not.

use super::Releases;
use crate::open_loop::OpenLoopLoad;
use crate::overflow::fixture::{HEAVY, TwoRegions, deny_path, wait_for_batch, wait_local};
use crate::overflow::{POOL, check_failing_replica, check_overflow};
use causeway_test_mesh::{SOON, Service, get, wait_until};

#[test]
fn a_new_client_balances_old_servers() {
    let Some(Releases { old, new }) = Releases::find("a_new_client_balances_old_servers") else {
        return;
    };
    let regions = TwoRegions::start_mixed(&new.mesh, &new.mesh, &old.mesh, &[POOL]);
    check_overflow(&regions);
    check_failing_replica(&regions);
}

#[test]
fn calls_do_not_overflow_past_unreported_policies() {
    let Some(Releases { old, new }) =
        Releases::find("calls_do_not_overflow_past_unreported_policies")
    else {
        return;
    };
    let regions = TwoRegions::start_mixed(&old.mesh, &new.mesh, &new.mesh, &[POOL]);
    wait_local(&regions.addrs);
    regions.near[0].set_broken(true);
    let load = OpenLoopLoad::start(&regions.addrs, HEAVY);
    wait_for_batch(&load, 50, "calls stay in their cluster", |served| served.failed == 50);
    load.end();
}

#[test]
fn an_old_client_calls_a_busy_new_server() {
    let Some(Releases { old, new }) = Releases::find("an_old_client_calls_a_busy_new_server")
    else {
        return;
    };
    let regions = TwoRegions::start_mixed(&new.mesh, &old.mesh, &new.mesh, &[POOL]);
    wait_local(&regions.addrs);
    let load = OpenLoopLoad::start(&regions.addrs, HEAVY);
    wait_for_batch(&load, 75, "the replica sheds", |served| served.near > 0 && served.failed > 0);
    for error in load.end().into_iter().filter_map(|call| call.answer.err()) {
        assert_eq!(error, "status 503");
    }
    wait_local(&regions.addrs);
}

#[test]
fn old_peers_get_endpoints_without_policy_digests() {
    let Some(Releases { old, new }) =
        Releases::find("old_peers_get_endpoints_without_policy_digests")
    else {
        return;
    };
    let mesh = &new.mesh;
    let iad = mesh.cluster("iad").start();
    let phx = old.mesh.cluster("phx").start();
    mesh.link(&iad, &phx);
    deny_path(mesh, "iad", "pool.test");
    let application = Service::http("pool");
    let _servers = [&iad, &phx].map(|cluster| {
        let server = mesh.sidecar(cluster, &format!("pool-{}", cluster.name()));
        let server = server.serve(POOL, application.addr()).start();
        mesh.ok(&["export", "pool.test", "--context", cluster.name()]);
        server
    });
    mesh.wait_offer("iad", "pool.test", "phx", 1);
    let _clients = [&iad, &phx].map(|cluster| {
        let client = old.mesh.sidecar(cluster, &format!("client-{}", cluster.name()));
        let client = client.listen("pool.test:80").start();
        assert_eq!(get(client.addr("pool.test:80"), "/").unwrap().status, 200);
        client
    });
    wait_until(SOON, "the old gateway has the endpoints of both clusters", || {
        let service = mesh.json(&["services", "show", "pool.test", "--context", "phx"]);
        (0..2).all(|offer| service["offers"][offer]["endpoints"][0].is_object())
    });
}
