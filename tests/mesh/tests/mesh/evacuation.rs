//! Evacuations under load. The records of the clients and servers show where calls went.

mod progress;
mod rollback;
mod services;
pub(crate) mod workloads;

use causeway_test_mesh::{CommandOutput, Mesh, SOON, wait_for, wait_until};
use serde_json::{Value, json};
use std::time::Instant;
use workloads::{RecordingClient, RecordingServer, call_tcp};

pub(crate) const PAY: &str = "pay.shop";

pub(crate) fn run(mesh: &Mesh, context: &str, line: &str) -> CommandOutput {
    mesh.run(&line.split(' ').chain(["--context", context]).collect::<Vec<_>>())
}

#[track_caller]
pub(crate) fn query(mesh: &Mesh, context: &str, line: &str) -> Value {
    serde_json::from_str(&run(mesh, context, &format!("{line} -o json")).ok()).unwrap()
}

#[track_caller]
fn preview(mesh: &Mesh, context: &str, flags: &str, service: &str) -> Value {
    let all = query(mesh, context, &format!("evacuate {flags} --dry-run"));
    let found =
        all["services"].as_array().unwrap().iter().find(|entry| entry["service"] == service);
    found.unwrap_or_else(|| panic!("{all}")).clone()
}

/// Gives all ports of [`PAY`] one rule.
fn apply_route(mesh: &Mesh, context: &str, rule: &Value) {
    let route = json!({
        "apiVersion": "causeway/v1", "kind": "Route", "metadata": { "name": PAY },
        "spec": { "parentRefs": [{ "name": PAY }], "rules": [rule] },
    });
    let file = mesh.path("route.json");
    std::fs::write(&file, route.to_string()).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", context]);
}

#[test]
fn a_zone_leaves_gradually_and_returns_without_a_failed_call() {
    let mesh = Mesh::new("evacuate-zone");
    let (iad, phx) = mesh.pair(1);
    let [near, far] = ["AD-1", "AD-2"].map(|zone| RecordingServer::start(&mesh, &iad, PAY, zone));
    let only = RecordingServer::start(&mesh, &iad, "db.shop", "AD-1");
    mesh.wait_offer("phx", PAY, "iad", 2);
    let [local, remote] = [&iad, &phx].map(|cluster| RecordingClient::start(&mesh, cluster, PAY));
    let of_only = RecordingClient::start(&mesh, &iad, "db.shop");
    local.wait_served_by(&near);
    let open = local.connect();
    assert_eq!(call_tcp(&open, 0).unwrap(), near.name());

    run(&mesh, "iad", "evacuate --zone AD-9").refused(&["unknown zone", "AD-1, AD-2"]);
    run(&mesh, "iad", "evacuate --cluster phz").refused(&["unknown cluster", "phx"]);
    run(&mesh, "iad", "evacuate --zone AD-1 --for 5s").refused(&["more than the ramp"]);
    run(&mesh, "iad", "evacuate --zone AD-1 --undo").refused(&["has not evacuated"]);
    assert_eq!(preview(&mesh, "iad", "--zone AD-1", "db.shop")["notes"], json!(["no other copy"]));
    wait_until(SOON, "the preview has the load", || {
        let pay = preview(&mesh, "iad", "--zone AD-1", PAY);
        pay["effect"] == "moves" && pay["calls_per_second"].as_f64() > Some(1.0)
    });
    assert_eq!(query(&mesh, "iad", "evacuations"), json!([]));

    // Each call moves by chance, so the ramp must last for about 200, also on a busy machine.
    let began = Instant::now();
    local.next(20);
    let seconds = (10 * began.elapsed()).as_secs().clamp(6, 40);
    let first = local.calls().len();
    let command = format!("evacuate --zone AD-1 --ramp {seconds}s --wait");
    println!("{}", run(&mesh, "iad", &command).ok());
    let ramp = local.calls().split_off(first);
    // From the first call that moved to the last one that stayed.
    let start = ramp.chunks(1).position(|call| far.received(call) == 1).unwrap();
    let end = ramp.chunks(1).rposition(|call| near.received(call) == 1).unwrap();
    assert!(start + 10 < end, "all traffic moved between calls {start} and {end}");
    let (early, late) = ramp[start..end].split_at((end - start) / 2);
    let moved = [early, late].map(|half| 100 * far.received(half) / half.len());
    println!("percent moved in each half of the ramp: {moved:?}");
    assert!(moved[0] < moved[1], "{moved:?}");
    remote.wait_served_by(&far);
    assert_eq!(near.received(&local.next(100)), 0);
    assert_eq!(call_tcp(&open, 0).unwrap(), near.name());
    for cluster in [&iad, &phx] {
        let status = run(&mesh, cluster.name(), "status").ok();
        assert!(status.contains("zone AD-1 of cluster iad: evacuated"), "{status}");
        let ratio = cluster.gateways[0].scrape().sum("causeway_evacuation_ratio", "zone=\"AD-1\"");
        assert!(ratio.eq(&1.0), "{ratio}");
    }

    run(&mesh, "iad", "evacuate --zone AD-1 --undo --ramp 1s --wait").ok();
    local.wait_served_by(&near);
    wait_until(SOON, "remote calls return", || near.received(&remote.next(20)) > 0);
    let audit = run(&mesh, "iad", "audit").ok();
    assert_eq!(audit.matches("zone AD-1 of cluster iad").count(), 2, "{audit}");
    local.assert_all_served(&[&near, &far]);
    remote.assert_all_served(&[&near, &far]);
    of_only.assert_all_served(&[&only]);
}

#[test]
fn calls_leave_a_cluster_only_if_they_can() {
    let mesh = Mesh::new("evacuate-cluster");
    let (iad, phx) = mesh.pair(1);
    let [east, west] =
        [&iad, &phx].map(|cluster| RecordingServer::start(&mesh, cluster, PAY, "AD-1"));
    mesh.wait_offer("iad", PAY, "phx", 1);
    let [client, other] = [&iad, &phx].map(|cluster| RecordingClient::start(&mesh, cluster, PAY));
    let assert_note = |part: &str| {
        let pay = preview(&mesh, "iad", "--cluster iad", PAY);
        assert!(pay["notes"][0].as_str().is_some_and(|note| note.contains(part)), "{pay}");
    };
    client.wait_served_by(&east);
    run(&mesh, "iad", "evacuate --cluster iad --ramp 1s --no-rollback --wait").ok();
    client.wait_served_by(&west);

    run(&mesh, "phx", "evacuate --cluster phx --ramp 1s --wait").ok();
    client.wait_served_by(&east);
    other.wait_served_by(&west);
    assert_note("evacuated too");
    run(&mesh, "iad", "evacuate --cluster phx --undo").refused(&["origin"]);
    run(&mesh, "phx", "evacuate --cluster phx --undo --ramp 0s").ok();
    client.wait_served_by(&west);

    // Routes do not apply to UDP, which is every tenth call.
    apply_route(&mesh, "iad", &json!({ "backendRefs": [{ "name": PAY, "cluster": "iad" }] }));
    wait_until(SOON, "pinned calls stay", || east.received(&client.next(50)) == 45);
    assert_note("pins");
    run(&mesh, "iad", "delete route pay.shop").ok();
    run(&mesh, "iad", "link set phx --merge none").ok();
    client.wait_served_by(&east);
    assert_note("may not leave its cluster");
    run(&mesh, "iad", "link set phx --merge *").ok();
    client.wait_served_by(&west);

    run(&mesh, "iad", "evacuate --cluster iad --ramp 1s --for 2s").ok();
    client.wait_served_by(&east);
    wait_until(SOON, "it expires", || query(&mesh, "iad", "evacuations")[0]["state"] == "expired");
    client.assert_all_served(&[&east, &west]);
    other.assert_all_served(&[&east, &west]);
}

#[test]
fn callers_avoid_a_cluster_that_does_not_answer_also_after_restarts() {
    let mesh = Mesh::new("evacuate-remote");
    let (mut iad, mut phx) = mesh.pair(1);
    let fra = mesh.cluster("fra").start();
    mesh.link(&iad, &fra);
    let [avoided, other] =
        [&phx, &fra].map(|cluster| RecordingServer::start(&mesh, cluster, PAY, "AD-1"));
    mesh.wait_offer("iad", PAY, "phx", 1);
    mesh.wait_offer("iad", PAY, "fra", 1);
    phx.gateways[0].process.kill();
    run(&mesh, "iad", "evacuate --cluster phx --ramp 0s --no-rollback").ok();
    iad.gateways[0].process.kill();
    for cluster in [&mut iad, &mut phx] {
        cluster.gateways[0].restart();
        cluster.gateways[0].wait_ready();
    }
    mesh.wait_offer("iad", PAY, "phx", 1);
    mesh.wait_offer("iad", PAY, "fra", 1);
    let client = RecordingClient::start(&mesh, &iad, PAY);
    client.wait_served_by(&other);
    assert_eq!(query(&mesh, "phx", "evacuations"), json!([]));

    // Whichever of the two is nearer, one of these steps goes against that.
    run(&mesh, "iad", "evacuate --cluster phx --undo").ok();
    run(&mesh, "iad", "evacuate --cluster fra --ramp 0s").ok();
    client.wait_served_by(&avoided);
    client.assert_all_served(&[&avoided, &other]);
}

/// Waits until the evacuation is rolled back, and returns the reason.
#[track_caller]
pub(crate) fn wait_rollback(mesh: &Mesh, context: &str) -> String {
    let limit = causeway_test_mesh::within(std::time::Duration::from_secs(45));
    let (reason, took) = wait_for(limit, "the evacuation is rolled back", || {
        Some(query(mesh, context, "status")["evacuations"][0]["reason"].as_str()?.to_owned())
    });
    println!("rolled back after {took:?}: {reason}");
    assert!(run(mesh, context, "audit").ok().contains(&reason));
    reason
}

/// Waits until the first evacuation has [`PAY`] in `state`, and returns that entry.
#[track_caller]
pub(crate) fn wait_restricted(mesh: &Mesh, context: &str, state: &str) -> Value {
    let limit = causeway_test_mesh::within(std::time::Duration::from_secs(45));
    let (service, took) = wait_for(limit, &format!("{PAY} is {state} in {context}"), || {
        let service = query(mesh, context, "evacuations")[0]["services"][0].clone();
        (service["service"] == PAY && service["state"] == state).then_some(service)
    });
    println!("after {took:?}: {service}");
    service
}
