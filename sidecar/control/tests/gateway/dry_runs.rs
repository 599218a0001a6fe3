//! Dry-run denials are reported once, to one gateway.

use super::*;
use causeway_model::DryRunRefusal;
use causeway_wire::control::own_version;

/// A denial of `count` requests from the same client.
fn refusal(count: u64) -> DryRunRefusal {
    DryRunRefusal {
        service: name("web.shop"),
        rule: None,
        caller: "spiffe://iad.mesh/ns/shop/sa/job".parse().unwrap(),
        count,
        ago_ms: 0,
        last: "GET /".to_owned(),
    }
}

/// The counts that the gateways received, in order.
fn told(world: &World) -> Vec<u64> {
    let heard = world.heard.lock().unwrap();
    let reports = heard.iter().filter_map(|(_, message)| match message {
        ToGateway::DryRuns(report) => {
            Some(report.refusals.iter().map(|refusal| refusal.count).sum())
        }
        _ => None,
    });
    reports.collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dry_run_denials_are_reported_once_including_at_shutdown() {
    let world = World::new("iad.mesh");
    *world.version.lock().unwrap() = own_version();
    let gateways = three(&world);
    let joined =
        join(config(Some(world.token(&[gateways[0].addr], &["web.shop"])), None)).await.unwrap();
    let dry_runs = DryRunBuffer::default();
    // Recorded before any connection exists.
    dry_runs.add(refusal(2));
    let sidecar = Sidecar::with(joined, dry_runs.clone());
    sidecar.connected(2).await;
    until("it is told", || !told(&world).is_empty()).await;
    dry_runs.add(refusal(3));
    deregister(&world, &sidecar, 2).await;
    assert_eq!(told(&world), [2, 3]);
    sidecar.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_without_policy_support_gets_no_policy_messages() {
    let world = World::new("iad.mesh");
    let gateways = three(&world);
    let joined =
        join(config(Some(world.token(&[gateways[0].addr], &["web.shop"])), None)).await.unwrap();
    let dry_runs = DryRunBuffer::default();
    dry_runs.add(refusal(2));
    let sidecar = Sidecar::with(joined, dry_runs);
    sidecar.connected(2).await;
    deregister(&world, &sidecar, 2).await;
    assert!(told(&world).is_empty());
    sidecar.stop().await;
}
