//! Deletions take effect together, and an undo restores more than the spec.

use super::{apply, document, named_route, try_apply, works, write};
use causeway_test_mesh::{Mesh, SOON, Service, get, wait_until};
use serde_json::{Value, json};
use std::net::SocketAddr;

const PAY: &str = "pay.shop:80";

fn policy(name: &str, action: &str, account: &str) -> Value {
    let rule = json!({ "action": action, "from": [{ "serviceAccount": account }] });
    document("AccessPolicy", name, &json!({ "service": "pay.shop", "rules": [rule] }))
}

/// `first` and `last`, with unrelated policies between their names.
fn far_apart(first: Value, last: Value) -> Vec<Value> {
    let spec = json!({ "service": "other.shop" });
    let between = (0..30).map(|n| document("AccessPolicy", &format!("m{n}.shop"), &spec));
    between.chain([first, last]).collect()
}

/// Whether each call works that `addr` gets during `change`.
fn results_during(addr: SocketAddr, change: impl FnOnce() + Send) -> Vec<bool> {
    std::thread::scope(|scope| {
        let change = scope.spawn(change);
        let mut results = vec![works(addr)];
        while !change.is_finished() {
            results.push(works(addr));
        }
        results
    })
}

#[test]
fn no_call_meets_only_a_part_of_the_deletions() {
    let mesh = Mesh::new("atomic-deletions");
    let iad = mesh.cluster("iad").start();
    let app = Service::http("ok");
    let _pay = mesh.sidecar(&iad, "pay").serve(PAY, app.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen(PAY).start();
    let web = web.addr(PAY);
    wait_until(SOON, "its calls work", || works(web));
    let latest = || mesh.json(&["history"])[0].clone();

    apply(
        &mesh,
        "iad",
        &far_apart(policy("a.shop", "allow", "web"), policy("z.shop", "allow", "job")),
    );
    let revision = latest()["revision"].to_string();
    let results = results_during(web, || drop(mesh.ok(&["undo", &revision])));
    assert!(!results.contains(&false), "allowed before and after: {results:?}");

    let kept = [policy("kept.shop", "allow", "job")];
    let deleted = far_apart(policy("a.shop", "deny", "web"), policy("z.shop", "allow", "*"));
    let prune = || drop(try_apply(&mesh, &kept, &["--prune"]).ok());
    let delete = || drop(mesh.ok(&["delete", "-f", &write(&mesh, &deleted)]));
    let changes: [&(dyn Fn() + Sync); 2] = [&prune, &delete];
    for change in changes {
        apply(&mesh, "iad", &[&deleted[..], &kept].concat());
        wait_until(SOON, "it is denied", || !works(web));
        let results = results_during(web, change);
        assert!(!results.contains(&true), "denied before and after: {results:?}");
        assert_eq!(latest()["documents"], deleted.len());
    }
}

#[test]
fn an_undo_gives_a_route_its_precedence_and_a_service_its_workloads() {
    let mesh = Mesh::new("undo-status");
    let iad = mesh.cluster("iad").start();
    let apps = ["pay", "v2"].map(Service::http);
    let _pay = mesh.sidecar(&iad, "pay").serve(PAY, apps[0].addr()).start();
    let _v2 = mesh.sidecar(&iad, "v2").serve("v2.shop:80", apps[1].addr()).start();
    let web = mesh.sidecar(&iad, "web").listen(PAY).start();
    let answers = |name| get(web.addr(PAY), "/").is_ok_and(|answer| answer.text() == name);
    for (name, backend) in [("main.shop", "pay.shop"), ("experiment.shop", "v2.shop")] {
        apply(&mesh, "iad", &[named_route(name, &json!({ "backendRefs": [{ "name": backend }] }))]);
    }
    for document in ["route/main.shop", "service/pay.shop"] {
        wait_until(SOON, "the older route wins", || answers("pay"));
        mesh.ok(&["delete", document]);
        wait_until(SOON, "the deletion is in effect", || !answers("pay"));
        mesh.ok(&["undo", document]);
    }
    wait_until(SOON, "the service is back", || answers("pay"));

    mesh.ok(&["export", "pay.shop"]);
    mesh.run(&["delete", "service/pay.shop", "--dry-run"]).refused(&["exported"]);
}

#[test]
fn undoing_the_sharing_of_an_export_does_not_delete_it() {
    let mesh = Mesh::new("undo-share");
    let _iad = mesh.cluster("iad").start();
    apply(&mesh, "iad", &[document("Export", "pay.shop", &json!({}))]);
    mesh.ok(&["federation", "create", "--existing-exports", "hold"]);
    mesh.ok(&["export", "pay.shop", "--share"]);
    mesh.run(&["undo", "export/pay.shop"]).refused(&["shared Export pay.shop", "cannot be undone"]);
}
