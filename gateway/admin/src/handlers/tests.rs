//! Services, links and registry states for the handler tests.

pub(super) mod openapi;
mod reference_page;

use super::tokens;
use crate::authorize::AdminPrincipal;
use crate::extract::{AuditActor, JsonBody};
use crate::fixture::Fixture;
use axum::Extension;
use axum::extract::State;
use causeway_catalog::{EstablishLink, LinkKey, MergeRule};
use causeway_model::{
    ClusterFacts, ClusterId, GatewayFacts, GatewayRole, HostPort, Locality, NodeId, Revision,
};
use causeway_store::{RegistryRole, RegistryStatus};
use serde_json::json;
use std::net::UdpSocket;
use std::sync::LazyLock;

/// The address of a socket that the tests own and that never responds.
pub(super) fn unresponsive_address() -> HostPort {
    static SOCKET: LazyLock<UdpSocket> = LazyLock::new(|| UdpSocket::bind("127.0.0.1:0").unwrap());
    SOCKET.local_addr().unwrap().to_string().parse().unwrap()
}

pub(crate) async fn declare(fixture: &Fixture, service: &str) {
    let request = json!({ "role": "workload", "services": [service] });
    let body = serde_json::from_value(request).unwrap();
    let made = tokens::create(
        State(fixture.state.clone()),
        AuditActor::named("test"),
        Extension(AdminPrincipal::shared()),
        JsonBody(body),
    );
    assert!(made.await.is_ok());
}

pub(crate) async fn link(fixture: &Fixture, cluster: &str) {
    let command = EstablishLink {
        invite: None,
        peer: ClusterFacts {
            name: cluster.parse().unwrap(),
            id: ClusterId::new(77).unwrap(),
            trust_domain: format!("{cluster}.mesh").parse().unwrap(),
            locality: Locality { region: "us-phoenix-1".into(), zone: "AD-1".into() },
        },
        roots: vec![vec![1; 16]],
        gateways: vec![GatewayFacts {
            node: NodeId(1),
            role: GatewayRole::Gateway,
            locality: Locality { region: "us-phoenix-1".into(), zone: "AD-1".into() },
            cluster_addrs: Vec::new(),
            link_addrs: vec![unresponsive_address()],
        }],
        key: LinkKey([3; 32]),
        merge_namespaces: MergeRule::All,
    };
    let proposed = fixture.state.replica.propose("test", command).await.unwrap();
    fixture
        .state
        .replica
        .registry
        .wait_applied(proposed.revision, crate::fixture::SOON)
        .await
        .unwrap();
}

/// The status of node 1, a follower. Node 2 is the leader, node 3 a voter and node 4 a learner.
pub(crate) fn follower() -> RegistryStatus {
    RegistryStatus {
        node: NodeId(1),
        role: RegistryRole::Follower,
        leader: Some(NodeId(2)),
        term: 4,
        last_log: Revision(42),
        applied: Revision(41),
        snapshot: Revision(0),
        voters: vec![NodeId(1), NodeId(2), NodeId(3)],
        learners: vec![NodeId(4)],
        lag: Vec::new(),
        failure: None,
    }
}
