//! Only a restore starts a new incarnation, and it does not prevent a rollback.

use super::Releases;
use crate::company_ca::pki::{EC, Pki};
use crate::incarnations::{NEW_INCARNATION, PAY, allow, back_up, destroy, restore};
use crate::traffic::echoes;
use causeway_test_mesh::{SOON, Service, loopback, wait_until};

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

#[test]
fn the_survivor_of_an_earlier_releases_restore_is_refused() {
    let test = "the_survivor_of_an_earlier_releases_restore_is_refused";
    let Some(Releases { old, new }) = Releases::find(test) else { return };
    let mut iad = old.mesh.cluster("iad").start();
    let backup = back_up(&old.mesh, &iad, "iad.backup");
    let mut survivor = iad.gateways.remove(0);
    survivor.process.kill();
    iad.restore_at(survivor.ip, &backup, &old.mesh.path("seal.key"));
    wait_until(SOON, "the restored gateway has recorded its address", || {
        old.mesh.run(&["token", "create", "--context", "iad"]).code == Some(0)
    });
    let app = Service::echo();
    let mut pay = old.mesh.sidecar(&iad, "pay").serve(PAY, app.addr()).start();
    let later = back_up(&old.mesh, &iad, "later.backup");
    pay.process.terminate(SOON);
    pay.set_binary(&new.binary);
    iad.gateways[0].process.kill();

    for release in [&old, &new] {
        survivor.set_binary(&release.binary);
        survivor.restart();
        survivor.wait_ready();
        let seen = pay.process.log().len();
        pay.restart();
        wait_until(SOON, "a refusal", || pay.process.log()[seen..].contains("gateways recover"));
        pay.process.kill();
        survivor.process.kill();
    }

    restore(&old.mesh, &mut iad, &later);
    pay.restart();
    pay.wait_ready();
    assert_eq!(pay.process.log().matches(NEW_INCARNATION).count(), 1);
}

#[test]
fn an_upgrade_replaces_the_policies_that_a_host_has_kept_through_a_rebuild() {
    let test = "an_upgrade_replaces_the_policies_that_a_host_has_kept_through_a_rebuild";
    let Some(Releases { old, new }) = Releases::find(test) else { return };
    // these do not support a company's root
    if old.is_0_1() {
        return;
    }
    let Some(pki) = Pki::new(&old.mesh) else { return };
    let mut iad = pki.cluster("iad", &pki.intermediate("iad", EC)).start();
    for _ in 0..60 {
        old.mesh.ok(&["token", "create", "--context", "iad"]);
    }
    let app = Service::echo();
    old.mesh.sidecar(&iad, "pay").serve(PAY, app.addr()).start().process.terminate(SOON);
    let ip = iad.gateways[0].ip;
    destroy(&mut iad);
    std::fs::remove_file(old.mesh.path("contexts/iad.toml")).unwrap();
    iad.set_binary(&new.binary);
    iad.add_at(ip, &[]);
    iad.add_at(loopback(), &[]);
    allow(&new.mesh, &["web"]);
    let mut pay = old.mesh.sidecar(&iad, "pay").serve(PAY, app.addr()).start();
    let [web, job] = ["web", "job"].map(|name| new.mesh.sidecar(&iad, name).listen(PAY).start());
    wait_until(SOON, "the earlier release ignores the policy", || echoes(job.addr(PAY)));

    pay.process.terminate(SOON);
    pay.set_binary(&new.binary);
    pay.restart();
    wait_until(SOON, "the policy applies", || echoes(web.addr(PAY)) && !echoes(job.addr(PAY)));
    pay.process.wait_access("a denial", |record| record["reason"] == "denied");
}
