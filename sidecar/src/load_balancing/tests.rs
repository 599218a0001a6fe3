//! Suspect clusters and endpoint ejection across balancers.

use super::*;
use crate::load_balancing::pick::{ByteCounting, EndpointPick};
use crate::outbound::OutboundError;
use causeway_balance::EndpointCandidate;
use causeway_model::{Locality, PortKey, ReasonCode, WorkloadId};

fn cluster(id: u32) -> ClusterId {
    ClusterId::new(id).unwrap()
}

fn target(id: u32, instance: u64) -> PeerTarget {
    PeerTarget::Endpoint(cluster(id), WorkloadId(instance))
}

/// Load balancers for cluster 1. The sender controls whether its gateways are reachable.
fn balances() -> (LoadBalancers, watch::Sender<bool>) {
    let (gateways, alive) = watch::channel(true);
    let counts = BalanceMetrics::default();
    (LoadBalancers::new(BalanceConfig::default(), cluster(1), counts, alive, 0.5), gateways)
}

fn silence() -> ReceiveSnapshot {
    ReceiveSnapshot(Vec::new())
}

/// A port balancer that tracks `targets`.
fn line(balances: &LoadBalancers, port: u16, targets: &[PeerTarget]) -> Arc<PortBalancer> {
    let line = balances.for_port(&"pay.shop".parse().unwrap(), PortKey::tcp(port));
    let place = Locality { region: "a".into(), zone: "b".into() };
    let candidate = |key: &PeerTarget| EndpointCandidate {
        key: *key,
        tier: causeway_balance::LocalityTier::new(&place, &place, 0),
        weight: 1,
        healthy: true,
        reachable: true,
        connected: true,
        tried: false,
        takes_overflow: true,
        policy_digest: None,
    };
    let candidates: Vec<_> = targets.iter().map(candidate).collect();
    drop(EndpointPick::new(&line, &candidates, Default::default(), ByteCounting::Live).unwrap());
    line
}

#[test]
fn balancers_are_keyed_by_service_and_port_and_evicted_when_unused() {
    let (balances, _gateways) = balances();
    let one = line(&balances, 80, &[target(1, 1)]);
    assert!(Arc::ptr_eq(&one, &line(&balances, 80, &[target(1, 1)])));
    assert!(!Arc::ptr_eq(&one, &line(&balances, 81, &[target(1, 1)])));
    for n in 0..5000 {
        drop(balances.for_port(&format!("s{n}.shop").parse().unwrap(), PortKey::tcp(80)));
    }
    assert!(balances.balancers.lock().count <= MAX_PORT_BALANCERS);
    assert!(Arc::ptr_eq(&one, &line(&balances, 80, &[target(1, 1)])), "somebody holds it");
}

#[test]
fn a_timeout_in_the_local_cluster_is_the_endpoints_fault() {
    let (balances, gateways) = balances();
    let line = line(&balances, 80, &[target(1, 1), target(1, 2)]);
    assert_eq!(
        balances.record_attempt_timeout(target(1, 1), Instant::now(), &silence()),
        SuspicionOutcome::Unchanged
    );
    assert_eq!((line.ejected(), balances.is_suspect(cluster(1))), (1, false));
    // With no gateway reachable, no endpoint or cluster is blamed.
    gateways.send_replace(false);
    assert_eq!(
        balances.record_attempt_timeout(target(1, 2), Instant::now(), &silence()),
        SuspicionOutcome::Unchanged
    );
    assert_eq!(
        balances.record_attempt_timeout(target(2, 9), Instant::now(), &silence()),
        SuspicionOutcome::Unchanged
    );
    assert_eq!((line.ejected(), balances.is_suspect(cluster(2))), (1, false));
}

#[test]
fn a_cluster_is_suspected_once_and_an_endpoint_blamed_when_others_answer() {
    let (balances, _gateways) = balances();
    let line = line(&balances, 80, &[target(2, 1), target(2, 2)]);
    assert_eq!(
        balances.record_attempt_timeout(target(2, 1), Instant::now(), &silence()),
        SuspicionOutcome::NewlySuspected
    );
    assert_eq!(balances.record_unresponsive(cluster(2), &silence()), SuspicionOutcome::Unchanged);
    assert!(balances.is_suspect(cluster(2)) && line.ejected() == 0);
    balances.record_activity(cluster(2), Some(target(2, 2)));
    assert!(!balances.is_suspect(cluster(2)));
    assert_eq!(line.ejected(), 1, "it was the only one that did not answer");
}

#[test]
fn timeouts_while_a_cluster_is_suspect_eject_nothing() {
    let (balances, _gateways) = balances();
    let line = line(&balances, 80, &[target(2, 1), target(2, 2)]);
    let began = Instant::now();
    assert_eq!(
        balances.record_unresponsive(cluster(2), &silence()),
        SuspicionOutcome::NewlySuspected
    );
    balances.record_connect_failure(target(2, 1), ReasonCode::TimedOut, began, &silence());
    balances.record_activity(cluster(2), None);
    balances.record_connect_failure(target(2, 2), ReasonCode::TimedOut, began, &silence());
    assert_eq!(line.ejected(), 0);
}

#[test]
fn a_target_that_the_gateway_picks_is_never_ejected() {
    let (balances, _gateways) = balances();
    let any = PeerTarget::Service(cluster(2), causeway_model::ServiceHandle(7));
    let line = line(&balances, 80, &[any, target(2, 2)]);
    let refused = OutboundError::Connection {
        endpoint: "x".into(),
        reason: ReasonCode::GoingAway,
        text: String::new(),
    };
    for _ in 0..10 {
        balances.record_connect_failure(any, refused.reason(), Instant::now(), &silence());
    }
    assert_eq!(line.ejected(), 0);
    balances.record_connect_failure(target(2, 2), refused.reason(), Instant::now(), &silence());
    assert_eq!(line.ejected(), 1);
}
