//! Sidecars and linked clusters of the previous release follow an evacuation.

use super::Releases;
use crate::evacuation::workloads::{RecordingClient, RecordingServer, call_tcp};
use crate::evacuation::{PAY, run};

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
