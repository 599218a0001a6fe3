//! `causeway check` reports each of a series of faults.

use causeway_test_mesh::{Mesh, SOON, Service, loopback, wait_for, wait_until};
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::net::TcpListener;
use std::path::Path;

/// Runs `check` with these arguments. Returns the findings and whether it passed.
fn check(mesh: &Mesh, args: &[&str]) -> (Vec<Value>, bool) {
    let ran = mesh.run(&[&["check", "-o", "json"], args].concat());
    let found: Vec<Value> = serde_json::from_str(&ran.stdout).unwrap_or_default();
    let failed = found.iter().any(|check| check["state"] == "failed");
    assert_eq!(ran.code == Some(0), !failed, "the exit code tells: {}", ran.stderr);
    (found, !failed)
}

/// Waits until `check` at one of `contexts` reports a finding with this name and state whose text
/// contains `words`.
#[track_caller]
fn wait_finding(mesh: &Mesh, contexts: &[&str], name: &str, state: &str, words: &str) -> Value {
    let what = format!("{name} is {state} with {words:?} at {contexts:?}");
    let is = |check: &Value| {
        let said = [&check["seen"], &check["cause"]].map(|said| said.as_str().unwrap_or_default());
        check["name"] == name
            && check["state"] == state
            && said.iter().any(|said| said.contains(words))
    };
    wait_for(SOON, &what, || {
        let found = contexts.iter().flat_map(|context| check(mesh, &["--context", context]).0);
        found.into_iter().find(is)
    })
    .0
}

/// The finding for the registry file in a data directory.
fn registry_file(mesh: &Mesh, data_dir: &Path) -> Value {
    let (found, _) = check(mesh, &["--data-dir", data_dir.to_str().unwrap()]);
    found.into_iter().find(|check| check["name"] == "registry file").unwrap()
}

#[test]
fn each_fault_is_named_by_check() {
    let mesh = Mesh::new("checks");
    let mut iad = mesh.cluster("iad").gateways(3).start();
    let phx = mesh.cluster("phx").start();
    mesh.link(&iad, &phx);
    mesh.wait_voters("iad", 3);
    let service = Service::http("orders");
    let mut web = mesh.sidecar(&iad, "web").serve("orders.shop:80", service.addr()).start();
    let _pay = mesh.sidecar(&phx, "pay").serve("orders.shop:80/opaque", service.addr()).start();
    wait_finding(&mesh, &["iad"], "link phx", "ok", "up");
    wait_finding(&mesh, &["iad"], "clock", "ok", "of the clocks of 3 other gateways");

    // Conflicting service definitions.
    mesh.ok(&["link", "set", "phx", "--merge", "shop", "--context", "iad"]);
    mesh.ok(&["export", "orders.shop", "--context", "phx"]);
    let collision =
        wait_finding(&mesh, &["iad"], "service definitions", "warning", "its port 80 uses opaque");
    assert!(
        collision["seen"].as_str().unwrap().contains("orders.shop of phx conflicts with iad"),
        "{collision}"
    );

    // A paused link, then a link whose peer hangs.
    mesh.ok(&["link", "pause", "phx", "--context", "iad"]);
    wait_finding(&mesh, &["iad"], "link phx", "warning", "paused here");
    wait_finding(&mesh, &["phx"], "link iad", "warning", "paused by iad");
    mesh.ok(&["link", "resume", "phx", "--context", "iad"]);
    wait_finding(&mesh, &["iad"], "link phx", "ok", "up");
    phx.gateways[0].process.signal(Signal::STOP);
    wait_finding(&mesh, &["iad"], "link phx", "failed", "unresponsive for");
    phx.gateways[0].process.signal(Signal::CONT);
    wait_finding(&mesh, &["iad"], "link phx", "ok", "up");

    // A lost sidecar. Only the gateways it was attached to report it.
    web.process.kill();
    let contexts: Vec<String> =
        iad.gateways.iter().map(|gateway| gateway.context.clone()).collect();
    let contexts: Vec<&str> = contexts.iter().map(String::as_str).collect();
    wait_finding(
        &mesh,
        &contexts,
        "lost sidecars",
        "warning",
        "orders.shop has no healthy endpoint left",
    );

    // A gateway that hangs, then dies.
    let leader = iad.leader("iad");
    let at = contexts[leader];
    let other = (leader + 1) % 3;
    let last = (leader + 2) % 3;
    let node = iad.gateways[other].node();
    let listed = mesh.gateways(at);
    let called =
        listed.iter().find(|row| row["node"] == node.as_str()).and_then(|row| row["name"].as_str());
    let name = called.map_or(format!("gateway {node}"), |name| format!("gateway {name} ({node})"));
    iad.gateways[other].process.signal(Signal::STOP);
    wait_finding(&mesh, &[at], &name, "failed", "is hung (SIGSTOP");
    wait_finding(&mesh, &[at], "registry voters", "warning", "one more failure stops changes");
    iad.gateways[other].process.signal(Signal::CONT);
    wait_finding(&mesh, &[at], &name, "ok", "responds on");
    let running = registry_file(&mesh, &iad.gateways[other].data_dir);
    assert!(
        running["state"] == "ok" && running["seen"].as_str().unwrap().contains("in use by"),
        "{running}"
    );
    iad.gateways[other].process.kill();
    wait_finding(&mesh, &[at], &name, "failed", "it was killed");

    // Its registry file is inspected, then corrupted.
    let data_dir = &iad.gateways[other].data_dir;
    let sound = registry_file(&mesh, data_dir);
    assert!(
        sound["state"] == "ok"
            && sound["seen"].as_str().unwrap().contains("of cluster iad: revision"),
        "{sound}"
    );
    let file = data_dir.join("registry").join("registry.redb");
    let whole = fs::read(&file).unwrap();
    fs::write(&file, &whole[..whole.len() / 2]).unwrap();
    let damaged = registry_file(&mesh, data_dir);
    let cause = damaged["cause"].as_str().unwrap();
    assert!(damaged["state"] == "failed" && cause.contains(file.to_str().unwrap()), "{damaged}");
    // The gateway refuses to start, with the same message.
    let gateway = &mut iad.gateways[other];
    gateway.restart();
    assert!(!gateway.process.wait_exit(SOON).success());
    wait_until(SOON, "the refusal is told", || gateway.process.log().contains(cause));
    assert!(
        gateway.process.log().contains(damaged["fix"].as_str().unwrap()),
        "{}",
        gateway.process.tail()
    );

    // the quorum is lost
    iad.gateways[last].process.kill();
    wait_finding(&mesh, &[at], "registry", "failed", "no quorum: 1 of 3 voters respond");
    wait_finding(&mesh, &[at], "registry voters", "failed", "changes are refused");
}

#[test]
fn an_application_that_is_gone_is_found_in_both_clusters() {
    let mesh = Mesh::new("unserved");
    let (iad, phx) = mesh.pair(1);
    // nothing listens there
    let upstream = (loopback(), 9999).into();
    let _inv = mesh.sidecar(&phx, "inv").serve("inv.shop:80", upstream).start();
    mesh.ok(&["export", "inv.shop", "--context", phx.name()]);
    let own = wait_finding(
        &mesh,
        &[phx.name()],
        "services",
        "warning",
        "inv.shop: 0 of 1 endpoints healthy",
    );
    assert!(own["cause"].as_str().unwrap().contains("does not accept connections"), "{own}");
    wait_finding(
        &mesh,
        &[iad.name()],
        "imported services",
        "warning",
        "inv.shop of phx: 0 of 1 endpoints healthy",
    );
}

#[test]
fn a_service_whose_policy_can_be_bypassed_is_reported() {
    let mesh = Mesh::new("exposed");
    let iad = mesh.cluster("iad").start();
    let open = TcpListener::bind("0.0.0.0:0").unwrap();
    let upstream = (loopback(), open.local_addr().unwrap().port()).into();
    let _pay = mesh.sidecar(&iad, "pay").serve("pay.shop:80", upstream).start();
    let policy = mesh.path("policy.yaml");
    let text = "apiVersion: causeway/v1\nkind: AccessPolicy\nmetadata: { name: callers.shop }\n\
        spec: { service: pay.shop, mode: MODE }\n";
    for (mode, state, words) in
        [("dry-run", "ok", "knows of no service"), ("enforce", "warning", "pay.shop of workload")]
    {
        fs::write(&policy, text.replace("MODE", mode)).unwrap();
        mesh.ok(&["apply", "-f", policy.to_str().unwrap(), "--context", iad.name()]);
        wait_finding(&mesh, &[iad.name()], "access policies", state, words);
    }
}
