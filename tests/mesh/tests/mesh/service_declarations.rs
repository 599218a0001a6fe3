//! A sidecar inherits services, ports, protocols and locality from its cluster.

use causeway_test_mesh::{Mesh, SOON, Service, get, loopback, wait_for, wait_until, within};
use serde_json::Value;
use std::time::{Duration, Instant};

const ORDERS: &str = "\
apiVersion: causeway/v1
kind: Service
metadata: { name: orders.shop }
spec: { ports: [80/http] }
";

#[test]
fn a_port_without_a_protocol_has_the_declared_one() {
    let mesh = Mesh::new("declared-port");
    let iad = mesh.cluster("iad").start();
    let file = mesh.path("orders.yaml");
    std::fs::write(&file, ORDERS).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
    let service = Service::http("orders");
    let _orders = mesh.sidecar(&iad, "orders").serve("orders.shop:80", service.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen("orders.shop:80").start();
    wait_until(SOON, "it answers", || {
        get(web.addr("orders.shop:80"), "/").is_ok_and(|answer| answer.text() == "orders")
    });
    let services = mesh.json(&["services", "--context", "iad"]);
    assert!(services.to_string().contains("\"80/http\""), "{services}");
}

#[test]
fn unknown_service_or_port_is_reported_immediately() {
    let mesh = Mesh::new("unknown-service");
    let iad = mesh.cluster("iad").start();
    let service = Service::http("orders");
    let _orders = mesh.sidecar(&iad, "orders").serve("orders.shop:80/http", service.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen("orders.shop:80");
    let web = web.listen("orders.shop:81").listen("nobody.shop:80").start();
    wait_until(SOON, "the service is known", || get(web.addr("orders.shop:80"), "/").is_ok());
    // The error is immediate. The sidecar does not wait for the service to appear.
    for (unknown, reason) in
        [("orders.shop:81", "port-unknown"), ("nobody.shop:80", "service-unknown")]
    {
        let began = Instant::now();
        let answer = get(web.addr(unknown), "/").unwrap();
        assert_eq!(answer.status, 503, "{unknown}");
        assert!(answer.text().contains(reason), "{}", answer.text());
        assert!(
            began.elapsed() < within(Duration::from_secs(1)),
            "{unknown}: {:?}",
            began.elapsed()
        );
    }
}

#[test]
fn sidecar_without_a_zone_inherits_the_zone_of_one_gateway() {
    let mesh = Mesh::new("no-zone");
    let mut iad = mesh.cluster("iad").start();
    iad.add_at(loopback(), &["--zone", "AD-2"]);
    let service = Service::http("orders");
    let _orders = mesh.sidecar(&iad, "orders").serve("orders.shop:80", service.addr()).start();
    for context in ["iad", &iad.gateways[1].context] {
        let (zone, _) = wait_for(SOON, "the workload is listed", || {
            let workloads = mesh.json(&["workloads", "--context", context]);
            workloads.as_array()?.first()?.get("zone").and_then(Value::as_str).map(str::to_owned)
        });
        assert_eq!(zone, "AD-1", "by {context}");
    }
}
