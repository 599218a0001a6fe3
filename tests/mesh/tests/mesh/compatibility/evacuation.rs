//! Sidecars and linked clusters of the previous release follow an evacuation.

use super::Releases;
use crate::evacuation::workloads::{RecordingClient, RecordingServer, call_tcp};
use crate::evacuation::{PAY, query, run, wait_restricted, wait_rollback};

#[test]
fn old_callers_follow_an_evacuation() {
    let Some(Releases { old, new }) = Releases::find("old_callers_follow_an_evacuation") else {
        return;
    };
    let lacks_ramps = old.is_0_1();
    let old = &old.mesh;
    let new = &new.mesh;
    let iad = new.cluster("iad").start();
    let phx = old.cluster("phx").start();
    let fra = new.cluster("fra").start();
    new.link(&iad, &phx);
    new.link(&iad, &fra);
    let [near, far] = ["AD-1", "AD-2"].map(|zone| RecordingServer::start(old, &iad, PAY, zone));
    let abroad = RecordingServer::start(new, &fra, PAY, "AD-3");
    new.wait_offer("phx", PAY, "iad", 2);
    let [local, remote] = [&iad, &phx].map(|cluster| RecordingClient::start(old, cluster, PAY));
    local.wait_served_by(&near);
    let open = local.connect();
    assert_eq!(call_tcp(&open, 0).unwrap(), near.name());

    let warnings = run(new, "iad", "evacuate --zone AD-1 --ramp 1s --wait").stderr;
    for named in ["cluster phx", "3 sidecars"] {
        assert_eq!(warnings.contains(named), lacks_ramps, "{warnings}");
    }
    remote.wait_served_by(&far);
    assert_eq!(near.received(&local.next(60)), 0);

    run(new, "iad", "evacuate --cluster iad --ramp 1s --wait").ok();
    local.wait_served_by(&abroad);
    // phx knows no other copy until it has the second link.
    assert_eq!(abroad.received(&remote.next(60)), 0);
    new.link(&phx, &fra);
    remote.wait_served_by(&abroad);
    assert_eq!(call_tcp(&open, 0).unwrap(), near.name());

    run(new, "iad", "evacuate --cluster iad --undo --wait").ok();
    run(new, "iad", "evacuate --zone AD-1 --undo --wait").ok();
    local.wait_served_by(&near);
    local.assert_all_served(&[&near, &far, &abroad]);
    remote.assert_all_served(&[&near, &far, &abroad]);
}

#[test]
fn old_callers_follow_the_rollback_of_a_service() {
    let Some(Releases { old, new }) =
        Releases::find("old_callers_follow_the_rollback_of_a_service")
    else {
        return;
    };
    let mesh = &new.mesh;
    let mut iad = mesh.cluster("iad").start();
    let phx = old.mesh.cluster("phx").start();
    mesh.link(&iad, &phx);
    let [near, far] = ["AD-1", "AD-2"].map(|zone| RecordingServer::start(mesh, &iad, PAY, zone));
    let _others = ["AD-1", "AD-2"].map(|zone| RecordingServer::start(mesh, &iad, "db.shop", zone));
    let local = RecordingClient::start(&old.mesh, &iad, PAY);
    run(mesh, "iad", "evacuate --zone AD-1 --ramp 0s").ok();
    local.wait_served_by(&far);
    far.fail_every(2);
    wait_restricted(mesh, "iad", "rolled-back");
    local.wait_served_by(&near);

    // Gateways of release 0.2 can only bring back all services.
    let remote = RecordingClient::start(&old.mesh, &phx, PAY);
    if old.is_0_1() {
        assert!(near.received(&remote.next(200)) > 0);
        return;
    }
    wait_rollback(mesh, "iad");

    // None of this prevents a rollback of the binary.
    iad.gateways[0].process.kill();
    iad.gateways[0].set_binary(&old.binary);
    iad.gateways[0].restart();
    iad.gateways[0].wait_ready();
    assert_eq!(query(&old.mesh, "iad", "evacuations")[0]["state"], "rolled-back");
}
