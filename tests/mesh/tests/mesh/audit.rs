//! Audit entries for actions that take effect without the registry.

use crate::admin::{admin_request, has_curl};
use causeway_test_mesh::{Mesh, SOON, skip, wait_until};
use serde_json::{Value, json};

/// The entries for `command`, newest first.
fn entries(mesh: &Mesh, context: &str, command: &str) -> Vec<Value> {
    let all = mesh.json(&["audit", "--context", context]);
    all.as_array().unwrap().iter().filter(|entry| entry["command"] == command).cloned().collect()
}

#[test]
fn log_level_is_audited_with_and_without_a_quorum() {
    let mesh = Mesh::new("audit-log-level");
    let mut iad = mesh.cluster("iad").gateways(3).start();
    mesh.wait_voters("iad", 3);
    let node = iad.gateways[0].node();
    let ana = mesh.path("ana.toml").display().to_string();
    mesh.ok(&["credential", "create", "ana", "--role", "operator", "-o", &ana, "--context", "iad"]);
    mesh.ok(&["log-level", &node, "warn", "--duration", "1m", "--credential", &ana]);
    wait_until(SOON, "it is replicated", || entries(&mesh, "iad-2", "log-level").len() == 1);

    iad.gateways[1..].iter_mut().for_each(|gateway| gateway.process.kill());
    mesh.ok(&["log-level", &node, "--reset", "--credential", &ana]);
    iad.gateways[1].restart();
    wait_until(SOON, "it is stored later", || entries(&mesh, "iad", "log-level").len() == 2);
    let subjects = [format!("{node}: reset"), format!("{node} for 60 s: warn")];
    for (entry, subject) in entries(&mesh, "iad", "log-level").iter().zip(subjects) {
        assert!(entry["by"].as_str().unwrap().starts_with("ana at 127."), "{entry}");
        assert_eq!((&entry["subject"], &entry["refused"]), (&json!(subject), &Value::Null));
    }
}

#[test]
fn repeated_platform_updates_are_audited_once_per_client() {
    if !has_curl() {
        return skip("repeated_platform_updates_are_audited_once_per_client", "curl is missing");
    }
    let mesh = Mesh::new("audit-platform");
    let iad = mesh.cluster("iad").start();
    let ana = mesh.path("contexts/ana.toml").display().to_string();
    mesh.ok(&["credential", "create", "ana", "--role", "admin", "-o", &ana, "--context", "iad"]);
    for (command, path, body) in [
        ("assign-services", "/v1/assignments", json!({ "revision": 1, "instances": {} })),
        ("describe-services", "/v1/descriptions", json!({ "revision": 1, "services": {} })),
        ("advertise", "/v1/advertised", json!({ "link": [iad.gateways[0].overlay()] })),
    ] {
        for context in ["iad", "iad", "ana"] {
            assert_eq!(admin_request(&mesh, context, &iad, "PUT", path, &body).0, "200");
        }
        wait_until(SOON, command, || {
            let is_by_ana = |entry: &Value| entry["by"].as_str().unwrap().starts_with("ana at ");
            entries(&mesh, "iad", command).iter().map(is_by_ana).eq([true, false])
        });
    }
}
