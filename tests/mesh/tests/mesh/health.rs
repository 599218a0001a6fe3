//! HTTP health checks, including the case where every endpoint is unhealthy.

use crate::open_loop::{failures, in_turn};
use causeway_test_mesh::{Behavior, Endpoint, Mesh, SOON, get, wait_until};
use std::fs;
use std::time::Instant;

const SERVICE: &str = "pool.test";
const PORT: &str = "pool.test:80";
const CHECK: &str = "[[health]]\nservice = \"pool.test\"\nkind = \"http\"\npath = \"/healthz\"\n\
    interval = \"100ms\"\nunhealthy-threshold = 3\nhealthy-threshold = 2\n";

#[test]
fn unhealthy_endpoint_is_avoided_while_a_healthy_one_exists() {
    let mesh = Mesh::new("health");
    let iad = mesh.cluster("iad").start();
    let config = mesh.path("health.toml");
    fs::write(&config, CHECK).unwrap();
    let config = config.to_str().unwrap();
    let mut endpoints =
        Endpoint::start(&mesh, &iad, PORT, 2, |builder| builder.flag("--config", config));
    let client = mesh.sidecar(&iad, "client").listen(PORT).start();
    let addr = client.addr(PORT);
    mesh.wait_offer("iad", SERVICE, "iad", 2);
    let checks = |endpoint: &Endpoint, result: &str| {
        endpoint
            .sidecar
            .scrape()
            .sum("causeway_sidecar_health_checks_total", &format!("result=\"{result}\""))
    };
    let failed = |calls| {
        let began = Instant::now();
        failures(&in_turn(addr, calls), began)
    };

    assert!(checks(&endpoints[0], "passed") >= 2.0, "it takes two to be healthy");
    endpoints[0].application.is(Behavior::Status(503));
    mesh.wait_offer("iad", SERVICE, "iad", 1);
    assert!(checks(&endpoints[0], "failed") >= 3.0, "it takes three to be unhealthy");
    wait_until(SOON, "the client has heard of it", || failed(10).is_empty());
    assert_eq!(failed(100), Vec::<String>::new());

    endpoints[1].application.is(Behavior::Status(503));
    mesh.wait_offer("iad", SERVICE, "iad", 0);
    for _ in 0..20 {
        let answer = get(addr, "/").expect("an unhealthy endpoint is better than none");
        assert_eq!(answer.status, 503);
    }

    endpoints.iter_mut().for_each(|endpoint| endpoint.application.is(Behavior::HEALTHY));
    mesh.wait_offer("iad", SERVICE, "iad", 2);
    assert_eq!(failed(20), Vec::<String>::new());
}
