//! Sample commands. Each appears at least once, in an order in which most of them succeed.

use crate::values::*;
use causeway_catalog::*;
use causeway_model::*;
use std::sync::Arc;

/// The commands and their golden file names.
pub(crate) fn all() -> Vec<(&'static str, Command)> {
    let parts = [
        cluster(),
        tokens(),
        services(),
        links(),
        trust(),
        guarded(),
        vips(),
        endings(),
        access(),
        routes(),
        attestors(),
    ];
    let bodies = parts.concat();
    let command = |(n, (name, body))| {
        (
            name,
            Command { at: 1_700_000_000 + n, by: "spiffe://iad.mesh/ns/ops/sa/admin".into(), body },
        )
    };
    (0_u64..).zip(bodies).map(command).collect()
}

type Named = (&'static str, CommandBody);

fn cluster() -> Vec<Named> {
    let init = InitCluster {
        facts: facts("iad", 0x0a_0b0c),
        root_der: vec![0x30; 300],
        sealed_ca: vec![0x5e; 48],
        chain: Vec::new(),
        cid_key: (Epoch(1), [1; 16].into()),
        probe_key: (Epoch(1), [2; 32].into()),
        gateway: gateway(1, GatewayRole::Gateway),
    };
    let moved = GatewayFacts {
        locality: Locality { region: "us-ashburn-1".into(), zone: "AD-3".into() },
        ..gateway(2, GatewayRole::Forwarder)
    };
    vec![
        ("init-cluster", init.into()),
        ("add-gateway", AddGateway { facts: gateway(2, GatewayRole::Forwarder) }.into()),
        ("update-gateway", UpdateGateway { facts: moved }.into()),
        // Refused: the gateway does not exist.
        (
            "remove-gateway",
            RemoveGateway { node: NodeId(u64::MAX), revoked_until: 1_700_086_400 }.into(),
        ),
        (
            "drain-gateway",
            DrainGateway { node: NodeId(2), draining: true, ready: [NodeId(1), NodeId(2)].into() }
                .into(),
        ),
        ("rotate-keys", rotate(2).into()),
        ("rotate-keys-cid-only", RotateKeys { probe: None, ..rotate(3) }.into()),
        (
            "drop-keys",
            DropKeys { cid: [Epoch(1), Epoch(2)].into(), probe: [Epoch(1)].into() }.into(),
        ),
    ]
}

fn rotate(epoch: u64) -> RotateKeys {
    RotateKeys {
        cid: Some((Epoch(epoch), [3; 16].into())),
        probe: Some((Epoch(epoch), [4; 32].into())),
    }
}

fn tokens() -> Vec<Named> {
    let services = vec![
        ServiceDeclaration { name: parsed("payments.shop"), ports: ports() },
        ServiceDeclaration { name: parsed("web.shop"), ports: PortSet::default() },
        ServiceDeclaration { name: parsed("old.shop"), ports: ports() },
    ];
    let create = |id: u64, kind| CreateToken {
        id: id.to_be_bytes().into(),
        verifier: [5; 32].into(),
        kind,
        uses: 300,
        expires_at: 1_700_086_400,
    };
    let spend = |id: u64, user| UseToken { id: id.to_be_bytes().into(), user };
    vec![
        (
            "create-token-workload",
            create(1, TokenKind::Workload { identity: identity(), services }).into(),
        ),
        (
            "create-token-gateway",
            create(2, TokenKind::Gateway { role: GatewayRole::Gateway }).into(),
        ),
        (
            "create-token-forwarder",
            create(3, TokenKind::Gateway { role: GatewayRole::Forwarder }).into(),
        ),
        ("use-token-workload", spend(1, TokenUser::Workload(WorkloadId(7))).into()),
        ("use-token-gateway", spend(2, TokenUser::Gateway(NodeId(9))).into()),
        ("revoke-token", RevokeToken { id: 3_u64.to_be_bytes().into() }.into()),
    ]
}

fn services() -> Vec<Named> {
    let export = |service, handle, to| Export {
        service: parsed(service),
        handle: ServiceHandle(handle),
        to,
    };
    let clusters = |names: &[&str]| names.iter().map(|name| parsed(name)).collect();
    let some = ExportTo::Clusters(clusters(&["lhr", "phx"]));
    vec![
        ("declare-ports", DeclarePorts { service: parsed("web.shop"), ports: ports() }.into()),
        ("export-to-some", export("payments.shop", 0x1122_3344_5566_7788, some).into()),
        ("export-to-all", export("web.shop", 5, ExportTo::All).into()),
        (
            "unexport-from-some",
            Unexport { service: parsed("payments.shop"), from: Some(clusters(&["lhr"])) }.into(),
        ),
    ]
}

fn links() -> Vec<Named> {
    let invite = |id: u64, for_cluster| CreateInvite {
        id: id.to_be_bytes().into(),
        verifier: [6; 32].into(),
        for_cluster,
        expires_at: 1_700_086_400,
    };
    let establish = |invite: Option<u64>, name, id, merge_namespaces| EstablishLink {
        invite: invite.map(|id| id.to_be_bytes().into()),
        peer: facts(name, id),
        roots: vec![vec![0x30; 3], vec![0x31; 300]],
        gateways: vec![gateway(5, GatewayRole::Gateway)],
        key: [7; 32].into(),
        merge_namespaces,
    };
    let update = UpdateLinkPeer {
        cluster: parsed("phx"),
        gateways: vec![gateway(5, GatewayRole::Gateway), gateway(6, GatewayRole::Forwarder)],
        roots: vec![vec![0x32; 3]],
        peer_revision: Revision(300),
        revoked: vec![Revocation {
            subject: RevokedSubject::Key([7; 32]),
            issued_before: 1_700_000_000,
        }],
        paused: false,
    };
    let only = MergeRule::Only([parsed("shop"), parsed("bank")].into());
    vec![
        ("create-invite", invite(1, None).into()),
        ("create-invite-for-one", invite(2, Some(parsed("phx"))).into()),
        ("revoke-invite", RevokeInvite { id: 1_u64.to_be_bytes().into() }.into()),
        ("establish-link-invited", establish(Some(2), "phx", 2, only).into()),
        ("establish-link-merging-all", establish(None, "lhr", 3, MergeRule::All).into()),
        ("establish-link-merging-none", establish(None, "fra", 4, MergeRule::None).into()),
        ("update-link-peer", update.into()),
        ("pause-link", PauseLink { cluster: parsed("phx"), paused: true }.into()),
        ("set-link-policy-serve-last", policy(StalePolicy::ServeLast).into()),
        ("set-link-policy-fence", policy(StalePolicy::Fence).into()),
        ("set-link-policy-eject", policy(StalePolicy::EjectAfter { seconds: 70_000 }).into()),
    ]
}

fn policy(stale: StalePolicy) -> SetLinkPolicy {
    SetLinkPolicy { cluster: parsed("phx"), merge_namespaces: MergeRule::All, stale, transit: true }
}

fn trust() -> Vec<Named> {
    let root = |n: u8| vec![n; 300];
    let stage = |n: u8| StageRoot {
        has_rsa_key: false,
        has_complex_subject: false,
        root_der: root(n),
        chain: vec![vec![n; 3]],
        sealed_key: vec![0x5e; 48],
        keep_secs: 90_000,
    };
    let identity = RevokedSubject::Identity(identity());
    let revoke = |subject: &RevokedSubject| Revoke {
        subjects: [subject.clone()].into(),
        ends_at: 1_700_086_400,
    };
    vec![
        ("stage-root", stage(0x40).into()),
        ("confirm-roots", ConfirmRoots { cluster: parsed("phx"), revision: Revision(20) }.into()),
        ("activate-root", ActivateRoot { root_der: root(0x40) }.into()),
        ("drop-root", DropRoot { root_der: root(0x30) }.into()),
        ("revoke-identity", revoke(&identity).into()),
        ("revoke-key", revoke(&RevokedSubject::Key([7; 32])).into()),
        ("reinstate", Reinstate { subject: identity }.into()),
    ]
}

/// Conditional changes. The ones for exports are refused.
fn guarded() -> Vec<Named> {
    let guarded =
        |name, was, change: ResourceChange| (name, ChangeIf { was, change, status: None }.into());
    let intent = LinkPrecondition {
        merge_namespaces: MergeRule::All,
        stale: StalePolicy::EjectAfter { seconds: 70_000 },
        transit: true,
        paused: true,
    };
    let export =
        Export { service: parsed("old.shop"), handle: ServiceHandle(7), to: ExportTo::All };
    let unexport = Unexport { service: parsed("web.shop"), from: None };
    let declare = DeclarePorts { service: parsed("web.shop"), ports: ports() };
    let resume = PauseLink { cluster: parsed("phx"), paused: false };
    vec![
        guarded("change-if-link-paused", Precondition::Link(Some(intent)), resume.into()),
        guarded(
            "change-if-link-policy",
            Precondition::Link(None),
            policy(StalePolicy::Fence).into(),
        ),
        guarded("change-if-service", Precondition::Service(Some(ports())), declare.into()),
        guarded("change-if-exported", Precondition::Export(Some(ExportTo::All)), export.into()),
        guarded("change-if-unexported", Precondition::Export(None), unexport.into()),
    ]
}

fn vips() -> Vec<Named> {
    // The cluster of the last name is not linked.
    let names = ["payments.shop", "payments.shop@phx", "web.shop@nrt"].map(parsed).into();
    vec![("allocate-vips", AllocateVips { names }.into())]
}

/// Removals. They come late so that there is something to remove.
fn endings() -> Vec<Named> {
    vec![
        ("unexport", Unexport { service: parsed("web.shop"), from: None }.into()),
        ("remove-service", RemoveService { name: parsed("old.shop") }.into()),
        ("remove-link", RemoveLink { cluster: parsed("fra") }.into()),
    ]
}

/// Access policy commands. One policy remains.
fn access() -> Vec<Named> {
    let policy =
        |text: &str| -> Arc<AccessPolicy> { Arc::new(serde_json::from_str(text).unwrap()) };
    let all = policy(
        r#"{
            "service": "payments.shop",
            "rules": [
                {
                    "action": "allow",
                    "from": [{
                        "spiffeId": "spiffe://iad.mesh/ns/shop/*", "trustDomain": "*.mesh",
                        "cluster": "iad", "namespace": "shop", "serviceAccount": "web-*"
                    }],
                    "to": [{
                        "ports": [80, "53/udp"], "hosts": ["*.example.org"], "methods": ["GET"],
                        "paths": ["/v1/*", "/"], "grpc": ["shop.Pay/Charge"]
                    }],
                    "when": {
                        "claims": { "groups": ["admin", "*"] }, "headers": { "x-tenant": ["a"] }
                    }
                },
                { "action": "deny" }
            ]
        }"#,
    );
    let wide = policy(r#"{ "service": "*.shop", "mode": "dry-run" }"#);
    let set = |name, policy| SetAccessPolicy { name: parsed(name), policy };
    vec![
        ("set-access-policy", set("callers.shop", all.clone()).into()),
        ("set-access-policy-of-a-namespace", set("closed.ops", wide.clone()).into()),
        (
            "change-if-access-policy",
            ChangeIf {
                was: Precondition::AccessPolicy(Some(wide)),
                change: set("closed.ops", all).into(),
                status: None,
            }
            .into(),
        ),
        ("remove-access-policy", RemoveAccessPolicy { name: parsed("closed.ops") }.into()),
    ]
}

/// Commands added after the sample catalog was written. That catalog must not change.
pub(crate) fn later() -> Vec<(&'static str, Command)> {
    let written = r#"{
        "service": "payments.shop",
        "mode": "dry-run",
        "jwt": [{
            "issuer": "https://login.example", "audiences": ["payments"], "jwks": "{\"keys\":[]}"
        }],
        "rules": [{ "action": "allow", "when": { "claims": { "groups": ["admin"] } } }]
    }"#;
    let published = r#"{
        "service": "payments.shop",
        "jwt": [{ "issuer": "https://login.example", "jwksUri": "https://login.example/keys" }],
        "rules": [{ "action": "allow", "when": { "claims": { "realm_access[roles]": ["admin"] } } }]
    }"#;
    let selecting = r#"{
        "service": "payments.shop",
        "rules": [{ "action": "deny", "from": [{ "clusterSelector": "!pci" }, { "cluster": "a" }] }]
    }"#;
    let to = ExportTo::new([parsed("phx")].into(), Some(parsed("env=prod")));
    let by_label = Export { service: parsed("payments.shop"), handle: ServiceHandle(8), to };
    let set = |policy| {
        let policy = Arc::new(serde_json::from_str(policy).unwrap());
        SetAccessPolicy { name: parsed("callers.shop"), policy }.into()
    };
    let ports = vec![parsed("22/opaque"), parsed("80/tcp")].try_into().unwrap();
    let define = DefineService {
        service: parsed("payments.shop"),
        ports: crate::values::ports(),
        failover: false,
    };
    let changes = vec![
        ChangeIf { was: Precondition::Service(None), change: define.clone().into(), status: None },
        ChangeIf {
            was: Precondition::Export(None),
            change: Export {
                service: parsed("payments.shop"),
                handle: ServiceHandle(8),
                to: ExportTo::All,
            }
            .into(),
            status: None,
        },
    ];
    let [evacuate, advance, undo] = evacuations();
    let policy = serde_json::from_str(r#"{ "allow": [{ "hosts": ["a.test"] }] }"#).unwrap();
    let named = [
        ("share-exports", causeway_catalog::ShareExports { services: None }.into()),
        ("set-egress-policy", SetEgressPolicy { name: parsed("a.shop"), policy }.into()),
        ("remove-egress-policy", RemoveEgressPolicy { name: parsed("a.shop") }.into()),
        ("allow-lifetime", causeway_catalog::AllowLifetime { secs: 604_800 }.into()),
        (
            "rotate-seal-key",
            causeway_catalog::RotateSealKey {
                was: vec![1],
                sealed_key: vec![2],
                earlier_keys: vec![3],
            }
            .into(),
        ),
        ("export-by-label", by_label.into()),
        ("set-access-policy-with-a-selector", set(selecting)),
        ("name-gateway", NameGateway { node: NodeId(2), name: parsed("iad-2") }.into()),
        ("change-all", ChangeAll { changes }.into()),
        evacuate,
        advance,
        undo,
        ("set-access-policy-with-an-issuer", set(written)),
        ("set-access-policy-with-published-keys", set(published)),
        ("declare-ports-opaque", DeclarePorts { service: parsed("payments.shop"), ports }.into()),
        ("define-service", define.clone().into()),
        (
            "change-if-defined",
            ChangeIf {
                was: Precondition::Service(Some(PortSet::default())),
                change: define.into(),
                status: None,
            }
            .into(),
        ),
    ];
    named.map(|(name, body)| (name, Command { at: 1_700_000_000, by: "ops".into(), body })).into()
}

/// Like `later`, for cloud attestors.
pub(crate) fn cloud() -> (&'static str, Command) {
    let text = r#"{
        "aws": { "certificates": "-----BEGIN CERTIFICATE-----", "maxAge": "1h" },
        "allow": [{ "account": "123456789012", "identity": "shop/web", "services": ["web.shop"] }]
    }"#;
    let attestor: Attestor = serde_json::from_str(text).unwrap();
    let body = SetAttestor { name: parsed("aws"), attestor: attestor.into() }.into();
    ("set-attestor-of-a-cloud", Command { at: 1_700_000_000, by: "ops".into(), body })
}

/// Like `later`, for routes with per-client rate limits.
pub(crate) fn client_limit() -> (&'static str, Command) {
    let text = r#"{
        "parentRefs": [{ "name": "payments.shop" }],
        "rules": [{ "rateLimit": { "requestsPerSecond": 20, "burst": 40, "per": "client" } }]
    }"#;
    let route = Arc::new(Route::from_json(text).unwrap());
    let body = SetRoute { name: parsed("limits.shop"), route }.into();
    ("set-route-that-limits-clients", Command { at: 1_700_000_000, by: "ops".into(), body })
}

/// Route commands. One route remains.
fn routes() -> Vec<Named> {
    let route = |text: &str| -> Arc<Route> { Arc::new(Route::from_json(text).unwrap()) };
    let canary = route(
        r#"{
            "parentRefs": [{ "name": "payments.shop", "port": 80 }],
            "hostnames": ["*.example.org"],
            "rules": [{
                "name": "canary",
                "matches": [{
                    "path": { "type": "PathPrefix", "value": "/v1" },
                    "headers": [{ "name": "x-a", "value": "b" }]
                }],
                "backendRefs": [
                    { "name": "payments.shop", "weight": 90 },
                    { "name": "new.shop", "cluster": "phx", "weight": 10 }
                ],
                "timeouts": { "request": "1s" }
            }]
        }"#,
    );
    let plain = route(r#"{ "parentRefs": [{ "name": "payments.shop" }], "rules": [{}] }"#);
    let set = |name, route| SetRoute { name: parsed(name), route };
    vec![
        ("set-route", set("canary.shop", canary.clone()).into()),
        ("set-route-that-says-nothing", set("plain.shop", plain.clone()).into()),
        (
            "change-if-route",
            ChangeIf {
                was: Precondition::Route(Some(plain)),
                change: set("plain.shop", canary).into(),
                status: None,
            }
            .into(),
        ),
        ("remove-route", RemoveRoute { name: parsed("plain.shop") }.into()),
    ]
}

/// Attestor commands. One attestor remains, and a workload it admits may serve the services it
/// allows.
fn attestors() -> Vec<Named> {
    let attestor = |text: &str| -> Arc<Attestor> { Arc::new(serde_json::from_str(text).unwrap()) };
    let one = attestor(
        r#"{
            "kubernetes": {
                "issuer": "https://kubernetes.default.svc.cluster.local",
                "audience": "iad",
                "jwks": { "keys": [{
                    "kty": "OKP", "kid": "one", "crv": "Ed25519",
                    "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"
                }] }
            },
            "allow": [
                { "namespace": "shop", "serviceAccount": "web", "services": ["web.shop"] },
                { "namespace": "ops" }
            ]
        }"#,
    );
    let open = attestor(r#"{ "kubernetes": { "issuer": "x", "jwks": { "keys": [] } } }"#);
    let set = |name, attestor| SetAttestor { name: parsed(name), attestor };
    let admit = AdmitWorkload {
        attestor: parsed("oke"),
        identity: parsed("spiffe://iad.mesh/ns/shop/sa/web"),
        services: vec![parsed("web.shop")],
        issued_at: 1_700_001_000,
    };
    vec![
        ("set-attestor-for-all", set("oke", open.clone()).into()),
        (
            "change-if-attestor",
            ChangeIf {
                was: Precondition::Attestor(Some(open.clone())),
                change: set("oke", one).into(),
                status: None,
            }
            .into(),
        ),
        ("admit-workload", admit.into()),
        ("set-attestor", set("other", open).into()),
        ("remove-attestor", RemoveAttestor { name: parsed("other") }.into()),
    ]
}

fn evacuations() -> [Named; 3] {
    let scope = || EvacuationScope { cluster: parsed("iad"), zone: Some("AD-1".into()) };
    let phx = facts("phx", 2).id;
    let generation = Revision(300);
    let callers = vec![(phx, 20)].try_into().unwrap();
    let service = ServiceBaseline { service: parsed("payments.shop"), highest: 300, callers };
    let services = vec![service].try_into().unwrap();
    let evacuate = Evacuate {
        scope: scope(),
        ramp_seconds: 30,
        expires_at: Some(1_700_003_600),
        max_error_increase: Some(5),
        baseline: ErrorBaseline { services, others: 1, unknown: [phx].into() }.into(),
    };
    let advance = AdvanceEvacuation { scope: scope(), generation, percent: 10 };
    let undo = UndoEvacuation {
        scope: scope(),
        generation: Some(generation),
        ramp_seconds: Some(0),
        cause: UndoCause::RolledBack("errors rose".into()),
    };
    [
        ("evacuate", evacuate.into()),
        ("advance-evacuation", advance.into()),
        ("undo-evacuation", undo.into()),
    ]
}
