//! The server applies what the registry says about the platform's network policies.

use super::mesh::Pod;
use super::plaintext::{assert_reset, greeter, open, send, talk, web};
use super::requests::get;
use causeway_control::PlacementStatus;
use causeway_model::AccessMode::{self, DryRun, Enforce};
use causeway_model::network_policy::{AllowedPorts, PortInterval};
use causeway_model::{Defaults, Transport};
use causeway_wire::addresses::{AddressAnswer, CallerAccess, Placement};

fn placement(network_policies: Option<AccessMode>) -> PlacementStatus {
    PlacementStatus::Known(Placement {
        revision: 1,
        locality: None,
        network_policies,
        remote_callers: AllowedPorts::all(),
        restricts_egress: false,
        member_of: Vec::new(),
    })
}

#[tokio::test]
async fn a_change_ends_the_connections_that_it_denies() {
    let app = greeter().await;
    let pod = Pod::start(app, "").await;
    pod.policies(Some(&[]));
    pod.server.defaults.send_replace(Defaults::V0_3);
    let answer = |addresses, ports| {
        let caller = CallerAccess { addresses, is_pending: false, ports };
        pod.server.platform.caller.send_replace(Some(AddressAnswer::Caller(caller).into()));
    };
    pod.server.platform.placement.send_replace(placement(Some(Enforce)));
    answer(vec![app.ip()], AllowedPorts::all());
    let mut tcp = open(pod.through_mesh("pay.shop", 80).await, "\0a", "a").await;
    // the client's pod is being deleted
    answer(Vec::new(), AllowedPorts::default());
    talk(&mut tcp, "b", "b").await;
    answer(vec![app.ip()], AllowedPorts::default());
    assert_reset(tcp).await;
}

#[tokio::test]
async fn rules_apply_to_the_port_of_the_application_and_fail_closed() {
    let app = web().await;
    let pod = Pod::start(app, "").await;
    pod.policies(Some(&[]));
    let addr = pod.through_mesh("pay.shop", 80).await;
    let only = |port| CallerAccess {
        addresses: vec![app.ip()],
        is_pending: false,
        ports: [PortInterval { transport: Transport::Tcp, first: port, last: port }]
            .into_iter()
            .collect(),
    };
    for (mode, allowed, status) in [
        (None, None, 200),
        (Some(Enforce), Some(app.port()), 200),
        (Some(Enforce), Some(80), 403),
        (Some(DryRun), Some(80), 200),
        (Some(DryRun), None, 200),
        (Some(Enforce), None, 503),
    ] {
        pod.server.platform.placement.send_replace(placement(mode));
        let answer = allowed.map(|port| AddressAnswer::Caller(only(port)).into());
        pod.server.platform.caller.send_replace(answer);
        assert_eq!(send(addr, get("/")).await.status(), status, "{mode:?} {allowed:?}");
    }
    assert_eq!(pod.server.dry_runs().iter().map(|row| row.count).sum::<u64>(), 1);
}
