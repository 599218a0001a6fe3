//! Calls through the mesh that reach a service's application port under another name.

use super::mesh::{Pod, ask};
use super::plaintext::{assert_reset, greeter, open, send, talk, web};
use super::requests::{field, get};
use serde_json::json;
use std::net::SocketAddr;

/// The ways to `app` on which the policies of `new.shop` are enforced.
async fn enforced_ways(app: SocketAddr) -> Vec<(SocketAddr, Pod)> {
    let mut ways = Vec::new();
    for (inbound, service, port) in
        [("shared-ports = 'enforce'", "pay.shop", 80), ("", "causeway-workload.shop", app.port())]
    {
        let pod = Pod::start(app, inbound).await;
        ways.push((pod.through_mesh(service, port).await, pod));
    }
    ways
}

#[tokio::test]
async fn requests_pass_the_policies_of_every_service_on_the_port() {
    for (addr, pod) in enforced_ways(web().await).await {
        pod.rules(&json!([{ "action": "allow", "to": [{ "ports": [80], "paths": ["/a"] }] }]));
        assert_eq!(field(&send(addr, get("/b/../a")).await, "x-asked"), "a HTTP/1.1 GET /a");
        assert_eq!(send(addr, get("/b")).await.status(), 403);
    }
}

#[tokio::test]
async fn unknown_policies_stop_new_connections_and_denials_also_open_ones() {
    async fn check((addr, pod): (SocketAddr, Pod)) {
        pod.policies(Some(&[]));
        let mut tcp = open(addr, "a", "!a").await;
        pod.policies(None);
        assert!(ask(addr, b"a").await.is_err());
        talk(&mut tcp, "b", "b").await;
        pod.rules(&json!([]));
        assert_reset(tcp).await;
        assert!(ask(addr, b"a").await.is_err());
    }
    let ways = enforced_ways(greeter().await).await;
    futures_util::future::join_all(ways.into_iter().map(check)).await;
}

#[tokio::test]
async fn a_port_of_no_service_is_open_once_the_services_are_known() {
    let pod = Pod::start(web().await, "").await;
    let addr = pod.through_mesh("causeway-workload.shop", greeter().await.port()).await;
    assert!(ask(addr, b"a").await.is_err());
    pod.rules(&json!([]));
    assert_eq!(ask(addr, b"a").await.unwrap(), b"!a");
}

#[tokio::test]
async fn a_dry_run_reports_the_service_that_was_called() {
    let pod = Pod::start(web().await, "").await;
    let addr = pod.through_mesh("pay.shop", 80).await;
    pod.policies(None);
    assert_eq!(send(addr, get("/")).await.status(), 200);
    pod.rules(&json!([]));
    assert_eq!(send(addr, get("/a")).await.status(), 200);
    let [row] = &pod.server.dry_runs()[..] else { panic!("not one refusal") };
    assert_eq!(
        format!("{} {} {}", row.service, row.count, row.last),
        "new.shop 1 via pay.shop: GET /a"
    );
}
