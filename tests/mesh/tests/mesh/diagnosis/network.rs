//! Faults of the network between gateways. Needs root, `ip` and `nft`.

use super::{
    CLEARED, OF_THIS_MACHINE, checked_state, diagnose, is, wait_cause, wait_causes, wait_healthy,
};
use causeway_test_mesh::{Cluster, Hosts, Mesh, SOON, skip, wait_until};
use std::process::Command;

fn nft(script: &str) -> Result<(), String> {
    let output =
        Command::new("nft").arg(script).output().map_err(|error| format!("nft: {error}"))?;
    output.status.success().then_some(()).ok_or(String::from_utf8_lossy(&output.stderr).into())
}

/// Moves this thread to a new network namespace with a filter. `None` if `test` is skipped.
fn isolate(test: &str) -> Option<Hosts> {
    let start = || -> Result<Hosts, String> {
        let hosts = Hosts::new(&["host"])?;
        hosts.enter("host");
        nft("add table ip test; add chain ip test in { type filter hook input priority 0; }")?;
        Ok(hosts)
    };
    start().map_err(|why| skip(&format!("diagnosis::network::{test}"), &why)).ok()
}

/// A link is up with one pair of gateways, but only pairs that have connected are measured.
fn wait_all_pairs(mesh: &Mesh, one: &Cluster, other: &Cluster) {
    for (at, to) in [(one, other), (other, one)] {
        for gateway in &at.gateways {
            wait_until(SOON, "all pairs of gateways are connected", || {
                let shown = mesh.run(&[
                    "link",
                    "show",
                    to.name(),
                    "-o=json",
                    "--context",
                    &gateway.context,
                ]);
                let link: serde_json::Value =
                    serde_json::from_str(&shown.stdout).unwrap_or_default();
                let pairs = link["gateways"].as_array().into_iter().flatten();
                pairs.filter(|pair| pair["control"] == true && pair["verdict"] == "up").count()
                    == to.gateways.len()
            });
        }
    }
}

#[test]
fn a_small_mtu_and_blocked_udp_are_named() {
    let Some(hosts) = isolate("a_small_mtu_and_blocked_udp_are_named") else { return };
    let mesh = Mesh::new("diagnose-udp");
    let (iad, phx) = mesh.pair(1);
    let here = &iad.gateways[0];
    let there = phx.gateways[0].ip;
    wait_healthy(&mesh, "iad");

    let route = format!("local {there} dev lo table local mtu lock 1100");
    hosts.ip("host", &format!("route add {route}")).unwrap();
    let cause = wait_cause(&mesh, "iad", &format!("mtu-too-small gateway {} iad", here.node()));
    assert!(cause["detail"].as_str().unwrap().contains(&format!("1100 bytes to {there}")));
    assert_eq!(checked_state(&mesh, "iad", &cause), "warning");
    hosts.ip("host", &format!("route delete {route}")).unwrap();
    wait_healthy(&mesh, "iad");

    let both = format!("{{ {}, {there} }}", here.ip);
    nft(&format!("add rule ip test in ip saddr {both} ip daddr {both} meta l4proto udp drop"))
        .unwrap();
    wait_cause(&mesh, "iad", "udp-blocked link phx iad");
}

#[test]
fn a_one_way_failure_is_named_with_its_direction() {
    let Some(_hosts) = isolate("a_one_way_failure_is_named_with_its_direction") else { return };
    let mesh = Mesh::new("diagnose-one-way");
    let (iad, phx) = mesh.pair(2);
    wait_all_pairs(&mesh, &iad, &phx);
    wait_healthy(&mesh, "iad");

    let from = &iad.gateways[0];
    let to = &phx.gateways[0];
    nft(&format!("add rule ip test in ip saddr {} ip daddr {} drop", from.ip, to.ip)).unwrap();
    let cause = wait_cause(&mesh, "iad", "one-way-link link phx iad");
    let direction = format!("from gateway {} (here) to gateway {} (phx)", from.node(), to.node());
    assert!(cause["remedy"].as_str().unwrap().contains(&direction), "{cause}");
}

#[test]
fn a_one_way_failure_of_the_only_gateway_pair_is_named() {
    let Some(_hosts) = isolate("a_one_way_failure_of_the_only_gateway_pair_is_named") else {
        return;
    };
    let mesh = Mesh::new("diagnose-only-pair");
    let (iad, phx) = mesh.pair(1);
    // Packets count only from addresses that have completed a probe exchange.
    wait_healthy(&mesh, "iad");
    wait_healthy(&mesh, "phx");

    let from = iad.gateways[0].ip;
    let to = phx.gateways[0].ip;
    nft(&format!("add rule ip test in ip saddr {from} ip daddr {to} drop")).unwrap();
    wait_cause(&mesh, "phx", "link-down link iad phx");
    let cause = wait_cause(&mesh, "iad", "one-way-link link phx iad");
    assert_eq!(checked_state(&mesh, "iad", &cause), "failed");
}

#[test]
fn every_gateway_warns_about_the_one_that_is_cut_off() {
    let Some(_hosts) = isolate("every_gateway_warns_about_the_one_that_is_cut_off") else { return };
    let mesh = Mesh::new("diagnose-cut-off");
    let mut iad = mesh.cluster("iad").gateways(2).start();
    let phx = mesh.cluster("phx").start();
    iad.add_forwarder();
    mesh.link(&iad, &phx);
    wait_healthy(&mesh, "iad");

    let here = iad.gateways[0].ip;
    let there = phx.gateways[0].ip;
    let both = format!("{{ {here} . {there}, {there} . {here} }}");
    nft(&format!("add rule ip test in ip saddr . ip daddr {both} drop")).unwrap();
    let wanted = format!("cut-off-gateway gateway {} iad", iad.gateways[0].node());
    for gateway in &iad.gateways[..2] {
        wait_causes(&mesh, &gateway.context, CLEARED, &wanted, |causes| {
            let mut causes = causes.to_vec();
            causes.retain(|cause| !OF_THIS_MACHINE.contains(&cause["reason"].as_str().unwrap()));
            matches!(&causes[..], [only] if is(only, &wanted) && only["severity"] == "warning")
        });
    }
}

#[test]
fn every_gateway_names_the_loss_of_one_pair() {
    let Some(_hosts) = isolate("every_gateway_names_the_loss_of_one_pair") else { return };
    let mesh = Mesh::new("diagnose-loss");
    let iad = mesh.cluster("iad").gateways(2).start();
    let phx = mesh.cluster("phx").start();
    mesh.link(&iad, &phx);
    wait_all_pairs(&mesh, &iad, &phx);
    wait_healthy(&mesh, "iad");

    let from = phx.gateways[0].ip;
    let to = iad.gateways[1].ip;
    let rule = format!("add rule ip test in ip saddr {from} ip daddr {to}");
    nft(&format!("{rule} meta l4proto tcp drop; {rule} numgen random mod 3 0 drop")).unwrap();
    let names_loss = |causes: &[serde_json::Value]| {
        let mut losses = causes.iter().filter(|cause| is(cause, "packet-loss link phx iad"));
        losses.any(|cause| cause["detail"].as_str().unwrap().contains("% of the probes"))
    };
    wait_causes(&mesh, "iad", 2 * CLEARED, "both gateways name the loss", |causes| {
        names_loss(causes) && names_loss(&diagnose(&mesh, &iad.gateways[1].context))
    });
}

#[test]
fn a_rebuilt_cluster_is_named_whatever_its_trust_domain() {
    for domain in ["phx.test", "new.test"] {
        let mesh = Mesh::new("diagnose-rebuilt");
        let iad = mesh.cluster("iad").start();
        let mut phx = mesh.cluster("phx").flag("--trust-domain", "phx.test").start();
        mesh.link(&iad, &phx);
        phx.gateways[0].process.kill();

        let empty = Mesh::new("diagnose-rebuilt-peer");
        let _new =
            empty.cluster("phx").at(&[phx.gateways[0].ip]).flag("--trust-domain", domain).start();
        wait_link_down(&mesh, "another cluster answers");
    }
}

#[test]
fn a_link_that_the_peer_removed_unnoticed_is_named() {
    let mesh = Mesh::new("diagnose-not-linked");
    let (mut iad, _phx) = mesh.pair(1);
    iad.gateways[0].process.kill();
    mesh.ok(&["link", "remove", "iad", "--context", "phx"]);
    iad.gateways[0].restart();
    iad.gateways[0].wait_ready();
    wait_link_down(&mesh, "has no link to this cluster");
}

#[track_caller]
fn wait_link_down(mesh: &Mesh, why: &str) {
    wait_causes(mesh, "iad", CLEARED, why, |causes| {
        let mut down = causes.iter().filter(|cause| is(cause, "link-down link phx iad"));
        down.any(|cause| cause["detail"].as_str().unwrap().contains(why))
    });
}
