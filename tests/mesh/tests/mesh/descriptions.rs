//! Platforms exchange descriptions of exported services.

use crate::admin::{admin_request, has_curl};
use causeway_test_mesh::{Mesh, SOON, Service, skip, wait_until};
use serde_json::{Value, json};

#[test]
fn descriptions_reach_only_the_clusters_a_service_is_exported_to() {
    if !has_curl() {
        return skip("descriptions", "there is no curl");
    }
    let mesh = Mesh::new("descriptions");
    let iad = mesh.cluster("iad").start();
    let phx = mesh.cluster("phx").start();
    mesh.link(&iad, &phx);
    let service = Service::http("web");
    let _web = mesh
        .sidecar(&phx, "web")
        .serve("web.shop:80", service.addr())
        .serve("pay.shop:80", service.addr())
        .start();
    mesh.ok(&["export", "web.shop", "--context", "phx"]);
    let describe = |revision: u64, services: Value| {
        let body = json!({ "revision": revision, "services": services });
        let (status, answer) = admin_request(&mesh, "phx", &phx, "PUT", "/v1/descriptions", &body);
        assert_eq!(status, "200", "{answer}");
    };
    let known = || -> Value {
        let (status, answer) =
            admin_request(&mesh, "iad", &iad, "GET", "/v1/descriptions", &Value::Null);
        assert_eq!(status, "200", "{answer}");
        serde_json::from_str(&answer).unwrap()
    };
    describe(1, json!({ "web.shop": { "type": "a" }, "pay.shop": { "type": "b" } }));
    wait_until(SOON, "only what is exported arrives", || {
        known() == json!({ "phx": { "web.shop": { "type": "a" } } })
    });
    mesh.ok(&["export", "pay.shop", "--context", "phx"]);
    wait_until(SOON, "the other one follows its export", || {
        known()["phx"]["pay.shop"]["type"] == "b"
    });
    describe(2, json!({ "web.shop": { "type": "c" } }));
    wait_until(SOON, "a change arrives", || {
        known() == json!({ "phx": { "web.shop": { "type": "c" } } })
    });
    let long = json!({ "revision": 3, "services": { "web.shop": "x".repeat(9000) } });
    let (status, answer) = admin_request(&mesh, "phx", &phx, "PUT", "/v1/descriptions", &long);
    assert!(status == "400" && answer.contains("the limit is 8192"), "{status}: {answer}");
}
