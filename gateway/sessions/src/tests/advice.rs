//! Advice that gateways send for a sidecar to log.

use super::access::{grant, of_release, serving};
use super::*;
use causeway_wire::control::own_version;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_protocol_mismatch_is_accepted_with_advice() {
    let gateway = start_gateway().await;
    grant(&gateway).await;
    let mut sidecar = of_release(&gateway, own_version(), workload(&gateway)).await;
    let mut opaque = serving(1);
    opaque.services[0].ports = vec!["80/opaque".parse().unwrap()].try_into().unwrap();
    sidecar.send(opaque).await;
    assert_eq!(sidecar.registered().await, 1);
    let advice = sidecar.receive(|message| match message {
        ToSidecar::Advice(advice) => Some(advice),
        _ => None,
    });
    let advice = advice.await;
    assert_eq!(advice.reason, "protocol-differs");
    assert!(advice.message.contains("port 80 as tcp, not as opaque"), "{}", advice.message);
    gateway.stop().await;
}
