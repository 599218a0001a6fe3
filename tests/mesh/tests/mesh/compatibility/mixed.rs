//! Both releases work together in every role, in one cluster and over one link.

use super::fixture::{Backend, READ_COMMANDS, apply, cli, cli_json};
use super::{Release, Releases};
use crate::long_transfers::TransferPair;
use causeway_test_mesh::{Cluster, SOON, Sidecar, loopback, wait_until};

#[test]
fn new_processes_join_an_old_cluster() {
    if let Some(Releases { old, new }) = Releases::find("new_processes_join_an_old_cluster") {
        share_a_cluster(&old, &new);
    }
}

#[test]
fn old_processes_join_a_new_cluster() {
    if let Some(Releases { old, new }) = Releases::find("old_processes_join_a_new_cluster") {
        share_a_cluster(&new, &old);
    }
}

#[test]
fn an_old_cluster_invites_a_new_one() {
    if let Some(Releases { old, new }) = Releases::find("an_old_cluster_invites_a_new_one") {
        share_a_link(&old, &new);
    }
}

#[test]
fn a_new_cluster_invites_an_old_one() {
    if let Some(Releases { old, new }) = Releases::find("a_new_cluster_invites_an_old_one") {
        share_a_link(&new, &old);
    }
}

#[test]
fn old_gateways_forward_long_transfers() {
    if let Some(Releases { old, new }) = Releases::find("old_gateways_forward_long_transfers") {
        TransferPair::start([&old.mesh, &new.mesh, &new.mesh], true).assert_both_work();
    }
}

#[test]
fn an_old_client_gets_what_it_supports() {
    if let Some(Releases { old, new }) = Releases::find("an_old_client_gets_what_it_supports") {
        assert_transfers(&old, TransferPair::start([&new.mesh, &old.mesh, &new.mesh], true));
    }
}

#[test]
fn an_old_server_gets_what_it_supports() {
    if let Some(Releases { old, new }) = Releases::find("an_old_server_gets_what_it_supports") {
        let pair = TransferPair::start([&new.mesh, &new.mesh, &old.mesh], !old.is_0_1());
        assert_transfers(&old, pair);
    }
}

fn assert_transfers(old: &Release, pair: TransferPair) {
    if old.is_0_1() {
        pair.assert_neither_is_used();
    } else {
        pair.assert_both_work();
    }
}

/// Starts a sidecar that serves `served` and calls each of `called`.
fn start_sidecar(
    release: &Release,
    cluster: &Cluster,
    served: &Backend,
    called: &[Backend],
) -> Sidecar {
    let builder = served.served_by(release.mesh.sidecar(cluster, release.name));
    called.iter().fold(builder, |builder, backend| backend.called_by(builder)).start()
}

#[track_caller]
fn wait_all_reachable(clients: &[Sidecar], backends: &[Backend]) {
    for client in clients {
        backends.iter().for_each(|backend| backend.wait_reachable(client));
    }
}

/// `first` creates the cluster. `second` joins it, and later leads it.
fn share_a_cluster(first: &Release, second: &Release) {
    let mesh = &first.mesh;
    let mut iad = mesh.cluster("iad").start();
    iad.set_binary(&second.binary);
    iad.add_at(loopback(), &[]);
    iad.add_at(loopback(), &[]);
    mesh.wait_voters("iad", 3);
    assert_eq!(iad.leader("iad"), 0);

    let backends = [Backend::start("pay"), Backend::start("orders")];
    let sidecars = [
        start_sidecar(first, &iad, &backends[0], &backends),
        start_sidecar(second, &iad, &backends[1], &backends),
    ];
    // a follower passes these changes to a leader of the other release
    for backend in &backends {
        apply(&second.mesh, "iad-2", &[backend.policy(), backend.route()]);
    }
    wait_all_reachable(&sidecars, &backends);

    // both releases store the audit entry of an action outside the registry
    let (new, gateway) = if first.name == "new" { (first, 0) } else { (second, 1) };
    let gateway = &iad.gateways[gateway];
    cli(&new.mesh, &gateway.context, &format!("log-level {} info", gateway.node()));
    wait_until(SOON, "log-level is audited", || {
        cli(&new.mesh, &gateway.context, "audit").contains("log-level")
    });

    // the roles are swapped: `second` leads, and `first` catches up, follows and joins
    iad.gateways[0].process.kill();
    wait_until(SOON, "another gateway leads", || iad.leader("iad-2") != 0);
    cli(mesh, "iad-2", "export pay.shop");
    wait_all_reachable(&sidecars, &backends);
    iad.gateways[0].restart();
    iad.gateways[0].wait_ready();
    mesh.wait_voters("iad", 3);
    cli(&second.mesh, "iad", "export orders.shop");
    iad.set_binary(&first.binary);
    iad.add_at(loopback(), &[]);
    for gateway in &iad.gateways {
        wait_until(SOON, &format!("{} has both exports", gateway.context), || {
            cli_json(mesh, &gateway.context, "exports").as_array().unwrap().len() == 2
        });
    }
    wait_all_reachable(&sidecars, &backends);
}

/// Each cluster has a gateway of one release, a forwarder of the other, and sidecars of both.
fn share_a_link(inviting: &Release, accepting: &Release) {
    let mut iad = inviting.mesh.cluster("iad").start();
    let mut phx = accepting.mesh.cluster("phx").start();
    for (cluster, other) in [(&mut iad, accepting), (&mut phx, inviting)] {
        cluster.set_binary(&other.binary);
        cluster.add_forwarder();
    }
    // each CLI uses the gateway of the other release
    let invitation = cli(&accepting.mesh, "iad", "link invite --for phx");
    cli(&inviting.mesh, "phx", &format!("link accept {invitation}"));

    let in_iad = [Backend::start("pay"), Backend::start("orders")];
    let in_phx = [Backend::start("stock"), Backend::start("search")];
    let start = |cluster: &Cluster, local: &[Backend; 2], remote: &[Backend; 2]| {
        let sidecars = [
            start_sidecar(inviting, cluster, &local[0], remote),
            start_sidecar(accepting, cluster, &local[1], remote),
        ];
        for (local, remote) in local.iter().zip(remote) {
            apply(&inviting.mesh, cluster.name(), &[local.policy(), remote.route()]);
            cli(&accepting.mesh, cluster.name(), &format!("export {}", local.service));
        }
        sidecars
    };
    let iad_sidecars = start(&iad, &in_iad, &in_phx);
    let phx_sidecars = start(&phx, &in_phx, &in_iad);
    let wait_both_directions = || {
        wait_all_reachable(&iad_sidecars, &in_phx);
        wait_all_reachable(&phx_sidecars, &in_iad);
    };
    wait_both_directions();
    for command in READ_COMMANDS {
        cli(&accepting.mesh, "iad", command);
    }
    // a new gateway does not wait for answers that an old one cannot give
    let (new, old, context) = if inviting.name == "new" {
        (inviting, accepting, "iad")
    } else {
        (accepting, inviting, "phx")
    };
    let can_answer = old.mesh.run(&["stat", "--help"]).code == Some(0);
    let stats = cli_json(&new.mesh, context, "stat");
    let incomplete = (!can_answer).then_some("its gateways run an older release");
    assert_eq!(stats["clusters"][1]["incomplete"].as_str(), incomplete);
    let (caller, called) =
        if context == "iad" { (&in_iad[0], &in_phx[0]) } else { (&in_phx[0], &in_iad[0]) };
    let command = format!("trace-path {} {}", caller.service, called.service);
    let path = &cli_json(&new.mesh, context, &command)["paths"][0];
    assert!(path["works"] == true && path["verified"] == can_answer, "{path}");
    let text = cli(&new.mesh, context, &command);
    assert_eq!(text.contains("works up to the last hop, which is unknown"), !can_answer, "{text}");

    // with one process of a cluster down, all packets pass through the other
    for cluster in [&mut iad, &mut phx] {
        for gateway in &mut cluster.gateways {
            gateway.process.kill();
            wait_both_directions();
            gateway.restart();
            gateway.wait_ready();
        }
    }
    wait_both_directions();
}
