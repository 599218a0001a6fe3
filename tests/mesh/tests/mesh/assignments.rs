//! Workloads serve the services that a platform controller assigns to them.

use crate::admin;
use crate::attestation::{apply_attestor, mount, now};
use crate::kubernetes::{Kubernetes, claims};
use crate::silence::deny_all;
use crate::traffic::{echo, echoes, echoing, ended};
use causeway_test_mesh::{Cluster, Mesh, SOON, Service, get, skip, wait_until};
use serde_json::{Value, json};

/// Sends `assignments` to the gateway of `cluster`, as a controller does. Returns the status and
/// the body.
fn assign(mesh: &Mesh, cluster: &Cluster, method: &str, assignments: &Value) -> (String, String) {
    admin::admin_request(mesh, "iad", cluster, method, "/v1/assignments", assignments)
}

#[test]
fn a_workload_serves_what_a_controller_assigns_to_it() {
    if !admin::has_curl() {
        return skip(
            "assignments::a_workload_serves_what_a_controller_assigns_to_it",
            "there is no curl",
        );
    }
    let mesh = Mesh::new("assigned");
    let mut iad = mesh.cluster("iad").start();
    let kubernetes = Kubernetes::new("one");
    apply_attestor(&mesh, &kubernetes);
    let account = |name: &str| kubernetes.sign(&claims("shop", name, "iad", now()));
    let pay = mount(&mesh, "pay", &account("pay"));
    let web = mount(&mesh, "web", &account("web"));
    let pod = mesh.sidecar(&iad, "pay").service_account(&pay).flag("--instance", "pod-1").start();
    let client = mesh.sidecar(&iad, "web").service_account(&web).listen("payments.shop:80").start();
    let addr = client.addr("payments.shop:80");
    let says = |text: &str| get(addr, "/").is_ok_and(|answer| answer.text() == text);

    let old = Service::http("old");
    let new = Service::http_at("[::1]:0".parse().unwrap(), "new");
    let serves = |revision: u64, name: &str, target: u16, health: &str| {
        let service = json!({
            "service": name, "ports": [{ "port": "80/http", "target": target }], "health": health
        });
        json!({ "revision": revision, "instances": { "pod-1": [service] } })
    };
    let payments = |revision, target, health| serves(revision, "payments.shop", target, health);
    let send = |iad: &Cluster, method: &str, assignments: &Value| {
        let (status, answer) = assign(&mesh, iad, method, assignments);
        assert_eq!(status, "200", "{answer}");
    };
    let (status, answer) = assign(&mesh, &iad, "PATCH", &payments(1, old.addr().port(), "healthy"));
    assert!(status == "409" && answer.contains("assignments-unknown"), "{status}: {answer}");
    send(&iad, "PUT", &payments(1, old.addr().port(), "healthy"));
    wait_until(SOON, "the assigned service answers", || says("old"));

    send(&iad, "PATCH", &payments(2, new.addr().port(), "healthy"));
    wait_until(SOON, "the other port answers", || says("new"));
    let health = || mesh.json(&["workloads", "--context", "iad"]).to_string();
    send(&iad, "PATCH", &payments(3, new.addr().port(), "unhealthy"));
    wait_until(SOON, "the platform's word counts", || health().contains("unhealthy"));
    send(&iad, "PATCH", &payments(4, new.addr().port(), "healthy"));
    wait_until(SOON, "it counts again", || !health().contains("unhealthy"));

    // The attestor does not allow serving a service of another namespace.
    send(&iad, "PATCH", &serves(5, "vault.bank", old.addr().port(), "healthy"));
    pod.process
        .wait_log("vault.bank is assigned to this workload, but it is not allowed to serve it");
    send(&iad, "PATCH", &payments(6, new.addr().port(), "healthy"));
    wait_until(SOON, "the service answers again", || says("new"));

    // As a proxy, it accepts connections for other workloads' services.
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let listener = json!({ "listen": port, "service": "payments.shop", "port": 80 });
    let mut proxy = payments(7, new.addr().port(), "healthy");
    proxy["listeners"] = json!({ "pod-1": [listener] });
    send(&iad, "PATCH", &proxy);
    let at_port =
        || get(([127, 0, 0, 1], port).into(), "/").is_ok_and(|answer| answer.text() == "new");
    wait_until(SOON, "the service answers at the port of a proxy", at_port);
    send(&iad, "PATCH", &payments(8, new.addr().port(), "healthy"));
    wait_until(SOON, "the port is closed", || get(([127, 0, 0, 1], port).into(), "/").is_err());

    // Without a controller, the last assignments stay in effect.
    iad.gateways[0].process.terminate(SOON);
    iad.gateways[0].restart();
    iad.gateways[0].wait_ready();
    wait_until(SOON, "the service answers after a restart of the gateway", || says("new"));
}

#[test]
fn an_open_call_outlasts_its_assignment_but_not_a_policy() {
    if !admin::has_curl() {
        return skip(
            "assignments::an_open_call_outlasts_its_assignment_but_not_a_policy",
            "there is no curl",
        );
    }
    let mesh = Mesh::new("unassigned");
    let mut iad = mesh.cluster("iad").start();
    let kubernetes = Kubernetes::new("one");
    apply_attestor(&mesh, &kubernetes);
    let token = mount(&mesh, "pay", &kubernetes.sign(&claims("shop", "pay", "iad", now())));
    let _pod = mesh.sidecar(&iad, "pay").service_account(&token).flag("--instance", "blue").start();
    let client = mesh.sidecar(&iad, "web").listen("pay.shop:80").start();
    let addr = client.addr("pay.shop:80");
    let app = Service::echo();
    let ports = json!([{ "port": "80/opaque", "target": app.addr().port() }]);
    let pay = json!({ "service": "pay.shop", "ports": ports, "health": "healthy" });
    let select = |revision: u64, services: Value| {
        let body = json!({ "revision": revision, "instances": { "blue": services } });
        assert_eq!(assign(&mesh, &iad, "PUT", &body).0, "200");
    };
    select(1, json!([pay]));
    wait_until(SOON, "the first connection", || echoes(addr));
    let open = echoing(addr);

    select(2, json!([]));
    wait_until(SOON, "new connections fail", || !echoes(addr));
    iad.gateways[0].process.terminate(SOON);
    iad.gateways[0].restart();
    iad.gateways[0].wait_ready();
    let restarted = std::time::Instant::now();
    wait_until(SOON, "the port has long been removed", || {
        echo(&open).unwrap();
        restarted.elapsed().as_secs() >= 4
    });
    deny_all(&mesh);
    println!("{:?}", ended(&open));
}

#[test]
fn a_port_stays_closed_after_its_service_has_moved_on() {
    if !admin::has_curl() {
        return skip(
            "assignments::a_port_stays_closed_after_its_service_has_moved_on",
            "there is no curl",
        );
    }
    let mesh = Mesh::new("former");
    let iad = mesh.cluster("iad").flag("--defaults", "0.3").start();
    let kubernetes = Kubernetes::new("one");
    apply_attestor(&mesh, &kubernetes);
    let token = mount(&mesh, "pay", &kubernetes.sign(&claims("shop", "pay", "iad", now())));
    let pod = mesh.sidecar(&iad, "pay").service_account(&token).flag("--instance", "blue");
    let mut pod = pod.flag("--inbound.shared-ports", "enforce").start();
    let client = mesh.sidecar(&iad, "web").listen("blue.shop:80").listen("other.shop:80").start();
    let blue = client.addr("blue.shop:80");
    let app = Service::http("blue");
    let other = Service::http("other");
    let select = |revision: u64, names: &[&str]| {
        let service = |name: &&str| {
            let target = if *name == "other" { other.addr() } else { app.addr() };
            let ports = json!([{ "port": "80/http", "target": target.port() }]);
            json!({ "service": format!("{name}.shop"), "ports": ports, "health": "healthy" })
        };
        let mut services: Vec<_> = names.iter().map(service).collect();
        services
            .push(json!({ "service": "causeway-workload.shop", "ports": [], "health": "healthy" }));
        let body = json!({ "revision": revision, "instances": { "blue": services } });
        assert_eq!(assign(&mesh, &iad, "PUT", &body).0, "200");
    };
    let has_status = |address, status| get(address, "/").is_ok_and(|one| one.status == status);
    let stays_denied = |what: &str| {
        let start = std::time::Instant::now();
        wait_until(SOON, what, || {
            assert!(!has_status(blue, 200), "{what}");
            start.elapsed().as_secs() >= 4 && has_status(blue, 403)
        });
    };
    select(1, &["blue", "pay"]);
    wait_until(SOON, "the first call", || has_status(blue, 200));
    deny_all(&mesh);
    wait_until(SOON, "the policy of pay.shop", || has_status(blue, 403));

    select(2, &["blue", "other"]);
    wait_until(SOON, "the new assignment", || has_status(client.addr("other.shop:80"), 200));
    stays_denied("the pod has left pay.shop");
    pod.process.kill();
    pod.restart();
    stays_denied("the sidecar has restarted");

    select(3, &["blue", "replica"]);
    wait_until(SOON, "a later service has the port", || has_status(blue, 200));
}
