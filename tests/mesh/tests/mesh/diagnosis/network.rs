//! Faults of the network between gateways. Needs root, `ip` and `nft`.

use super::{checked_state, wait_cause, wait_healthy};
use causeway_test_mesh::{Hosts, Mesh, skip};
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

#[test]
fn a_small_mtu_and_blocked_udp_are_named() {
    let Some(hosts) = isolate("a_small_mtu_and_blocked_udp_are_named") else { return };
    let mesh = Mesh::new("diagnose-udp");
    let (iad, phx) = mesh.pair(1);
    let (here, there) = (&iad.gateways[0], phx.gateways[0].ip);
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
    wait_healthy(&mesh, "iad");

    let (from, to) = (&iad.gateways[0], &phx.gateways[0]);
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
    wait_healthy(&mesh, "iad");

    let (from, to) = (iad.gateways[0].ip, phx.gateways[0].ip);
    nft(&format!("add rule ip test in ip saddr {from} ip daddr {to} drop")).unwrap();
    wait_cause(&mesh, "phx", "link-down link iad phx");
    let cause = wait_cause(&mesh, "iad", "one-way-link link phx iad");
    assert_eq!(checked_state(&mesh, "iad", &cause), "failed");
}
