//! Leadership and snapshots pass between the two releases, in both directions.

use super::fixture::{cli, cli_json};
use super::{Release, Releases};
use causeway_test_mesh::{SOON, loopback, wait_until};
use std::time::Instant;

#[test]
fn leadership_transfers_with_one_new_voter() {
    if let Some(Releases { old, new }) = Releases::find("leadership_transfers_with_one_new_voter") {
        transfer_in_a_circle(&new, &old);
    }
}

#[test]
fn leadership_transfers_with_one_old_voter() {
    if let Some(Releases { old, new }) = Releases::find("leadership_transfers_with_one_old_voter") {
        transfer_in_a_circle(&old, &new);
    }
}

#[test]
fn a_new_leader_sends_a_snapshot() {
    if let Some(Releases { old, new }) = Releases::find("a_new_leader_sends_a_snapshot") {
        send_snapshot(&new, &old);
    }
}

#[test]
fn an_old_leader_sends_a_snapshot() {
    if let Some(Releases { old, new }) = Releases::find("an_old_leader_sends_a_snapshot") {
        send_snapshot(&old, &new);
    }
}

/// Each of three voters hands over to the next, which is the only one that is not drained.
fn transfer_in_a_circle(first: &Release, others: &Release) {
    let mesh = &first.mesh;
    let names = [first.name, others.name, others.name];
    let mut iad = mesh.cluster("iad").start();
    iad.set_binary(&others.binary);
    iad.add_at(loopback(), &[]);
    iad.add_at(loopback(), &[]);
    mesh.wait_voters("iad", 3);
    let leader = iad.leader("iad");
    for step in leader..leader + 3 {
        let [from, to, third] = [0, 1, 2].map(|offset| (step + offset) % 3);
        let context = &iad.gateways[to].context;
        let run = |verb: &str, at: usize| {
            cli(mesh, context, &format!("gateways {verb} {}", iad.gateways[at].node()));
        };
        let transfers =
            || iad.gateways[from].process.log().matches("transferred registry leadership").count();
        run("drain", third);
        let before = transfers();
        let started = Instant::now();
        run("drain", from);
        wait_until(SOON, "the successor leads", || iad.leader(context) == to);
        println!(
            "{} to {}: drained and replaced in {:?}",
            names[from],
            names[to],
            started.elapsed()
        );
        if names[from] == "new" {
            wait_until(SOON, "the transfer succeeded", || transfers() > before);
        }
        run("undrain", from);
        run("undrain", third);
    }
}

/// A restored registry has no log, so a gateway that joins it needs the snapshot. That gateway then
/// replaces the only voter.
fn send_snapshot(leader: &Release, joining: &Release) {
    let mesh = &leader.mesh;
    let mut iad = mesh.cluster("iad").start();
    cli(mesh, "iad", "token create --service pay.shop:80");
    cli(mesh, "iad", "export pay.shop");
    let backup = mesh.path("iad.backup");
    cli(mesh, "iad", &format!("backup -o {}", backup.display()));
    let first = &mut iad.gateways[0];
    first.process.kill();
    let ip = first.ip;
    let seal_key = first.data_dir.join("seal.key");
    let restored = iad.restore_at(ip, &backup, &seal_key).node();
    wait_until(SOON, "the restored gateway has recorded its address", || {
        mesh.run(&["token", "create", "--context", "iad"]).code == Some(0)
    });

    iad.set_binary(&joining.binary);
    iad.add_at(loopback(), &[]);
    cli(mesh, "iad-2", &format!("gateways drain {restored}"));
    wait_until(SOON, "the joined gateway leads", || iad.leader("iad-2") == 1);
    assert_eq!(cli_json(mesh, "iad-2", "exports").as_array().unwrap().len(), 1);
    cli(mesh, "iad-2", "unexport pay.shop");
}
