//! Routes that name their callers apply only to those callers.

use crate::http_fixtures::{Client, Web};
use causeway_test_mesh::{Mesh, SOON, wait_until};
use serde_json::json;

const PORT: &str = "orders.shop:80";

#[test]
fn a_route_for_callers_of_one_namespace_changes_nothing_for_others() {
    let mesh = Mesh::new("callers");
    let iad = mesh.cluster("iad").start();
    let web = Web::start("orders");
    let _served = mesh.sidecar(&iad, "orders").serve(&format!("{PORT}/http"), web.addr()).start();
    let caller = |namespace: &str| {
        let args =
            ["token", "create", "--namespace", namespace, "--account", "web", "--context", "iad"];
        mesh.sidecar(&iad, namespace).token(&mesh.ok(&args)).listen(PORT).start()
    };
    let bank = caller("bank");
    let other = caller("mail");
    let seen = |caller: &causeway_test_mesh::Sidecar| {
        let answer = Client::new(caller.addr(PORT)).ask("GET /", &[]);
        (answer.status, answer.field("x-route").to_owned())
    };

    let apply = |name: &str, from: serde_json::Value| {
        let filter =
            json!({ "responseHeaderModifier": { "set": [{ "name": "x-route", "value": name }] } });
        let parent = json!({ "name": "orders.shop", "from": from });
        let spec = json!({ "parentRefs": [parent], "rules": [{ "filters": [filter] }] });
        let document = json!({
            "apiVersion": "causeway/v1", "kind": "Route", "metadata": { "name": name }, "spec": spec
        });
        let file = mesh.path("route.json");
        std::fs::write(&file, document.to_string()).unwrap();
        mesh.run(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"])
    };
    apply("all.shop", json!([]));
    wait_until(SOON, "all callers follow the route for all", || {
        [&bank, &other].map(seen) == [(200, "all.shop".to_owned()), (200, "all.shop".to_owned())]
    });
    let applied = apply("own.bank", json!([{ "namespace": "bank" }]));
    assert!(applied.stderr.is_empty(), "{}", applied.stderr);
    wait_until(SOON, "those that a route names follow that one", || {
        [&bank, &other].map(seen) == [(200, "own.bank".to_owned()), (200, "all.shop".to_owned())]
    });
    let misspelled = apply("typo.bank", json!([{ "namespace": "bnak" }]));
    assert!(misspelled.stderr.contains("bank"), "{}", misspelled.stderr);
    mesh.ok(&["delete", "route", "own.bank", "--context", "iad"]);
    wait_until(SOON, "the route for all counts again", || {
        seen(&bank) == (200, "all.shop".to_owned())
    });
}
