//! Golden tests for the API's JSON, which scripts and dashboards rely on.

#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use causeway_api::*;
use causeway_model::StalePolicy;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Asserts that `value` serializes to `expected`, and that `expected` survives a round trip.
fn golden<T: Serialize + DeserializeOwned>(value: &T, expected: &Value) {
    assert_eq!(serde_json::to_value(value).unwrap(), *expected);
    let read: T = serde_json::from_value(expected.clone()).unwrap();
    assert_eq!(serde_json::to_value(&read).unwrap(), *expected);
}

fn service() -> (ServiceInfo, Value) {
    let endpoint = EndpointInfo {
        workload: "0000000000000005".into(),
        region: "us-ashburn-1".into(),
        zone: "AD-1".into(),
        health: "healthy".into(),
        weight: 100,
    };
    let offer = OfferInfo {
        cluster: "iad".into(),
        region: "us-ashburn-1".into(),
        zones: vec!["AD-1".into()],
        ports: vec!["80/http".into()],
        healthy: 1,
        total: 2,
        origin: "local".into(),
        exported_to: vec!["*".into()],
        identities: vec!["spiffe://iad.mesh/ns/shop/sa/payments".into()],
        stale_for: None,
        endpoints: vec![endpoint],
    };
    let expected = json!({
        "name": "payments.shop",
        "offers": [{
            "cluster": "iad", "region": "us-ashburn-1", "zones": ["AD-1"], "ports": ["80/http"],
            "healthy": 1, "total": 2,
            "origin": "local", "exported_to": ["*"],
            "identities": ["spiffe://iad.mesh/ns/shop/sa/payments"],
            "stale_for": null,
            "endpoints": [{
                "workload": "0000000000000005", "region": "us-ashburn-1", "zone": "AD-1",
                "health": "healthy", "weight": 100
            }],
        }],
    });
    (ServiceInfo { name: "payments.shop".into(), offers: vec![offer] }, expected)
}

#[test]
fn services() {
    let (service, expected) = service();
    golden(&service, &expected);
    let page = ServicePage {
        node: "0000000000000001".into(),
        revision: 7,
        took_us: 900,
        looked_at: 101,
        matched: None,
        services: vec![service.clone()],
        next: Some("payments.shop".into()),
        idle: 0,
        warnings: vec![],
    };
    let written = json!({
        "node": "0000000000000001", "revision": 7, "took_us": 900, "looked_at": 101,
        "matched": null, "services": [expected],
        "next": "payments.shop",
    });
    golden(&page, &written);
    let query = ServiceQuery {
        name: Some("a*.b".into()),
        health: Some(OfferHealth::Unhealthy),
        origin: Some(OfferOrigin::Imported),
        sort: ServiceOrder::Stale,
        limit: Some(5),
        watch: true,
        ..ServiceQuery::default()
    };
    let written = json!({
        "name": "a*.b", "namespace": null, "region": null, "zone": null, "cluster": null,
        "health": "unhealthy", "stale": false,
        "origin": "imported", "port": null, "sort": "stale", "limit": 5, "after": null,
        "watch": true, "resume": null,
        "anew": false,
    });
    golden(&query, &written);
    assert!(!serde_json::from_value::<ServiceQuery>(json!({})).unwrap().watch);
}

#[test]
fn service_events() {
    let (service, expected) = service();
    golden(&ServiceEvent::Set { service }, &json!({"type": "set", "service": expected}));
    golden(
        &ServiceEvent::Removed { name: "a.b".into() },
        &json!({"type": "removed", "name": "a.b"}),
    );
    golden(&ServiceEvent::Synced { revision: 7 }, &json!({"type": "synced", "revision": 7}));
    let node = || "0000000000000001".to_owned();
    golden(
        &ServiceEvent::Snapshot { node: node(), revision: 7 },
        &json!({"type": "snapshot", "node": node(), "revision": 7}),
    );
    golden(
        &ServiceEvent::Resumed { node: node(), revision: 7 },
        &json!({"type": "resumed", "node": node(), "revision": 7}),
    );
    golden(
        &ServiceEvent::Cursor { revision: 7, cursor: "7.1.2.3".into() },
        &json!({"type": "cursor", "revision": 7, "cursor": "7.1.2.3"}),
    );
}

#[test]
fn a_service_in_detail() {
    let (service, mut expected) = service();
    let offers: Vec<OfferDetail> = service
        .offers
        .into_iter()
        .map(|offer| OfferDetail {
            offer,
            link: Some(ServiceLink {
                state: "stale".into(),
                stale_for: Some(9),
                established_at: 1,
            }),
            gateways: vec![PathGateway {
                node: "03".into(),
                addr: Some("192.0.2.1:7443".into()),
                answers: true,
                rtt_us: None,
            }],
        })
        .collect();
    let mut offer = expected["offers"][0].take();
    offer["link"] = json!({"state": "stale", "stale_for": 9, "established_at": 1});
    offer["gateways"] =
        json!([{"node": "03", "addr": "192.0.2.1:7443", "answers": true, "rtt_us": null}]);
    let left_out =
        ExcludedOffer { cluster: "fra".into(), reason: "other-protocol".into(), why: "no".into() };
    let detail = ServiceDetail {
        name: service.name,
        node: "01".into(),
        revision: 7,
        took_us: 900,
        vips: vec![ServiceVip {
            name: "payments.shop@phx".into(),
            v4: "240.1.2.3".parse().unwrap(),
            v6: "fd9c:43a6:77c1::1:203".parse().unwrap(),
        }],
        offers,
        left_out: vec![left_out],
    };
    let written = json!({
        "name": "payments.shop", "node": "01", "revision": 7, "took_us": 900,
        "vips": [{"name": "payments.shop@phx", "v4": "240.1.2.3", "v6": "fd9c:43a6:77c1::1:203"}],
        "offers": [offer],
        "left_out": [{"cluster": "fra", "reason": "other-protocol", "why": "no"}],
    });
    golden(&detail, &written);
}

#[test]
fn status() {
    let status = StatusResponse {
        namespaces: None,
        evacuations: Vec::new(),
        cluster: "iad".into(),
        cluster_id: 9,
        trust_domain: "iad.mesh".into(),
        node: "0000000000000001".into(),
        names: [("0000000000000001".to_owned(), "iad-1".to_owned())].into(),
        role: "gateway".into(),
        release: "0.1.0".into(),
        region: "us-ashburn-1".into(),
        zone: "AD-1".into(),
        ready: false,
        not_ready: vec!["disk: full".into()],
        listen: vec!["0.0.0.0:7443".into()],
        advertised: vec!["10.0.0.1:7443".into()],
        registry: RegistryInfo {
            role: "leader".into(),
            leader: Some("0000000000000001".into()),
            writable: true,
            term: 3,
            revision: 41,
            voters: vec!["0000000000000001".into()],
            learners: vec![],
        },
        attached: 1,
        workloads: 2,
        services: 3,
        imports: 4,
        federation: None,
        links: vec![LinkSummary {
            federated: false,
            cluster: "phx".into(),
            state: "stale".into(),
            stale_for: Some(9),
        }],
        packets: PacketTotals {
            received: 10,
            forwarded: 9,
            dropped: [("no-path".to_owned(), 1)].into(),
        },
        svid_expires_at: 1_700_000_000,
    };
    let expected = json!({
        "cluster": "iad", "cluster_id": 9, "trust_domain": "iad.mesh", "node": "0000000000000001",
        "names": { "0000000000000001": "iad-1" }, "role": "gateway",
        "release": "0.1.0", "region": "us-ashburn-1", "zone": "AD-1", "ready": false,
        "not_ready": ["disk: full"], "listen": ["0.0.0.0:7443"], "advertised": ["10.0.0.1:7443"],
        "registry": {
            "role": "leader", "leader": "0000000000000001", "writable": true, "term": 3,
            "revision": 41,
            "voters": ["0000000000000001"], "learners": []
        },
        "attached": 1, "workloads": 2, "services": 3, "imports": 4,
        "links": [{"cluster": "phx", "state": "stale", "stale_for": 9}],
        "packets": {"received": 10, "forwarded": 9, "dropped": {"no-path": 1}},
        "svid_expires_at": 1_700_000_000u64,
    });
    golden(&status, &expected);
}

#[test]
fn workloads_and_gateways() {
    let workload = WorkloadInfo {
        id: "0000000000000005".into(),
        identity: "spiffe://iad.mesh/ns/shop/sa/payments".into(),
        services: vec!["payments.shop".into()],
        region: "us-ashburn-1".into(),
        zone: "AD-1".into(),
        health: "draining".into(),
        gateways: vec!["0000000000000001".into()],
        release: "0.1.0".into(),
    };
    let expected = json!({
        "id": "0000000000000005",
        "identity": "spiffe://iad.mesh/ns/shop/sa/payments", "services": ["payments.shop"],
        "region": "us-ashburn-1", "zone": "AD-1", "health": "draining",
        "gateways": ["0000000000000001"], "release": "0.1.0",
    });
    golden(&workload, &expected);
    let gateway = GatewayDetail {
        node: "0000000000000001".into(),
        name: Some("iad-1".into()),
        role: "forwarder".into(),
        registry: "learner".into(),
        region: "us-ashburn-1".into(),
        zone: "AD-1".into(),
        cluster_addrs: vec!["10.0.0.1:7443".into()],
        link_addrs: vec![],
        alive: Some(true),
        rtt_us: None,
        draining: true,
        lag: Some(3),
        attached: Some(12),
        packets_per_second: None,
        release: Some("0.1.0".into()),
        up_seconds: Some(60),
        heard_ms_ago: Some(250),
    };
    let expected = json!({
        "node": "0000000000000001", "name": "iad-1", "role": "forwarder", "registry": "learner",
        "region": "us-ashburn-1", "zone": "AD-1",
        "cluster_addrs": ["10.0.0.1:7443"], "link_addrs": [], "alive": true, "rtt_us": null,
        "draining": true, "lag": 3, "attached": 12, "packets_per_second": null, "release": "0.1.0",
        "up_seconds": 60,
        "heard_ms_ago": 250,
    });
    golden(&gateway, &expected);
}

#[test]
fn tokens() {
    let request = CreateTokenRequest {
        role: "workload".into(),
        services: vec!["payments.shop:80/http".into()],
        namespace: Some("shop".into()),
        account: None,
        uses: Some(2),
        ttl_seconds: Some(60),
    };
    let expected = json!({
        "role": "workload", "services": ["payments.shop:80/http"], "namespace": "shop",
        "account": null, "uses": 2,
        "ttl_seconds": 60,
    });
    golden(&request, &expected);
    assert!(
        serde_json::from_value::<CreateTokenRequest>(json!({"role": "gateway"}))
            .unwrap()
            .services
            .is_empty()
    );
    let created = CreatedToken {
        id: "0101010101010101".into(),
        token: "cwj1_x".into(),
        expires_at: 9,
        warnings: vec![],
    };
    golden(&created, &json!({"id": "0101010101010101", "token": "cwj1_x", "expires_at": 9}));
    let token = TokenInfo {
        id: "0101010101010101".into(),
        role: "link".into(),
        identity: None,
        services: vec![],
        uses_left: 1,
        expires_at: 9,
        state: "valid".into(),
    };
    let expected = json!({
        "id": "0101010101010101", "role": "link", "identity": null, "services": [], "uses_left": 1,
        "expires_at": 9,
        "state": "valid",
    });
    golden(&token, &expected);
}

#[test]
fn links() {
    golden(
        &InviteRequest { for_cluster: Some("phx".into()), ttl_seconds: None },
        &json!({"for_cluster": "phx", "ttl_seconds": null}),
    );
    golden(
        &AcceptInviteRequest {
            token: "cwl1_x".into(),
            merge_namespaces: Some(vec!["shop".into()]),
        },
        &json!({"token": "cwl1_x", "merge_namespaces": ["shop"]}),
    );
    let link = LinkInfo {
        federated: false,
        cluster: "phx".into(),
        cluster_id: 9,
        trust_domain: "phx.mesh".into(),
        region: "us-phoenix-1".into(),
        state: "up".into(),
        stale_for: None,
        established_at: 1,
        imports: 2,
        exports: 3,
        refused: vec!["a.b: its port 80 speaks tcp".into()],
        gateways: vec![LinkGatewayInfo {
            load_balanced: false,
            node: "0000000000000003".into(),
            addr: "192.0.2.1:7443".into(),
            transport: Some("tcp".into()),
            ports: (1, 2),
            rtt_us: Some(80_000),
            control: true,
            rtt_control_us: Some(81_000),
            loss_in: Some(0),
            loss_out: None,
            verdict: Some("up".into()),
        }],
        roots: vec!["00ff".into()],
        release: None,
        paused: true,
        peer_paused: false,
        merge_namespaces: vec!["*".into()],
        stale: StalePolicy::EjectAfter { seconds: 30 },
        transit: true,
        via: vec!["lhr".into()],
        paths: vec![causeway_api::LinkPathInfo {
            name: "transit via lhr".into(),
            kind: "transit".into(),
            state: "default".into(),
            preferred: false,
            rtt_us: Some(9),
            loss: Some(1),
            bytes_per_second: None,
        }],
        path_choice: "transit".into(),
        warnings: vec![],
    };
    let expected = json!({
        "cluster": "phx", "cluster_id": 9, "trust_domain": "phx.mesh", "region": "us-phoenix-1",
        "state": "up",
        "stale_for": null, "established_at": 1, "imports": 2, "exports": 3,
        "refused": ["a.b: its port 80 speaks tcp"],
        "gateways": [{
            "node": "0000000000000003", "addr": "192.0.2.1:7443", "ports": [1, 2], "rtt_us": 80000,
            "control": true, "transport": "tcp",
            "rtt_control_us": 81000, "loss_in": 0, "loss_out": null, "verdict": "up",
            "load_balanced": false,
        }],
        "roots": ["00ff"], "release": null, "paused": true, "peer_paused": false,
        "merge_namespaces": ["*"],
        "stale": {"eject-after": {"seconds": 30}}, "transit": true, "via": ["lhr"],
        "paths": [{
            "name": "transit via lhr", "kind": "transit", "state": "default", "preferred": false,
            "rtt_us": 9, "loss": 1, "bytes_per_second": null,
        }],
        "path_choice": "transit",
    });
    golden(&link, &expected);
}

#[test]
fn exports_checks_and_problems() {
    golden(&ExportRequest::default(), &json!({"to": null}));
    assert!(serde_json::from_value::<ExportRequest>(json!({})).unwrap().to.is_none());
    let export = ExportInfo {
        service: "payments.shop".into(),
        handle: "00000000000000ff".into(),
        to: vec!["phx".into()],
        not_linked: vec!["phx".into()],
        selected: vec![],
        held: false,
        warnings: vec![],
    };
    let mut expected = json!({
        "service": "payments.shop", "handle": "00000000000000ff", "to": ["phx"],
        "not_linked": ["phx"]
    });
    golden(&export, &expected);
    let warning = ApiWarning {
        reason: "name-unknown".into(),
        path: "to".into(),
        name: "phz".into(),
        closest: Some("phx".into()),
        message: "no".into(),
    };
    expected["warnings"] = json!([
        {"reason": "name-unknown", "path": "to", "name": "phz", "closest": "phx", "message": "no"}
    ]);
    golden(&ExportInfo { warnings: vec![warning], ..export }, &expected);
    let check = CheckResult {
        name: "registry".into(),
        state: "failed".into(),
        seen: "3 voters".into(),
        cause: Some("no leader".into()),
        fix: None,
    };
    let expected = json!({
        "name": "registry", "state": "failed", "seen": "3 voters", "cause": "no leader", "fix": null
    });
    golden(&check, &expected);
    golden(
        &ApiProblem { reason: "unauthorized".into(), message: "no".into() },
        &json!({"reason": "unauthorized", "message": "no"}),
    );
}

#[test]
fn access() {
    let request = AccessTestRequest {
        client: None,
        from: "shop/web".into(),
        to: "pay.shop:80".into(),
        request: Some(HttpTestRequest {
            claims: [("sub".into(), vec!["x".into()])].into(),
            ..HttpTestRequest::default()
        }),
    };
    let expected = json!({
        "from": "shop/web", "to": "pay.shop:80",
        "request": {
            "method": "GET", "path": "/", "host": null, "headers": {}, "claims": { "sub": ["x"] }
        },
    });
    golden(&request, &expected);
    let rule = AccessRuleRef { policy: "a.b".into(), index: 2, action: "deny".into() };
    let ruling = AccessTestDecision {
        allowed: false,
        reason: "denied".into(),
        message: "no".into(),
        rule: Some(rule),
        tier: None,
    };
    let response = AccessTestResponse {
        revision: 7,
        from: "spiffe://iad.mesh/ns/shop/sa/web".into(),
        to: "pay.shop:80".into(),
        ruling: AccessTestDecision {
            allowed: true,
            reason: "allowed".into(),
            message: "yes".into(),
            rule: None,
            tier: None,
        },
        dry_run: Some(ruling),
        warnings: vec![],
    };
    let expected = json!({
        "revision": 7, "from": "spiffe://iad.mesh/ns/shop/sa/web", "to": "pay.shop:80",
        "allowed": true, "reason": "allowed", "message": "yes", "rule": null,
        "dry_run": {
            "allowed": false, "reason": "denied", "message": "no",
            "rule": { "policy": "a.b", "index": 2, "action": "deny" },
        },
    });
    golden(&response, &expected);
}

#[test]
fn dry_runs() {
    let report = AccessReport {
        policies: vec![DryRunPolicyInfo {
            policy: "a.b".into(),
            service: "*.b".into(),
            since: 1_800_000_000,
        }],
        refusals: vec![DryRunRefusalInfo {
            service: "pay.b".into(),
            policies: vec!["a.b".into()],
            rule: Some(2),
            caller: "spiffe://iad.mesh/ns/shop/sa/job".into(),
            count: 17,
            last_at: 1_800_000_007,
            last: "GET /refunds".into(),
        }],
        others: 3,
        silent: vec!["0000000000000002".into()],
    };
    let expected = json!({
        "policies": [{ "policy": "a.b", "service": "*.b", "since": 1_800_000_000 }],
        "refusals": [{
            "service": "pay.b", "policies": ["a.b"], "rule": 2,
            "caller": "spiffe://iad.mesh/ns/shop/sa/job",
            "count": 17, "last_at": 1_800_000_007, "last": "GET /refunds",
        }],
        "others": 3, "silent": ["0000000000000002"],
    });
    golden(&report, &expected);
}

#[test]
fn credentials_and_the_audit() {
    golden(
        &CreateCredentialRequest {
            name: "ana".into(),
            role: "viewer".into(),
            ..Default::default()
        },
        &json!({"name": "ana", "role": "viewer", "ttl_seconds": null}),
    );
    let created =
        CreatedCredential { id: "01".into(), credential: "cwo1_01_02".into(), expires_at: 7 };
    golden(&created, &json!({"id": "01", "credential": "cwo1_01_02", "expires_at": 7}));
    let listed = CredentialInfo {
        namespaces: None,
        name: "ana".into(),
        id: Some("01".into()),
        role: "viewer".into(),
        expires_at: Some(7),
        state: "valid".into(),
        created_by: Some("operator at 192.0.2.1".into()),
    };
    let written = json!({
        "name": "ana", "id": "01", "role": "viewer", "expires_at": 7, "state": "valid",
        "created_by": "operator at 192.0.2.1",
    });
    golden(&listed, &written);
    let entry = AuditEntryInfo {
        revision: 7,
        at: 8,
        by: "ana at 192.0.2.1".into(),
        command: "export".into(),
        subject: "a.b to phx".into(),
        refused: None,
    };
    let written = json!({
        "revision": 7, "at": 8, "by": "ana at 192.0.2.1", "command": "export",
        "subject": "a.b to phx", "refused": null,
    });
    golden(&entry, &written);
}
