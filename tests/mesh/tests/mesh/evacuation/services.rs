//! Each service is rolled back or held on its own.

use super::workloads::{RecordingClient, RecordingServer};
use super::{PAY, preview, query, run, wait_restricted};
use causeway_test_mesh::{Mesh, SOON, wait_until};
use std::time::Duration;

const ZONES: [&str; 2] = ["AD-1", "AD-2"];

#[test]
fn one_service_returns_alone_also_after_a_change_of_leader() {
    let mesh = Mesh::new("rollback-service");
    let mut iad = mesh.cluster("iad").gateways(3).start();
    mesh.wait_voters("iad", 3);
    let [near, far] = ZONES.map(|zone| RecordingServer::start(&mesh, &iad, PAY, zone));
    let [broken, working] = ZONES.map(|zone| RecordingServer::start(&mesh, &iad, "db.shop", zone));
    let mut only = RecordingServer::start(&mesh, &iad, "log.shop", "AD-1");
    let [client, other] = [PAY, "db.shop"].map(|name| RecordingClient::start(&mesh, &iad, name));
    run(&mesh, "iad", "evacuate --zone AD-1 --ramp 0s").ok();
    other.wait_served_by(&working);
    broken.fail_every(1);
    far.fail_every(2);
    for gateway in &iad.gateways {
        wait_restricted(&mesh, &gateway.context, "rolled-back");
    }
    far.fail_every(0);
    client.wait_served_by(&near);
    assert_eq!(query(&mesh, "iad", "evacuations")[0]["state"], "partial");
    assert_eq!(preview(&mesh, "iad", "--zone AD-1", PAY)["effect"], "stays");
    let metrics = iad.gateways[0].scrape();
    assert!(metrics.sum("causeway_evacuation_services", "state=\"rolled-back\"").eq(&1.0));
    assert!(metrics.sum("causeway_evacuation_rollback_timestamp_seconds", "AD-1") > 0.0);

    let leader = iad.leader("iad");
    iad.gateways[leader].process.kill();
    let context = &iad.gateways[(leader + 1) % 3].context;
    // The new leader's measurements replace those of the former one.
    only.sidecar.process.terminate(SOON);
    wait_until(2 * SOON, "the new leader checks the evacuation", || {
        let progress = query(&mesh, context, "evacuations")[0]["progress"].to_string();
        progress.contains(PAY) && !progress.contains("log.shop")
    });
    wait_restricted(&mesh, context, "rolled-back");
    client.wait_served_by(&near);

    // The other services have moved, but this one starts its ramp again.
    let repeated = query(&mesh, context, "evacuate --zone AD-1 --ramp 2h");
    assert_eq!(wait_restricted(&mesh, context, "retrying")["percent"], 0, "{repeated}");
    assert_eq!(query(&mesh, context, "evacuations")[0]["state"], "evacuating");
    assert_eq!(preview(&mesh, context, "--zone AD-1", PAY)["effect"], "moves");
    assert!(near.received(&client.next(20)) > 10);
    run(&mesh, context, "evacuate --zone AD-1 --ramp 1s --wait").ok();
    client.wait_served_by(&far);
    other.assert_all_served(&[&broken, &working]);
}

#[test]
#[ignore = "slow: run by .ci/slow"]
fn calls_do_not_return_to_a_worse_place() {
    let mesh = Mesh::new("rollback-worse");
    let iad = mesh.cluster("iad").start();
    let [near, far] = ZONES.map(|zone| RecordingServer::start(&mesh, &iad, PAY, zone));
    let client = RecordingClient::start(&mesh, &iad, PAY);
    run(&mesh, "iad", "evacuate --zone AD-1 --ramp 0s").ok();
    client.wait_served_by(&far);
    wait_until(SOON, "no call is left", || {
        query(&mesh, "iad", "evacuations")[0]["progress"]["calls_per_second"] == 0.0
    });
    near.fail_every(1);
    far.fail_every(4);
    let pay = wait_restricted(&mesh, "iad", "degraded");
    assert!(pay["reason"].as_str().unwrap().contains("AD-1 of cluster iad is no better"), "{pay}");
    client.wait_served_by(&far);
    assert_eq!(query(&mesh, "iad", "evacuations")[0]["state"], "evacuated");
}

#[test]
#[ignore = "slow: run by .ci/slow"]
fn shed_calls_hold_the_callers_of_a_linked_cluster_also_after_a_restart() {
    let mesh = Mesh::new("hold-shedding");
    let (mut iad, phx) = mesh.pair(1);
    let [source, target] = ZONES.map(|zone| RecordingServer::start(&mesh, &iad, PAY, zone));
    mesh.wait_offer("phx", PAY, "iad", 2);
    let client = RecordingClient::start(&mesh, &phx, PAY);
    run(&mesh, "iad", "evacuate --zone AD-1 --ramp 0s").ok();
    client.wait_served_by(&target);
    target.shed_every(2);
    wait_restricted(&mesh, "iad", "held");
    target.shed_every(0);
    assert!(source.received(&client.next(200)) > 0);
    assert_eq!(query(&mesh, "phx", "evacuations")[0]["services"][0]["service"], PAY);
    let diagnosis = run(&mesh, "iad", "diagnose -o json").stdout;
    assert!(diagnosis.contains("impeded-evacuation"), "{diagnosis}");

    iad.gateways[0].process.kill();
    iad.gateways[0].restart();
    iad.gateways[0].wait_ready();
    mesh.wait_offer("iad", PAY, "iad", 2);
    run(&mesh, "iad", "evacuate --zone AD-1 --wait -o json").refused(&["held", "were shed"]);
    let repeated = query(&mesh, "iad", "evacuate --zone AD-1");
    assert!(repeated["services"][0]["notes"].to_string().contains("held"), "{repeated}");
    run(&mesh, "iad", "evacuate --zone AD-1 --ramp 2s --no-rollback --wait").ok();
    client.wait_served_by(&target);
}

#[test]
#[ignore = "slow: run by .ci/slow"]
fn latency_in_another_cluster_holds_the_ramp() {
    let mesh = Mesh::new("hold-latency");
    let (iad, phx) = mesh.pair(1);
    let [source, target] =
        [&iad, &phx].map(|cluster| RecordingServer::start(&mesh, cluster, PAY, "AD-1"));
    mesh.wait_offer("iad", PAY, "phx", 1);
    let clients = [(); 2].map(|()| RecordingClient::start(&mesh, &iad, PAY));
    clients[0].wait_served_by(&source);
    target.set_delay(Duration::from_millis(900));
    run(&mesh, "iad", "evacuate --cluster iad --ramp 2s").ok();
    let pay = wait_restricted(&mesh, "iad", "held");
    assert!(pay["reason"].as_str().unwrap().contains("latency"), "{pay}");
    target.set_delay(Duration::ZERO);
    assert!(source.received(&clients[0].next(100)) > 25);
}
