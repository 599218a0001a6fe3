//! `causeway-ctl/1`.

use crate::messages::Examples;
use crate::values::*;
use crate::{addresses, telemetry};
use causeway_model::{
    AccessPolicy, Defaults, Health, Incarnation, Lineage, NodeId, Revision, Route, Vip, WorkloadId,
};
use causeway_wire::Message;
use causeway_wire::control::*;
use causeway_wire::view::{Offer, RouteView, ServiceRoutes, ServiceView};

pub(crate) fn to_gateway() -> Examples<ToGateway> {
    Examples::of("ctl.to-gateway")
        .with("hello", Hello { version: version(), workload: None })
        .with(
            "hello-again",
            Hello { version: version(), workload: Some(WorkloadId(0x0102_0304_0506_0708)) },
        )
        .with("join", Join { request: 1, token: [1; 8], proof: [2; 32], csr: vec![0x30, 0x82] })
        .with("renew", Renew { request: 2, csr: vec![0x30; 251] })
        .with("attach", Attach { request: 70_000 })
        .with("details", telemetry::details())
        .with("outside", telemetry::outside())
        .with("traffic", telemetry::report())
        .with("traffic-load", telemetry::report_with_load())
        .with("details-transfers", telemetry::details_with_transfers())
        .with("register", register())
        .with("register-opaque", register_opaque())
        .with("report-health", ReportHealth { service: parsed("a.b"), health: Health::Unhealthy })
        .with("subscribe", Subscribe { services: vec![parsed("a.b"), parsed("payments.shop")] })
        .with("watch-instances", WatchInstances { instances: instances() })
        .with("watch-addresses", addresses::watch())
        .with(
            "newer-revisions",
            NewerRevisions {
                policies: Revision(300),
                trust: Revision(7),
                services: vec![parsed("a.b")],
            },
        )
        .with("goodbye", Deregister {})
        .with("trust", TrustReport { bundles: Revision(300), root: [7; 8] })
        .with("ask-vip", AskVip { request: 5, name: parsed("payments.shop") })
        .with("ask-vip-pinned", AskVip { request: 6, name: parsed("payments.shop@phx") })
        .with("find-vip", FindVip { request: 7, vip: vip() })
        .with("attest", attest())
        .with("dry-runs", DryRunReport { refusals: dry_run_refusals(), others: 70_000 })
        .with("exposed", Exposed { services: vec![parsed("a.b"), parsed("payments.shop")] })
        .with("runs-as", RunsAs { instance: "6a3f0c0e-8a5b-4b0c-9c52-0a7a3d1a2f11".into() })
        .with(
            "find-endpoint",
            FindEndpoint { request: 8, service: parsed("a.b"), ip: [10, 1, 0, 7].into() },
        )
}

fn attest() -> Attest {
    Attest {
        request: 8,
        method: Attest::KUBERNETES.into(),
        evidence: Evidence("e30.e30.AA".into()),
        csr: vec![0x30, 0x82],
        services: vec![parsed("a.b"), parsed("payments.shop")],
    }
}

fn vip() -> Vip {
    Vip::new(0x73_325f).unwrap()
}

/// Registers an opaque port. That protocol was added after the others, so it has its own sample.
fn register_opaque() -> Register {
    let ports = vec![parsed("22/opaque")].try_into().unwrap();
    let services = vec![ServedService { name: parsed("a.b"), ports, health: Health::Healthy }];
    Register { services, ..register() }
}

fn register() -> Register {
    let served = |name, health| ServedService { name: parsed(name), ports: ports(), health };
    Register {
        former: Vec::new(),
        request: 4,
        services: vec![served("a.b", Health::Healthy), served("payments.shop", Health::Draining)],
        locality: Some(locality("AD-1")),
        weight: 1000,
        overlay: vec!["192.0.2.1:7000".parse().unwrap(), "[2001:db8::1]:7000".parse().unwrap()],
        member: None,
        closed_ports: Default::default(),
    }
}

pub(crate) fn to_sidecar() -> Examples<ToSidecar> {
    let chain = vec![vec![0x30; 3], vec![0x31; 300]];
    addresses::to_sidecar()
        .with("welcome", welcome())
        .with("issued", Issued { request: 1, chain, bundle: bundle("iad.mesh") })
        .with("attached", attached())
        .with("registered", Registered { request: 4 })
        .with("refused", refusal())
        .with("gateways", Gateways { gateways: gateways() })
        .with("bundle", Bundle { bundle: bundle("iad.mesh") })
        .with(
            "bundles",
            Bundles {
                revision: Revision(5),
                domains: vec![parsed("iad.mesh"), parsed("phx.mesh")],
            },
        )
        .with("service", service())
        .with(
            "exported-to",
            ExportedTo {
                revision: Revision(u64::MAX),
                services: vec![(parsed("a.b"), vec![parsed("phx.mesh"), parsed("lhr.mesh")])],
            },
        )
        .with("egress", egress())
        .with("ingress", ingress())
        .with("backend-access", BackendAccess { revision: Revision(7), access: access() })
        .with("instances-gone", InstancesGone { instances: instances() })
        .with("keys", Keys { cid_keys: cid_keys(), probe_key: probe_key() })
        .with("draining", Draining {})
        .with("renew-now", RenewNow { root: [7; 8], within_ms: 70_000 })
        .with("taps", telemetry::taps())
        .with("set-log-filter", telemetry::log_filter())
        .with("link-rtt", LinkRtt { cluster: cluster_id(7), rtt_us: 80_000 })
        .with("vip-is", VipIs { request: 5, name: parsed("payments.shop"), vip: vip() })
        .with("service-access", access())
        .with("service-access-with-an-issuer", believing())
        .with(
            "access-known",
            AccessKnown { revision: Revision(300), services: vec![parsed("payments.shop")] },
        )
        .with("service-routes", routes())
        .with(
            "advice",
            Advice { reason: "protocol-differs".into(), message: "port 80 is http".into() },
        )
        .with("assigned", assigned())
        .with("welcome-with-a-lineage", Welcome { lineage: Some(lineage()), ..welcome() })
        .with("defaults", ClusterDefaults { revision: Revision(300), defaults: Defaults::V0_3 })
        .with(
            "routes-known",
            RoutesKnown { revision: Revision(300), services: vec![parsed("payments.shop")] },
        )
        .with(
            "outdated-policies",
            OutdatedPolicies { services: vec![(parsed("a.b"), Revision(300))] },
        )
        .with("unknown-revision", UnknownRevision { revision: Revision(300) })
        .with("endpoint-is", EndpointIs { request: 8, endpoint: endpoints().remove(0) })
}

fn egress() -> EgressPolicies {
    let policy = r#"{ "serviceAccounts": ["web"], "allow": [
        { "hosts": ["*.a.test"], "cidrs": ["10.0.0.0/8"], "ports": [443], "via": "exit.shop" }
    ] }"#;
    let policies = vec![(parsed("a.shop"), serde_json::from_str(policy).unwrap())];
    EgressPolicies { revision: Revision(7), policies }
}

fn ingress() -> IngressUpdate {
    let changes = [("added".into(), Some("{}".into())), ("removed".into(), None)].into();
    IngressUpdate { revision: Some(7), changes }
}

fn assigned() -> Assigned {
    let port = |port: &str, target: u16| AssignedPort {
        port: parsed(port),
        target: ([127, 0, 0, 1], target).into(),
    };
    let ports = vec![port("80/http", 8080), port("53/udp", 5353)];
    let services = vec![
        AssignedService { name: parsed("payments.shop"), ports, health: Health::Healthy },
        AssignedService { name: parsed("a.b"), ports: Vec::new(), health: Health::Draining },
    ];
    let listeners =
        vec![AssignedListener { listen: 20_000, service: parsed("payments.shop"), port: 80 }];
    Assigned { revision: 70_000, services, listeners }
}

fn routes() -> ServiceRoutes {
    let spec =
        r#"{"parentRefs":[{"name":"payments.shop"}],"rules":[{"timeouts":{"request":"1s"}}]}"#
            .to_owned();
    let route = RouteView { name: parsed("patience.shop"), created: Revision(300), spec };
    ServiceRoutes {
        service: parsed("payments.shop"),
        revision: Revision(70_000),
        routes: vec![route],
    }
}

/// The maximum number of routes per service, each of maximum size, must fit in one frame.
#[test]
fn the_longest_routes_fit_in_a_frame() {
    let name = format!("{0}.{0}", "n".repeat(63));
    let route = RouteView {
        name: parsed(&name),
        created: Revision(u64::MAX),
        spec: "x".repeat(Route::MAX_SIZE),
    };
    let routes = vec![route; 2 * Route::MAX_PER_SERVICE];
    let told = ServiceRoutes { service: parsed(&name), revision: Revision(u64::MAX), routes };
    assert!(ToSidecar::from(told).to_frame().is_ok());
}

fn access() -> ServiceAccess {
    let rule = r#"{ "action": "deny", "from": [{ "cluster": "phx" }],
        "to": [{ "ports": [80], "paths": ["/a/*"] }] }"#;
    let policy =
        serde_json::from_str(&format!(r#"{{ "service": "*.shop", "rules": [{rule}] }}"#)).unwrap();
    ServiceAccess {
        service: parsed("payments.shop"),
        policies: vec![(parsed("callers.shop"), std::sync::Arc::new(policy))],
        clusters: vec![(parsed("iad.mesh"), parsed("iad")), (parsed("phx.mesh"), parsed("phx"))],
        selections: Vec::new(),
    }
}

fn believing() -> ServiceAccess {
    let policy = serde_json::json!({
        "service": "payments.shop",
        "jwt": [{ "issuer": "https://login.example", "jwks": "{\"keys\":[]}" }],
        "rules": [{ "action": "allow", "when": { "claims": { "groups": ["admin"] } } }]
    });
    let policy = std::sync::Arc::new(serde_json::from_value(policy).unwrap());
    ServiceAccess {
        policies: vec![(parsed("callers.shop"), policy)],
        clusters: Vec::new(),
        ..access()
    }
}

/// The maximum number of policies per service, each of maximum size, and the maximum number of
/// clusters must fit in one frame.
#[test]
fn the_largest_service_access_message_fits_in_a_frame() {
    let values: Vec<String> = (0..60).map(|n| format!("{n:0>248}")).collect();
    let policy = serde_json::json!({ "service": "*.shop", "rules": [{
        "action": "allow", "from": [{ "cluster": "*" }], "when": { "claims": { "x": values } }
    }]});
    let policy = std::sync::Arc::new(serde_json::from_value::<AccessPolicy>(policy).unwrap());
    let long = |n: usize| format!("{n:0>63}");
    let access = ServiceAccess {
        selections: Vec::new(),
        service: parsed("payments.shop"),
        policies: (0..AccessPolicy::MAX_PER_SERVICE)
            .map(|n| (parsed(&format!("{0}.{0}", long(n))), policy.clone()))
            .collect(),
        clusters: (0..MAX_BUNDLES)
            .map(|n| (parsed(&format!("{n:0>255}")), parsed(&long(n))))
            .collect(),
    };
    let frame = ToSidecar::from(access).to_frame().unwrap();
    assert!(frame.len() > 800_000, "{}", frame.len());
}

fn lineage() -> Lineage {
    Lineage { incarnation: Incarnation(0x0102_0304_0506_0708), ancestors: vec![Incarnation(7)] }
}

fn welcome() -> Welcome {
    Welcome {
        version: version(),
        cluster: facts("iad", 1),
        node: NodeId(2),
        unix_time: 1_800_000_000,
        lineage: None,
    }
}

fn attached() -> Attached {
    Attached {
        request: 3,
        workload: WorkloadId(0x0102_0304_0506_0708),
        cid_keys: cid_keys(),
        probe_key: probe_key(),
        gateways: gateways(),
    }
}

fn service() -> ServiceView {
    let own = Offer {
        cluster: facts("iad", 1),
        handle: None,
        ports: ports(),
        identities: vec![identity()],
        healthy: 1,
        total: 3,
        stale_for: None,
        endpoints: endpoints(),
        evacuated: Default::default(),
        policy_digest: None,
        has_silent: false,
        scope: Default::default(),
        listing: Default::default(),
    };
    let imported = Offer {
        cluster: facts("phx", 2),
        handle: Some(causeway_model::ServiceHandle(0x1122_3344_5566_7788)),
        stale_for: Some(90),
        endpoints: Vec::new(),
        ..own.clone()
    };
    ServiceView { name: parsed("payments.shop"), offers: vec![own, imported] }
}
