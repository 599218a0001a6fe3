//! New defaults wait for gateways of the previous release, and do not prevent a rollback.

use super::Releases;
use super::fixture::{Backend, apply, cli};
use crate::defaults::{restart_with, wait_defaults};

#[test]
fn new_defaults_wait_for_old_gateways_and_allow_a_rollback() {
    let Some(Releases { old, new }) = Releases::find("defaults") else { return };
    let mut iad = old.mesh.cluster("iad").gateways(2).start();
    let backend = Backend::start("pay");
    let _pay = backend.served_by(old.mesh.sidecar(&iad, "pay")).start();
    apply(&old.mesh, "iad", &[backend.policy(), backend.route()]);

    for (gateway, (value, state)) in
        iad.gateways.iter_mut().zip([("0.2", "warning"), ("0.3", "ok")])
    {
        gateway.set_binary(&new.binary);
        restart_with(gateway, Some("0.3"));
        wait_defaults(&new.mesh, "iad", value, state);
    }
    backend.wait_reachable(&backend.called_by(old.mesh.sidecar(&iad, "web")).start());
    let backup = new.mesh.path("iad.backup");
    cli(&new.mesh, "iad", &format!("backup -o {}", backup.display()));

    // The old release replays the log.
    for gateway in &mut iad.gateways {
        gateway.set_binary(&old.binary);
        restart_with(gateway, None);
    }
    assert!(cli(&old.mesh, "iad", "revocations").contains("defaults setting"));
    backend.wait_reachable(&backend.called_by(old.mesh.sidecar(&iad, "late")).start());

    // It also reads the catalog as a snapshot.
    for gateway in &mut iad.gateways {
        gateway.process.kill();
    }
    let ip = iad.gateways[0].ip;
    let seal_key = iad.gateways[0].data_dir.join("seal.key");
    iad.set_binary(&new.binary);
    let restored = iad.restore_at(ip, &backup, &seal_key);
    wait_defaults(&new.mesh, "iad", "0.2", "ok");
    restored.set_binary(&old.binary);
    restart_with(restored, None);
    assert!(cli(&old.mesh, "iad", "get accesspolicies").contains("pay.shop"));
}
