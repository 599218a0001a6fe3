//! What a client of each role may do, depending on its certificate and the registry.

use super::*;
use crate::fixture::{Client, Fixture, SOON};
use crate::server::tests::start_gateway;
use causeway_catalog::{CreateToken, Reinstate, RemoveGateway, TokenVerifier};
use causeway_gateway_state::exchange;
use causeway_identity::{KeyPair, Svid};
use causeway_model::{Locality, RevokedSubject, WorkloadId};
use causeway_presence::{Incarnation, TableDigest, WorkloadRow};
use causeway_transport::exporter;
use causeway_wire::alpn;
use causeway_wire::join_token::{EXPORTER_LABEL, join_proof};
use causeway_wire::peer::{Call, Presence};
use std::sync::Arc;

const METHODS: [RegistryMethod; 6] = [
    RegistryMethod::Append,
    RegistryMethod::Vote,
    RegistryMethod::Snapshot,
    RegistryMethod::Propose,
    RegistryMethod::AddLearner,
    RegistryMethod::ReadIndex,
];

#[test]
fn a_forwarder_may_only_read_whatever_its_membership() {
    use GatewayRole::{Forwarder, Gateway};
    let statuses = [
        MembershipStatus::Known(Gateway),
        MembershipStatus::Known(Forwarder),
        MembershipStatus::Unknown,
        MembershipStatus::Removed,
    ];
    for (status, method) in statuses.into_iter().flat_map(|s| METHODS.map(|method| (s, method))) {
        let allowed = may_call(Forwarder, status, method);
        assert_eq!(allowed, method == RegistryMethod::ReadIndex, "{status:?} {method:?}");
    }
}

#[test]
fn an_unknown_gateway_may_call_and_a_removed_one_may_not() {
    use GatewayRole::{Forwarder, Gateway};
    for method in METHODS {
        for status in [MembershipStatus::Known(Gateway), MembershipStatus::Unknown] {
            assert!(may_call(Gateway, status, method), "{status:?} {method:?}");
        }
        for status in [MembershipStatus::Known(Forwarder), MembershipStatus::Removed] {
            let allowed = may_call(Gateway, status, method);
            assert_eq!(allowed, method == RegistryMethod::ReadIndex, "{status:?} {method:?}");
        }
    }
}

const SNAPSHOT: PresenceMessage = PresenceMessage::Snapshot {
    incarnation: Incarnation(1),
    version: 0,
    part: 0,
    last: true,
    rows: Vec::new(),
};

#[test]
fn a_forwarder_may_not_send_presence_rows() {
    use GatewayRole::{Forwarder, Gateway};
    let incarnation = Incarnation(1);
    let version = 0;
    let digest = TableDigest::default();
    let deltas = PresenceMessage::Deltas { incarnation, from: 0, to: 1, changes: Vec::new() };
    for rows in [deltas, SNAPSHOT] {
        assert!(
            may_send_presence(Gateway, Some(Gateway), &rows)
                && may_send_presence(Gateway, None, &rows)
        );
        assert!(!may_send_presence(Gateway, Some(Forwarder), &rows));
        for known in [None, Some(Gateway), Some(Forwarder)] {
            assert!(!may_send_presence(Forwarder, known, &rows), "{known:?}");
        }
    }
    for needed in [
        PresenceMessage::Hello { incarnation, version, digest },
        PresenceMessage::Digest { incarnation, version, digest },
        PresenceMessage::Heartbeat { incarnation, version },
        PresenceMessage::SnapshotRequest { incarnation, have: 0, full: true },
    ] {
        assert!(may_send_presence(Forwarder, Some(Forwarder), &needed), "{needed:?}");
    }
}

fn facts(node: NodeId, role: GatewayRole) -> GatewayFacts {
    let locality =
        Locality { region: "us-ashburn-1".parse().unwrap(), zone: "AD-1".parse().unwrap() };
    let addr = vec!["127.0.0.1:1".parse().unwrap()];
    GatewayFacts { node, role, locality, cluster_addrs: addr.clone(), link_addrs: addr }
}

/// Connects as a sibling with a certificate for `role`.
async fn sibling(fixture: &Fixture, role: GatewayRole, node: NodeId) -> Client {
    let id = SpiffeId::node(&fixture.state.replica.node.cluster().trust_domain, role, node);
    fixture.connect(alpn::RAFT, &fixture.state.replica.ca().unwrap(), &id).await
}

/// Requests a vote and returns the refusal reason. The body is malformed, so even an authorized
/// request is refused.
async fn vote(client: &Client) -> String {
    match exchange(
        &client.connection,
        Call { method: RegistryMethod::Vote, body: vec![0xff] }.into(),
    )
    .await
    {
        Err(RaftCallError::Refused { reason, .. }) => reason.to_string(),
        other => panic!("{other:?}"),
    }
}

/// Requests a renewal and returns the path of the new identity, or the refusal reason.
async fn renewed(client: &Client) -> String {
    let key = KeyPair::generate().unwrap();
    match exchange(&client.connection, RenewGateway { csr: key.csr().unwrap() }.into()).await {
        Ok(PeerMessage::Renewed(renewed)) => {
            Svid::new(renewed.chain, key).unwrap().id().path().to_owned()
        }
        Err(RaftCallError::Refused { reason, .. }) => reason.to_string(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_is_served_while_unknown_but_not_after_removal() {
    let fixture = start_gateway().await;
    let state = &fixture.state;
    let node = NodeId(9);
    let gateway = sibling(&fixture, GatewayRole::Gateway, node).await;
    assert_ne!(vote(&gateway).await, "wrong-role");
    assert_eq!(renewed(&gateway).await, "gateway-unknown");
    state
        .replica
        .propose("test", AddGateway { facts: facts(node, GatewayRole::Gateway) })
        .await
        .unwrap();
    assert_ne!(vote(&gateway).await, "wrong-role");
    assert_eq!(renewed(&gateway).await, "/causeway/gateway/0000000000000009");
    state.replica.propose("test", RemoveGateway { node, revoked_until: u64::MAX }).await.unwrap();
    let closed = tokio::time::timeout(SOON, gateway.connection.closed()).await.unwrap();
    assert!(causeway_transport::is_revoked_close(&closed), "{closed}");
    // Reinstating its certificates does not make it a member again.
    let id = SpiffeId::gateway(&state.replica.node.cluster().trust_domain, node);
    state
        .replica
        .propose("test", Reinstate { subject: RevokedSubject::Identity(id) })
        .await
        .unwrap();
    let bundles = state.replica.node.bundles();
    let domain = &state.replica.node.cluster().trust_domain;
    let good = async {
        while !bundles.get(domain).unwrap().revoked.is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(SOON, good).await.unwrap();
    let gateway = sibling(&fixture, GatewayRole::Gateway, node).await;
    assert_eq!(vote(&gateway).await, "gateway-removed");
    assert_eq!(renewed(&gateway).await, "gateway-unknown");
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarder_can_only_renew_as_a_forwarder() {
    let fixture = start_gateway().await;
    let node = NodeId(8);
    let added = AddGateway { facts: facts(node, GatewayRole::Forwarder) };
    fixture.state.replica.propose("test", added).await.unwrap();
    let forwarder = sibling(&fixture, GatewayRole::Forwarder, node).await;
    assert_eq!(renewed(&forwarder).await, "/causeway/forwarder/0000000000000008");
    assert_eq!(vote(&forwarder).await, "wrong-role");
    let posing = sibling(&fixture, GatewayRole::Gateway, node).await;
    assert_eq!(renewed(&posing).await, "gateway-unknown");
    assert_eq!(vote(&posing).await, "wrong-role");
    // A node keeps the role it joined with.
    let raised = causeway_wire::peer::UpdateFacts { facts: facts(node, GatewayRole::Gateway) };
    for client in [&forwarder, &posing] {
        match exchange(&client.connection, raised.clone().into()).await {
            Err(RaftCallError::Refused { reason, .. }) => assert_eq!(reason.as_str(), "wrong-role"),
            other => panic!("{other:?}"),
        }
    }
    fixture.stop().await;
}

/// Reports `workload` as alive, followed by an unknown frame. Waits until the skipped frame counter
/// reaches `heard`, which shows that the gateway has read the report.
async fn tell_row(fixture: &Fixture, client: &Client, workload: u64, heard: u64) {
    let incarnation = Incarnation(1);
    let row = WorkloadRow {
        workload: WorkloadId(workload),
        identity: "spiffe://iad.mesh/ns/shop/sa/payments".parse().unwrap(),
        services: Vec::new(),
        locality: facts(NodeId(9), GatewayRole::Gateway).locality,
        weight: 1,
        overlay: Vec::new(),
        release: "1.0.0".into(),
        svid_key: [0; 32],
        older_keys: Box::default(),
        seq: 1,
        attached: true,
        member: None,
        closed_ports: Default::default(),
        instance: None,
    };
    let digest = TableDigest::default();
    let rows = vec![Arc::new(row)];
    let told = [
        PresenceMessage::Hello { incarnation, version: 1, digest },
        PresenceMessage::Snapshot { incarnation, version: 1, part: 0, last: true, rows },
        PresenceMessage::Heartbeat { incarnation, version: 1 },
    ];
    let mut writer = FrameWriter::new(client.connection.open_uni().await.unwrap());
    for message in told {
        if matches!(message, PresenceMessage::Heartbeat { .. }) {
            let frame =
                [&4_u32.to_be_bytes()[..], &900_u16.to_be_bytes(), &1_u16.to_be_bytes()].concat();
            writer.get_mut().write_all(&frame).await.unwrap();
        }
        let body = crate::cluster_peers::presence_body::encode(&message).unwrap();
        writer.send(&PeerMessage::from(Presence { body })).await.unwrap();
    }
    fixture.shows(&format!("causeway_frames_skipped_total{{protocol=\"raft\"}} {heard}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn presence_rows_from_a_forwarder_are_ignored() {
    let fixture = start_gateway().await;
    for (role, node, heard) in [(GatewayRole::Forwarder, 8, 1), (GatewayRole::Gateway, 9, 2)] {
        let node = NodeId(node);
        fixture
            .state
            .replica
            .propose("test", AddGateway { facts: facts(node, role) })
            .await
            .unwrap();
        let client = sibling(&fixture, role, node).await;
        tell_row(&fixture, &client, node.0, heard).await;
        assert_eq!(
            fixture.state.workloads.is_alive(WorkloadId(node.0)),
            role == GatewayRole::Gateway,
            "{role}"
        );
    }
    fixture.stop().await;
}

/// Joins with `csr` and token 7. Returns `joined` or the refusal reason. `proof` computes the proof
/// of the token's secret.
async fn join(
    fixture: &Fixture,
    csr: Vec<u8>,
    proof: impl FnOnce(&[u8; 32], &[u8]) -> [u8; 32],
) -> String {
    let client = fixture.dial(alpn::RAFT, None).await;
    let bound = exporter(&client.connection, EXPORTER_LABEL, b"").unwrap();
    let facts = facts(NodeId(9), GatewayRole::Gateway);
    let join = JoinGateway {
        token: 7_u64.to_be_bytes(),
        proof: proof(&bound, &csr),
        csr,
        role: facts.role,
        locality: facts.locality,
        cluster_addrs: facts.cluster_addrs,
        link_addrs: facts.link_addrs,
    };
    match exchange(&client.connection, join.into()).await {
        Ok(PeerMessage::Joined(_)) => "joined".into(),
        Err(RaftCallError::Refused { reason, .. }) => reason.to_string(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_proof_precedes_parsing_and_a_spent_token_writes_nothing() {
    let fixture = start_gateway().await;
    let id = 7_u64.to_be_bytes();
    let verifier =
        TokenVerifier(fixture.state.replica.seal_keys().unwrap().mask_verifier(&id, [7; 32]));
    let kind = TokenKind::Gateway { role: GatewayRole::Gateway };
    let expires_at = causeway_runtime::clock::unix_now() + 600;
    let token = CreateToken { id: id.into(), verifier, kind, uses: 1, expires_at };
    fixture.state.replica.propose("test", token).await.unwrap();
    assert_eq!(join(&fixture, vec![0; 100], |_, _| [0; 32]).await, "token-unknown");
    assert_eq!(join(&fixture, vec![0; 9000], |_, _| [0; 32]).await, "csr-too-large");
    let proven = |bound: &[u8; 32], csr: &[u8]| join_proof(&[7; 32], bound, csr);
    let [first, other] = [(); 2].map(|()| KeyPair::generate().unwrap().csr().unwrap());
    assert_eq!(join(&fixture, first.clone(), proven).await, "joined");
    let written = || {
        (
            fixture.state.replica.catalog().gateways().len(),
            fixture.state.replica.catalog().audit().len(),
        )
    };
    let once = written();
    for _ in 0..3 {
        assert_eq!(join(&fixture, first.clone(), proven).await, "joined");
        assert_eq!(join(&fixture, other.clone(), proven).await, "token-used-up");
    }
    assert_eq!(written(), once);
    fixture.stop().await;
}
