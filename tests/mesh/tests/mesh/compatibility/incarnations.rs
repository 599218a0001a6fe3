//! Only a restore starts a new incarnation, and it does not prevent a rollback.

use super::Releases;
use crate::incarnations::{NEW_INCARNATION, PAY, allow, back_up, restore};
use crate::traffic::echoes;
use causeway_test_mesh::{SOON, Service, wait_until};

#[test]
fn upgrades_and_rollbacks_keep_the_incarnation() {
    let Some(Releases { old, new }) = Releases::find("upgrades_and_rollbacks_keep_the_incarnation")
    else {
        return;
    };
    let mut iad = old.mesh.cluster("iad").start();
    let app = Service::echo();
    let mut pay = old.mesh.sidecar(&iad, "pay").serve(PAY, app.addr()).start();
    allow(&old.mesh, &["web"]);
    let backup = back_up(&old.mesh, &iad, "iad.backup");
    pay.process.terminate(SOON);
    iad.set_binary(&new.binary);
    restore(&new.mesh, &mut iad, &backup);

    let steps = [(&old, &new), (&new, &new), (&new, &old), (&new, &new), (&old, &new)];
    for (step, (gateway, sidecar)) in steps.into_iter().enumerate() {
        println!("{} gateway, {} sidecar", gateway.name, sidecar.name);
        iad.gateways[0].process.terminate(SOON);
        iad.gateways[0].set_binary(&gateway.binary);
        iad.gateways[0].restart();
        iad.gateways[0].wait_ready();
        pay.set_binary(&sidecar.binary);
        pay.restart();
        pay.wait_ready();
        let account = format!("client-{step}");
        let client = gateway.mesh.sidecar(&iad, &account).listen(PAY).start();
        assert!(!echoes(client.addr(PAY)));
        allow(&gateway.mesh, &[&account]);
        wait_until(SOON, "the new policy applies", || echoes(client.addr(PAY)));
        pay.process.terminate(SOON);
        let log = pay.process.log();
        assert_eq!(log.matches(NEW_INCARNATION).count(), 1, "{log}");
        assert!(!log.contains("cannot parse part of the state"), "{log}");
    }
}
