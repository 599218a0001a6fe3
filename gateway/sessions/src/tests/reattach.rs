//! A second connection of a sidecar that has a session.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_registration_supersedes_other_connections() {
    let gateway = start_gateway().await;
    let workload = workload(&gateway);
    let mut sidecars = Vec::new();
    for _ in 0..2 {
        let mut sidecar = Sidecar::start(&gateway, Some(workload)).await;
        sidecar.send(causeway_wire::control::Attach { request: 1 }).await;
        sidecar.receive(|message| matches!(message, ToSidecar::Attached(_)).then_some(())).await;
        sidecars.push(sidecar);
    }
    let are_others_superseded = || gateway.state.workloads.is_superseded(workload, 0);
    assert!(!are_others_superseded());
    sidecars[1].send(register(2)).await;
    sidecars[1].registered().await;
    assert!(are_others_superseded());
    gateway.stop().await;
}
