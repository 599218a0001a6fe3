//! The server applies what the registry says about the platform's network policies.

use super::mesh::Pod;
use super::plaintext::{send, web};
use super::requests::get;
use causeway_control::PlacementStatus;
use causeway_model::AccessMode::{DryRun, Enforce};
use causeway_model::Transport;
use causeway_model::network_policy::{AllowedPorts, PortInterval};
use causeway_wire::addresses::{AddressAnswer, CallerAccess, Placement};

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
        pod.server.platform.placement.send_replace(PlacementStatus::Known(Placement {
            revision: 1,
            locality: None,
            network_policies: mode,
            remote_callers: AllowedPorts::all(),
            restricts_egress: false,
            member_of: Vec::new(),
        }));
        let answer = allowed.map(|port| AddressAnswer::Caller(only(port)).into());
        pod.server.platform.caller.send_replace(answer);
        assert_eq!(send(addr, get("/")).await.status(), status, "{mode:?} {allowed:?}");
    }
    assert_eq!(pod.server.dry_runs().iter().map(|row| row.count).sum::<u64>(), 1);
}
