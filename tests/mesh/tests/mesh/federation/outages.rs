//! A federation outlasts its first cluster, restarts and root rotations.

use super::{OperatedCluster, ServingCluster, column, federate, wait_all_calls};
use crate::traffic::{echo, ended};
use causeway_test_mesh::{Gateway, Mesh, loopback};

fn gateway(cluster: &mut ServingCluster) -> &mut Gateway {
    &mut cluster.operated.cluster.gateways[0]
}

#[test]
fn members_come_and_go_without_the_first_cluster() {
    let mesh = Mesh::new("first-gone");
    let [phx, lhr, fra] = ServingCluster::start_all(&mesh, ["phx", "lhr", "fra"]);
    let iad = OperatedCluster::start(&mesh, "iad");
    mesh.federate(&[&iad.cluster, &phx.cluster, &lhr.cluster]);
    iad.ok("federation promote phx");
    phx.wait_output("status", "an admitter");
    lhr.export();
    let stream = phx.connect(&lhr);
    drop(iad);

    fra.join(&phx.ok("federation invite"), "").ok();
    let of_new_member = fra.connect(&lhr);
    phx.ok("federation remove iad");
    lhr.wait_links(&["fra", "phx"]);
    echo(&of_new_member).unwrap();
    fra.ok("federation leave");
    ended(&of_new_member);
    lhr.wait_links(&["phx"]);
    echo(&stream).unwrap();
}

#[test]
fn a_restarted_member_learns_what_it_missed() {
    let mesh = Mesh::new("member-restart");
    let [mut iad, mut phx, lhr] = ServingCluster::start_all(&mesh, ["iad", "phx", "lhr"]);
    federate(&[&iad, &phx]);
    let token = iad.ok("federation invite");
    gateway(&mut phx).process.kill();
    gateway(&mut iad).restart();
    gateway(&mut iad).wait_ready();
    lhr.export();
    lhr.join(&token, "--existing-exports share").ok();
    gateway(&mut phx).restart();
    gateway(&mut phx).wait_ready();
    wait_all_calls(&[&iad, &phx, &lhr]);
}

#[test]
fn roots_rotate_and_later_members_get_the_new_ones() {
    let mesh = Mesh::new("member-rotation");
    let [mut iad, phx, lhr] = ServingCluster::start_all(&mesh, ["iad", "phx", "lhr"]);
    federate(&[&iad, &phx]);
    iad.operated.cluster.add_at(loopback(), &[]);
    for cluster in [&iad, &phx] {
        cluster.ok("ca rotate --keep 0s --wait 50s");
        assert!(iad.calls(&phx) && phx.calls(&iad));
    }
    // A gateway that is newer than the federation can sign for its cluster too.
    lhr.join(&mesh.ok(&["federation", "invite", "--context", "iad-2"]), "").ok();
    mesh.ok(&["federation", "promote", "lhr", "--context", "iad-2"]);
    lhr.wait_output("status", "an admitter");
    lhr.export();
    wait_all_calls(&[&iad, &phx, &lhr]);
    let roots = column(&phx.json("ca show")["roots"], "fingerprint");
    assert_eq!(lhr.json("link show phx")["roots"], serde_json::json!(roots));
}
