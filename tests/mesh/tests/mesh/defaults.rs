//! The gateways' `defaults` setting has one value per cluster, which reaches sidecars.

use causeway_test_mesh::{Gateway, Mesh, SOON, Sidecar, wait_until};
use serde_json::Value;

const DOCUMENTS: &str = "\
apiVersion: causeway/v1
kind: Route
metadata: { name: per-client.shop }
spec:
  parentRefs: [{ name: pay.shop }]
  rules: [{ rateLimit: { requestsPerSecond: 5, per: client } }]
---
apiVersion: causeway/v1
kind: Route
metadata: { name: per-sidecar.shop }
spec:
  parentRefs: [{ name: stock.shop }]
  rules: [{ rateLimit: { requestsPerSecond: 5 } }]
---
apiVersion: causeway/v1
kind: AccessPolicy
metadata: { name: tokens.shop }
spec:
  service: '*.shop'
  jwt: [{ issuer: 'https://login.test', audiences: [shop], jwksUri: 'https://127.0.0.1:1/keys' }]
  rules: [{ action: allow }]
---
apiVersion: causeway/v1
kind: AccessPolicy
metadata: { name: login.shop }
spec:
  service: cart.shop
  externalAuth: { server: { protocol: HTTP, backendRef: { name: auth.shop, port: 80 } } }
";

/// The row of `causeway check` that is called `name`.
fn check(mesh: &Mesh, context: &str, name: &str) -> Option<Value> {
    let output = mesh.run(&["check", "-o", "json", "--context", context]);
    let rows: Vec<Value> = serde_json::from_str(&output.stdout).expect(&output.stderr);
    rows.into_iter().find(|row| row["name"] == name)
}

/// Waits until `check` says that the cluster uses `value`, in a row with `state`.
#[track_caller]
pub(crate) fn wait_defaults(mesh: &Mesh, context: &str, value: &str, state: &str) {
    let expected = format!("the cluster uses {value}");
    wait_until(SOON, &format!("{context} reports {state}: {expected}"), || {
        check(mesh, context, "defaults").is_some_and(|row| {
            row["state"] == state && row["seen"].as_str().unwrap().starts_with(&expected)
        })
    });
}

pub(crate) fn restart_with(gateway: &mut Gateway, setting: Option<&str>) {
    assert_eq!(gateway.process.terminate(SOON).code(), Some(0));
    gateway.set_flag("--defaults", setting);
    gateway.restart();
    gateway.wait_ready();
}

/// Waits until `sidecar` has logged exactly these changes.
#[track_caller]
fn wait_changes(sidecar: &Sidecar, expected: &[&str]) {
    wait_until(SOON, &format!("the sidecar has changed to {expected:?}"), || {
        let records = sidecar.process.records();
        let changes = records.iter().filter_map(|record| record["defaults"].as_str());
        changes.eq(expected.iter().copied())
    });
}

#[test]
fn a_rollout_changes_the_value_once_in_each_direction() {
    let mesh = Mesh::new("defaults-rollout");
    let mut iad = mesh.cluster("iad").gateways(3).start();
    iad.add_forwarder();
    mesh.wait_voters("iad", 3);
    let web = mesh.sidecar(&iad, "web").listen("pay.shop:80").start();
    let mut changes = Vec::new();
    for (before, setting, after) in [("0.2", Some("0.3"), "0.3"), ("0.3", None, "0.2")] {
        for gateway in &mut iad.gateways[..2] {
            restart_with(gateway, setting);
            wait_defaults(&mesh, &gateway.context, before, "warning");
        }
        // Now the leader and all running gateways have the new setting.
        iad.gateways[2].process.kill();
        wait_until(SOON, "the last gateway counts as dead", || {
            mesh.gateways("iad").iter().any(|gateway| gateway["alive"] == false)
        });
        wait_defaults(&mesh, "iad", before, "warning");
        wait_changes(&web, &changes);

        iad.gateways[2].set_flag("--defaults", setting);
        iad.gateways[2].restart();
        iad.gateways[2].wait_ready();
        wait_defaults(&mesh, "iad", after, "ok");
        changes.push(after);
        wait_changes(&web, &changes);
    }
    let audit = mesh.ok(&["audit", "--context", "iad"]);
    assert_eq!(audit.matches("set-defaults").count(), 2, "{audit}");
}

#[test]
fn a_new_cluster_has_its_setting_from_the_start() {
    let mesh = Mesh::new("defaults-new");
    let iad = mesh.cluster("iad").flag("--defaults", "0.3").start();
    assert_eq!(check(&mesh, "iad", "defaults").unwrap()["seen"], "the cluster uses 0.3");
    assert_eq!(mesh.json(&["revocations", "--context", "iad"]), Value::Array(Vec::new()));
    wait_changes(&mesh.sidecar(&iad, "web").listen("pay.shop:80").start(), &["0.3"]);
}

#[test]
fn check_names_the_services_that_would_change() {
    let mesh = Mesh::new("defaults-check");
    let mut iad = mesh.cluster("iad").start();
    for service in ["pay.shop:80", "cart.shop:80"] {
        mesh.ok(&["token", "create", "--service", service, "--context", "iad"]);
    }
    let expected = [
        ("defaults 0.3: per-client limits", "would affect pay.shop"),
        ("defaults 0.3: replaced tokens", "would affect cart.shop"),
    ];
    for (name, _) in expected {
        assert_eq!(check(&mesh, "iad", name).unwrap()["state"], "ok");
    }
    let file = mesh.path("documents.yaml");
    std::fs::write(&file, DOCUMENTS).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
    for (name, seen) in expected {
        let row = check(&mesh, "iad", name).unwrap();
        assert!(row["state"] == "warning" && row["seen"] == seen, "{row}");
    }
    restart_with(&mut iad.gateways[0], Some("0.3"));
    for (name, _) in expected {
        assert_eq!(check(&mesh, "iad", name), None);
    }
}
