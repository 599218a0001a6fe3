use super::*;
use crate::fixture::{Fixture, SOON, cluster_facts as cluster, gateway_facts as gateway};
use causeway_catalog::{AddGateway, EstablishLink, LinkKey, MergeRule};
use causeway_identity::ClusterCa;
use causeway_links::path_health::ReceiveStatus;
use causeway_model::GatewayFacts;
use std::time::SystemTime;

fn end(cluster: u32, node: u64) -> GatewayId {
    GatewayId { cluster: ClusterId::new(cluster).unwrap(), node: NodeId(node) }
}

/// A report by gateway `to` of phx that packets from gateway `from` of iad are lost.
fn lost(from: u64, to: u64) -> PairReports {
    let report = causeway_wire::link::PairReport {
        from: end(1, from),
        to: end(2, to),
        unix_ms: 1,
        received_ago_ms: 2500,
        reported_ago_ms: 0,
        status: ReceiveStatus::OneWay.into(),
    };
    PairReports { reports: vec![report] }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_from_forwarders_and_unknown_gateways_are_ignored() {
    let fixture = Fixture::start().await;
    let state = &fixture.state;
    let iad = state.replica.node.cluster().id;
    let other = NodeId(9);
    let ca = ClusterCa::create(&cluster("phx", 2).trust_domain, SystemTime::now()).unwrap();
    let command = EstablishLink {
        invite: None,
        peer: cluster("phx", 2),
        roots: vec![ca.root_der().to_vec()],
        gateways: vec![gateway(7)],
        key: LinkKey([3; 32]),
        merge_namespaces: MergeRule::All,
    };
    state.replica.propose("test", command).await.unwrap();
    for (node, role) in [(8, GatewayRole::Forwarder), (9, GatewayRole::Gateway)] {
        let facts = GatewayFacts { node: NodeId(node), role, ..gateway(node) };
        state.replica.propose("test", AddGateway { facts }).await.unwrap();
    }
    let deadline = tokio::time::Instant::now() + SOON;
    while state.links.with_peer(ClusterId::new(2).unwrap(), |_| ()).is_none() {
        assert!(tokio::time::Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let said = |from: NodeId, to| {
        let mut reports = lost(from.0, to);
        reports.reports[0].from.cluster = iad;
        reports
    };
    let now = Instant::now();
    let known = |state: &GatewayState| {
        state
            .links
            .with_peer(ClusterId::new(2).unwrap(), |peer| peer.health.pair_statuses(now).len())
            .unwrap()
    };
    handle_sibling_reports(
        &state.replica,
        &state.links,
        NodeId(8),
        GatewayRole::Forwarder,
        &said(other, 7),
    );
    handle_sibling_reports(
        &state.replica,
        &state.links,
        NodeId(8),
        GatewayRole::Gateway,
        &said(other, 7),
    );
    handle_sibling_reports(
        &state.replica,
        &state.links,
        NodeId(9),
        GatewayRole::Forwarder,
        &said(other, 7),
    );
    handle_sibling_reports(
        &state.replica,
        &state.links,
        NodeId(10),
        GatewayRole::Gateway,
        &said(other, 7),
    );
    assert_eq!(
        known(state),
        0,
        "a forwarder, one that is known as one or was one, and one that nobody knows"
    );
    for (from, to) in [(NodeId(8), 7), (NodeId(10), 7), (other, 6)] {
        handle_sibling_reports(
            &state.replica,
            &state.links,
            NodeId(9),
            GatewayRole::Gateway,
            &said(from, to),
        );
    }
    handle_sibling_reports(
        &state.replica,
        &state.links,
        NodeId(9),
        GatewayRole::Gateway,
        &PairReports { reports: Vec::new() },
    );
    assert_eq!(known(state), 0, "of gateways that neither cluster has");
    handle_sibling_reports(
        &state.replica,
        &state.links,
        NodeId(9),
        GatewayRole::Gateway,
        &said(other, 7),
    );
    assert_eq!(known(state), 1);
    fixture.stop().await;
}
