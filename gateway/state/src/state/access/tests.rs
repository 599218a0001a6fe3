//! What sidecars of each version decide with the policies that they are sent.

use super::*;
use causeway_catalog::{
    Command, CommandBody, EnterFederation, EstablishLink, InitCluster, MergeRule, RecordStatements,
    SetAccessPolicy, StatementCause, VerifiedStatement,
};
use causeway_model::federation::{
    MemberDecision, MemberId, MemberProfile, SignedStatement, Statement, StatementBody, StatementId,
};
use causeway_model::{
    ClusterId, ClusterLabels, Epoch, GatewayFacts, GatewayRole, Locality, NodeId, PortKey,
    Revision, format,
};
use causeway_policy::{Caller, Operation};
use causeway_wire::codec::{from_slice, to_vec};
use causeway_wire::control::format_version;
use serde_json::{Value, json};

/// Has a pairwise link.
const PARTNER: u32 = 900;
const OLD: u16 = CLUSTER_SELECTORS - 1;

/// Trust domains sort differently from names.
fn cluster(n: u32) -> ClusterFacts {
    ClusterFacts {
        name: format!("c{n}").parse().unwrap(),
        id: ClusterId::new(n + 1).unwrap(),
        trust_domain: format!("d{}.mesh", 1000 - n).parse().unwrap(),
        locality: Locality { region: "r".into(), zone: "z".into() },
    }
}

fn labels(n: u32) -> ClusterLabels {
    format!("two={},three={}", n % 2, n % 3).parse().unwrap()
}

fn gateway() -> GatewayFacts {
    GatewayFacts {
        node: NodeId(1),
        role: GatewayRole::Gateway,
        locality: cluster(0).locality,
        cluster_addrs: vec!["127.0.0.1:7443".parse().unwrap()],
        link_addrs: vec!["127.0.0.1:7443".parse().unwrap()],
    }
}

fn apply(catalog: &mut Catalog, body: impl Into<CommandBody>) {
    let command = Command { at: 1, by: "ops".into(), body: body.into() };
    catalog.apply(Revision(catalog.revision().0 + 1), &command).outcome.unwrap();
}

fn member(n: u32) -> MemberId {
    MemberId { key: [0; 32], incarnation: n.into() }
}

fn signed(federation: StatementId, signer: u32, body: StatementBody) -> Arc<SignedStatement> {
    let content = Statement { federation, signer: member(signer), nonce: 0, at: 1, body };
    let id = causeway_wire::federation::statement_id(&content).unwrap();
    Arc::new(SignedStatement { id, signature: [[0; 32]; 2], content })
}

fn admission(authority: StatementId, n: u32) -> [VerifiedStatement; 2] {
    let decision = MemberDecision::Admit { cluster: cluster(n), labels: labels(n), invite: [0; 8] };
    let profile = StatementBody::Profile(MemberProfile {
        cluster: cluster(n),
        revision: Revision(1),
        exchange_key: [0; 32],
        roots: vec![vec![1]],
        revoked: Vec::new(),
        gateways: vec![gateway()],
        refuses: Vec::new(),
    });
    let admit = StatementBody::Decide { authority, member: member(n), decision };
    [(0, admit), (n, profile)].map(|(signer, body)| VerifiedStatement {
        statement: signed(authority, signer, body),
        link_key: Some([3; 32].into()),
    })
}

/// The catalog of `c0`, in a federation unless `size` is 0.
fn federated(size: u32) -> Catalog {
    let mut catalog = Catalog::new();
    let init = InitCluster {
        facts: cluster(0),
        root_der: vec![1],
        sealed_ca: vec![2],
        chain: Vec::new(),
        cid_key: (Epoch(1), [1; 16].into()),
        probe_key: (Epoch(1), [1; 32].into()),
        gateway: gateway(),
    };
    apply(&mut catalog, init);
    let link = EstablishLink {
        invite: None,
        peer: cluster(PARTNER),
        roots: vec![vec![9]],
        gateways: vec![gateway()],
        key: [3; 32].into(),
        merge_namespaces: MergeRule::None,
    };
    apply(&mut catalog, link);
    if size > 0 {
        let name = "fleet".parse().unwrap();
        let found = StatementBody::Found { name, cluster: cluster(0), labels: labels(0) };
        let founding = signed(StatementId::default(), 0, found);
        let statements = (1..size).flat_map(|n| admission(founding.id, n)).collect();
        apply(&mut catalog, EnterFederation { own: member(0), founding, refused: [].into() });
        apply(&mut catalog, RecordStatements::new(statements, StatementCause::Local));
    }
    catalog
}

fn service() -> ServiceName {
    "pay.shop".parse().unwrap()
}

fn set_rules(catalog: &mut Catalog, rules: &[Value]) {
    let policy = serde_json::from_value(json!({ "service": "pay.shop", "rules": rules })).unwrap();
    apply(catalog, SetAccessPolicy { name: "callers.shop".parse().unwrap(), policy });
}

fn rule(action: &str, selector: &str) -> Value {
    json!({ "action": action, "from": [{ "clusterSelector": selector }] })
}

/// The clusters, linked or not, that a sidecar allows after it has received and stored the rules.
fn allowed(catalog: &Catalog, protocol: u16) -> Vec<u32> {
    let sent = service_access(&cluster(0), catalog, &service(), protocol);
    let (version, bytes) = format::in_oldest_version(format::BASELINE, || to_vec(&sent).unwrap());
    assert!(version <= format_version(protocol));
    let received: ServiceAccess = format::in_version(version, || from_slice(&bytes).unwrap());
    let stored: ServiceAccess = serde_json::from_value(json!(received)).unwrap();
    let policies = stored.policies.iter().map(|(name, policy)| (name, policy));
    let clusters = Arc::new(stored.clusters.into_iter().collect());
    let rules =
        AccessRules::for_service(&service(), policies, clusters).with_selections(stored.selections);
    let is_allowed = |n: &u32| {
        let id = format!("spiffe://{}/ns/shop/sa/web", cluster(*n).trust_domain).parse().unwrap();
        rules.decide(&Caller::new(id), &Operation::Opaque { port: PortKey::tcp(80) }).is_allowed()
    };
    (0..=PARTNER).filter(is_allowed).collect()
}

#[test]
fn old_and_new_sidecars_enforce_selectors_alike() {
    let mut catalog = federated(12);
    let all = || json!({ "action": "allow" });
    let narrowed = json!([{ "clusterSelector": "two=1", "cluster": "c1*" },
        { "clusterSelector": "two=0", "namespace": "other" }, { "cluster": "c900" }]);
    for (rules, expected) in [
        (vec![rule("allow", "three=0")], vec![0, 3, 6, 9]),
        (vec![rule("allow", "two!=0"), rule("deny", "three=0")], vec![1, 5, 7, 11]),
        (vec![rule("allow", "two!=0")], vec![1, 3, 5, 7, 9, 11]),
        (vec![rule("allow", "two=2")], vec![]),
        (vec![all(), rule("deny", "three in (0,1)")], vec![2, 5, 8, 11]),
        (vec![all(), rule("deny", "two=2")], (0..12).collect()),
        (vec![json!({ "action": "allow", "from": narrowed })], vec![1, 11, PARTNER]),
    ] {
        set_rules(&mut catalog, &rules);
        assert!(min_enforcing_version(&catalog, &service()) <= OLD);
        for protocol in [OLD, CLUSTER_SELECTORS] {
            assert_eq!(allowed(&catalog, protocol), expected, "{protocol}: {rules:?}");
        }
    }
}

#[test]
fn selectors_over_500_clusters_are_exact_or_closed() {
    let mut catalog = federated(500);
    set_rules(&mut catalog, &[rule("allow", "two=1"), rule("deny", "three=2")]);
    let expected = Vec::from_iter((0..500).filter(|n| n % 2 == 1 && n % 3 != 2));
    assert_eq!(allowed(&catalog, CLUSTER_SELECTORS), expected);
    assert_eq!(min_enforcing_version(&catalog, &service()), CLUSTER_SELECTORS);
    assert!(allowed(&catalog, OLD).is_empty());
}

#[test]
fn outside_a_federation_the_own_cluster_has_no_labels() {
    let mut catalog = federated(0);
    for (selector, expected) in [("env=dev", vec![0]), ("env!=prod", vec![])] {
        set_rules(&mut catalog, &[json!({ "action": "allow" }), rule("deny", selector)]);
        assert_eq!(allowed(&catalog, CLUSTER_SELECTORS), expected);
    }
}
