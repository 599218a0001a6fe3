//! Reports with counts that the previous release lacks still reach its gateways.

use super::Releases;
use crate::cross_zone_traffic::{PAY, call, shedding_server, wait_requests};
use causeway_test_mesh::{SOON, loopback, wait_until};

#[test]
fn shed_calls_count_once_at_gateways_siblings_and_linked_clusters_of_both_releases() {
    let Some(Releases { old, new }) = Releases::find("statistics") else { return };
    let has_statistics = old.mesh.run(&["stat", "--help"]).code == Some(0);
    let iad = old.mesh.cluster("iad").start();
    let mut phx = new.mesh.cluster("phx").start();
    new.mesh.link(&iad, &phx);
    let application = shedding_server();
    let _pay = new.mesh.sidecar(&phx, "pay").serve("pay.shop:80/http", application.addr()).start();
    new.mesh.ok(&["export", "pay.shop", "--context", "phx"]);
    new.mesh.wait_offer("iad", "pay.shop", "phx", 1);
    let clients = [
        new.mesh.sidecar(&phx, "new-near"),
        old.mesh.sidecar(&phx, "old-near"),
        new.mesh.sidecar(&iad, "new-far"),
        old.mesh.sidecar(&iad, "old-far"),
    ];
    let clients = clients.map(|client| client.listen(PAY).start());
    // Sidecars keep reporting to their first gateway, which relays to this one.
    phx.set_binary(&old.binary);
    phx.add_at(loopback(), &[]);
    phx.gateways[0].process.wait_log("connected to a gateway of this cluster");
    clients.iter().for_each(|client| call(client, 1));

    // An old caller that reports to the same cluster does not say which requests were shed.
    let shed = if has_statistics { 9 } else { 12 };
    wait_until(SOON, "the shed requests are counted", || {
        wait_requests(&new.mesh, &phx.gateways[0], 16)["shed_requests"] == shed
    });
    if has_statistics {
        wait_requests(&old.mesh, &phx.gateways[0], 16);
        wait_requests(&new.mesh, &phx.gateways[1], 16);
        phx.gateways[1].process.kill();
        wait_requests(&new.mesh, &iad.gateways[0], 16);
    }
}
