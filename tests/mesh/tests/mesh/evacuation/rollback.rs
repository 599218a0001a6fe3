//! An evacuation undoes itself, whoever sees the errors.

use super::workloads::{RecordingClient, RecordingServer};
use super::{PAY, apply_route, preview, query, run, wait_rollback};
use causeway_test_mesh::{Mesh, SOON, wait_until};
use serde_json::json;

#[test]
fn a_new_leader_finishes_the_ramp_and_ignores_earlier_errors() {
    let mesh = Mesh::new("rollback-leader");
    let mut iad = mesh.cluster("iad").gateways(3).start();
    mesh.wait_voters("iad", 3);
    let [near, far] = ["AD-1", "AD-2"].map(|zone| RecordingServer::start(&mesh, &iad, PAY, zone));
    near.fail_every(4);
    far.fail_every(4);
    let client = RecordingClient::start(&mesh, &iad, PAY);
    client.next(300);
    wait_until(SOON, "the gateway has the calls", || {
        preview(&mesh, "iad", "--zone AD-1", PAY)["calls_per_second"].as_f64() > Some(0.0)
    });
    let leader = iad.leader("iad");
    run(&mesh, "iad", "evacuate --zone AD-1 --ramp 2s").ok();
    iad.gateways[leader].process.kill();
    let context = &iad.gateways[(leader + 1) % 3].context;
    client.wait_served_by(&far);
    assert_eq!(far.received(&client.next(400)), 400);
    assert_eq!(query(&mesh, context, "evacuations")[0]["state"], "evacuated");

    far.fail_every(1);
    wait_rollback(&mesh, context);
    client.wait_served_by(&near);
}

#[test]
fn errors_that_only_remote_callers_see_count() {
    let mesh = Mesh::new("rollback-callers");
    let (iad, phx) = mesh.pair(1);
    // iad has no callers, and no link to the destination.
    let fra = mesh.cluster("fra").start();
    mesh.link(&phx, &fra);
    let [source, target] =
        [&iad, &fra].map(|cluster| RecordingServer::start(&mesh, cluster, PAY, "AD-1"));
    mesh.wait_offer("phx", PAY, "iad", 1);
    let client = RecordingClient::start(&mesh, &phx, PAY);
    run(&mesh, "iad", "evacuate --cluster iad --ramp 1s --wait").ok();
    client.wait_served_by(&target);
    client.assert_all_served(&[&source, &target]);
    target.fail_every(2);
    assert!(wait_rollback(&mesh, "iad").ends_with("as seen in phx"));
    wait_until(SOON, "phx learns of it", || query(&mesh, "phx", "evacuations") == json!([]));
}

#[test]
fn errors_that_retries_hide_and_a_lost_destination_count() {
    let mesh = Mesh::new("rollback-target");
    let (iad, phx) = mesh.pair(1);
    let [source, mut target] =
        [&iad, &phx].map(|cluster| RecordingServer::start(&mesh, cluster, PAY, "AD-1"));
    mesh.wait_offer("iad", PAY, "phx", 1);
    let retry = json!({ "codes": [500], "attempts": 2 });
    apply_route(&mesh, "iad", &json!({ "backendRefs": [{ "name": PAY }], "retry": retry }));
    let client = RecordingClient::start(&mesh, &iad, PAY);
    run(&mesh, "iad", "evacuate --cluster iad --ramp 0s").ok();
    client.wait_served_by(&target);
    target.fail_every(6);
    assert!(wait_rollback(&mesh, "iad").ends_with("as seen in phx"));
    client.wait_served_by(&source);
    client.assert_all_served(&[&source, &target]);

    target.fail_every(0);
    run(&mesh, "iad", "evacuate --cluster iad --ramp 0s").ok();
    client.wait_served_by(&target);
    target.sidecar.process.kill();
    client.wait_served_by(&source);
    assert!(wait_rollback(&mesh, "iad").contains("lost all its other endpoints"));
}
