//! Decisions about services, ports, exports and access policies.

use super::*;
use crate::{AccessRequest, Claims};
use causeway_model::ServicePort;
use http::{HeaderMap, Method, Uri};
use proptest::prelude::*;
use std::sync::Arc;

fn service(name: &str) -> ServiceName {
    name.parse().unwrap()
}

fn ports(list: &[u16]) -> PortSet {
    let ports: Vec<_> = list.iter().map(|port| port.to_string().parse().unwrap()).collect();
    PortSet::try_from(ports).unwrap()
}

fn policy() -> InboundPolicy {
    let served =
        [("pay.shop", ports(&[80, 443])), ("db.shop", ports(&[5432])), ("bare.shop", ports(&[]))];
    let phx: BTreeSet<TrustDomain> = ["phx.mesh".parse().unwrap()].into();
    let exported = [("pay.shop", phx.clone()), ("gone.shop", phx), ("db.shop", BTreeSet::new())];
    let open =
        ["pay.shop", "db.shop", "bare.shop"].map(|name| (service(name), AccessRules::default()));
    InboundPolicy::new(
        "iad.mesh".parse().unwrap(),
        served.into_iter().map(|(name, ports)| (service(name), ports)).collect(),
        exported.into_iter().map(|(name, domains)| (service(name), domains)).collect(),
        open.into(),
    )
}

/// Returns why an opaque stream is refused, or `None` if it is allowed.
fn refused(policy: &InboundPolicy, peer: &str, name: &str, port: PortKey) -> Option<RefuseReason> {
    let caller = Caller::new(peer.parse().unwrap());
    policy.authorize(&caller, &service(name), &Operation::Opaque { port }).refused
}

#[test]
fn a_shared_proxy_gets_no_further_than_the_pods_behind_it() {
    use serde_json::json;
    let is_allowed = |defaults, rules: &serde_json::Value| {
        let name = service("pay.shop");
        let document = json!({ "service": "pay.shop", "rules": rules });
        let access: Arc<AccessPolicy> = serde_json::from_value(document).unwrap();
        let named = [(&"a.shop".parse().unwrap(), &access)];
        let rules = AccessRules::for_service(&name, named, Arc::default());
        let policy = InboundPolicy { access: [(name, rules)].into(), defaults, ..policy() };
        let proxy = "spiffe://phx.mesh/ns/causeway-system/sa/mesh-causeway-proxy";
        refused(&policy, proxy, "pay.shop", PortKey::tcp(80)).is_none()
    };
    let rule = |action, from| json!({ "action": action, "from": [from] });
    let by_name = rule("allow", json!({ "serviceAccount": "mesh-causeway-proxy" }));
    for (rules, expected) in [
        (json!([{ "action": "allow" }]), false),
        (json!([rule("allow", json!({ "namespace": "*", "serviceAccount": "*" }))]), false),
        (json!([by_name]), true),
        (json!([by_name, rule("deny", json!({ "namespace": "bank" }))]), false),
        (json!([by_name, rule("deny", json!({ "cidr": "10.0.0.0/8" }))]), false),
        (json!([by_name, rule("deny", json!({ "trustDomain": "lhr.mesh" }))]), true),
    ] {
        assert!(is_allowed(Defaults::V0_2, &rules), "{rules}");
        assert_eq!(is_allowed(Defaults::V0_3, &rules), expected, "{rules}");
    }
}

#[test]
fn decisions_depend_on_client_service_and_port() {
    let own = "spiffe://iad.mesh";
    let phx = "spiffe://phx.mesh";
    let lhr = "spiffe://lhr.mesh";
    let rows = [
        (own, "/ns/shop/sa/web", "pay.shop", 80, "allow"),
        (own, "/ns/shop/sa/web", "pay.shop", 443, "allow"),
        (own, "/ns/shop/sa/web", "db.shop", 5432, "allow"),
        (own, "/ns/shop/sa/web", "db.shop", 80, "port-unknown"),
        (own, "/ns/shop/sa/web", "bare.shop", 80, "port-unknown"),
        (own, "/ns/shop/sa/web", "pay.shop", 0, "port-unknown"),
        (own, "/ns/shop/sa/web", "gone.shop", 80, "service-unknown"),
        (phx, "/ns/shop/sa/web", "pay.shop", 80, "allow"),
        (phx, "/ns/shop/sa/web", "pay.shop", 81, "port-unknown"),
        (phx, "/ns/shop/sa/web", "db.shop", 5432, "not-exported"),
        (phx, "/ns/shop/sa/web", "db.shop", 1, "not-exported"),
        (phx, "/ns/shop/sa/web", "gone.shop", 80, "service-unknown"),
        (lhr, "/ns/shop/sa/web", "pay.shop", 80, "not-exported"),
        (lhr, "/ns/shop/sa/web", "gone.shop", 80, "not-exported"),
        (phx, "/ns/shop/sa/web", "never.heard", 80, "not-exported"),
        (own, "/causeway/gateway/0000000000000001", "pay.shop", 80, "not-a-workload"),
        (phx, "/causeway/gateway/0000000000000001", "pay.shop", 80, "not-a-workload"),
        (own, "/ns/shop/sa/web/x", "pay.shop", 80, "not-a-workload"),
        (own, "/ns/shop/sa/web", "causeway-workload.shop", 9, "allow"),
        (phx, "/ns/shop/sa/web", "causeway-workload.shop", 9, "not-exported"),
        (own, "", "causeway-workload.shop", 9, "not-a-workload"),
        (own, "", "pay.shop", 80, "not-a-workload"),
    ];
    for (domain, path, name, port, expected) in rows {
        let peer = format!("{domain}{path}");
        let reason = refused(&policy(), &peer, name, PortKey::tcp(port));
        let got = reason.map_or("allow", |reason| reason.reason().as_str());
        assert_eq!(got, expected, "{peer} {name}:{port}");
    }
}

#[test]
fn an_opaque_port_refuses_http_requests() {
    let mut policy = policy();
    let name = service("pay.shop");
    let caller = Caller::new("spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap());
    let declared =
        ["80", "81/http", "82/grpc", "83/opaque"].map(|port| port.parse::<ServicePort>().unwrap());
    policy.served.insert(name.clone(), declared.to_vec().try_into().unwrap());
    let method = Method::POST;
    let target = Uri::from_static("/");
    let fields = HeaderMap::new();
    let claims = Claims::new();
    for (port, refused) in [(80, None), (81, None), (82, None), (83, Some("protocol-violation"))] {
        let port = PortKey::tcp(port);
        let request = AccessRequest::new(&method, &target, &fields, &claims);
        for operation in [Operation::Opening { port }, Operation::Request { port, request }] {
            let reason = policy.authorize(&caller, &name, &operation).refused;
            assert_eq!(reason.map(|reason| reason.reason().as_str()), refused, "{port}");
        }
        assert!(policy.authorize(&caller, &name, &Operation::Opaque { port }).is_allowed());
    }
}

#[test]
fn refusals_name_the_service_and_round_trip() {
    let peer = "spiffe://phx.mesh/ns/shop/sa/web";
    let reason = refused(&policy(), peer, "db.shop", PortKey::udp(5432)).unwrap();
    let text = reason.to_string();
    assert!(text.contains("db.shop") && text.contains("phx.mesh"), "{text}");
    let json = serde_json::to_string(&reason).unwrap();
    assert_eq!(serde_json::from_str::<RefuseReason>(&json).unwrap(), reason);
}

#[test]
fn an_empty_policy_refuses_everything() {
    let policy = InboundPolicy::new(
        "iad.mesh".parse().unwrap(),
        BTreeMap::new(),
        BTreeMap::new(),
        BTreeMap::new(),
    );
    assert!(
        refused(&policy, "spiffe://iad.mesh/ns/shop/sa/web", "pay.shop", PortKey::tcp(80))
            .is_some()
    );
}

#[test]
fn access_policies_are_checked_last_and_deny_until_received() {
    let mut policy = policy();
    let closed = Arc::new(serde_json::from_str(r#"{ "service": "pay.shop" }"#).unwrap());
    let rules = AccessRules::for_service(
        &service("pay.shop"),
        [(&"none.shop".parse().unwrap(), &closed)],
        Arc::default(),
    );
    policy.access = [(service("pay.shop"), rules)].into();
    let web = "spiffe://iad.mesh/ns/shop/sa/web";
    for (name, port, expected) in [
        ("pay.shop", 81, "port-unknown"),
        ("pay.shop", 80, "denied"),
        ("db.shop", 5432, "policy-unknown"),
    ] {
        let reason = refused(&policy, web, name, PortKey::tcp(port)).unwrap();
        assert_eq!(reason.reason().as_str(), expected);
        assert!(reason.to_string().contains(name), "{reason}");
    }
}

#[test]
fn a_connection_outlasts_a_selector_change_and_a_udp_flow_does_not() {
    let name = service("pay.shop");
    let caller = Caller::new("spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap());
    for (port, continues) in [("53", true), ("53/udp", false)] {
        let former = PortBinding {
            service: name.clone(),
            port: port.parse().unwrap(),
            application: (Ipv4Addr::LOCALHOST, 5353).into(),
        };
        let operation = Operation::Opaque { port: former.port.key() };
        let bindings = PortBindings { bindings: [former].into(), ..Default::default() };
        let policy = policy().with_application(bindings);
        assert!(!policy.authorize(&caller, &name, &operation).is_allowed());
        assert_eq!(policy.authorize_open(&caller, &name, &operation).is_allowed(), continues);
    }
}

#[test]
fn a_udp_port_is_restricted_unless_every_address_is_allowed() {
    use serde_json::json;
    let rule = |action, cidr| json!({ "action": action, "from": [{ "cidr": cidr }] });
    let v4 = rule("allow", "0.0.0.0/0");
    let v6 = rule("allow", "::/0");
    let name = service("pay.shop");
    let bindings = [("53/udp", 5353), ("80", 8080)].map(|(port, target)| PortBinding {
        service: name.clone(),
        port: port.parse().unwrap(),
        application: (Ipv4Addr::LOCALHOST, target).into(),
    });
    let mut policy =
        policy().with_application(PortBindings { bindings: bindings.into(), ..Default::default() });
    assert!(policy.restricted_udp().is_empty());
    for (rules, expected) in [
        (json!([v4, v6]), None),
        (json!([v4]), Some(5353)),
        (json!([rule("allow", "0.0.0.0/1"), v6]), Some(5353)),
        (json!([v4, v6, rule("deny", "10.0.0.0/8")]), Some(5353)),
    ] {
        let document = json!({ "service": name, "rules": rules });
        let document = Arc::new(serde_json::from_value(document).unwrap());
        let all = [(&"udp.shop".parse().unwrap(), &document)];
        policy.access.insert(name.clone(), AccessRules::for_service(&name, all, Arc::default()));
        assert!(policy.restricted_udp().iter().map(SocketAddr::port).eq(expected), "{rules}");
    }
}

const DOMAINS: [&str; 3] = ["iad.mesh", "phx.mesh", "lhr.mesh"];
const PATHS: [&str; 3] = ["/ns/shop/sa/web", "/causeway/gateway/0000000000000007", "/other"];

/// A naive implementation of the rules in section 10 of the design, using flat lists.
fn reference(
    served: &[(usize, u16)],
    exports: &[(usize, usize)],
    peer: (usize, usize),
    ask: (usize, u16),
) -> bool {
    let serves = served.contains(&ask);
    let exported = exports.contains(&(ask.0, peer.0));
    peer.1 == 0 && serves && (peer.0 == 0 || exported)
}

proptest! {
    #[test]
    fn decides_as_the_naive_reference(
        served in prop::collection::vec((0..4_usize, 1..4_u16), 0..8),
        exports in prop::collection::vec((0..4_usize, 0..3_usize), 0..8),
        peer in (0..3_usize, 0..3_usize),
        ask in (0..4_usize, 0..5_u16),
    ) {
        let name = |n: usize| service(&format!("s{n}.shop"));
        let mut by_service: BTreeMap<ServiceName, BTreeSet<u16>> = BTreeMap::new();
        for &(n, port) in &served {
            by_service.entry(name(n)).or_default().insert(port);
        }
        let mut exported: BTreeMap<ServiceName, BTreeSet<TrustDomain>> = BTreeMap::new();
        for &(n, domain) in &exports {
            exported.entry(name(n)).or_default().insert(DOMAINS[domain].parse().unwrap());
        }
        let by_service = by_service
            .into_iter()
            .map(|(name, list)| (name, ports(&list.into_iter().collect::<Vec<_>>())))
            .collect();
        let open = (0..4).map(|n| (name(n), AccessRules::default())).collect();
        let policy = InboundPolicy::new(
            DOMAINS[0].parse().unwrap(), by_service, exported, open
        );
        let id = format!("spiffe://{}{}", DOMAINS[peer.0], PATHS[peer.1]);
        let allowed = refused(
            &policy, &id, &format!("s{}.shop", ask.0), PortKey::tcp(ask.1)
        ).is_none();
        prop_assert_eq!(allowed, reference(&served, &exports, peer, ask));
    }
}

#[test]
fn only_the_ingress_itself_may_call_a_service_that_it_does_not_serve() {
    let mut policy = policy();
    let backend = service("legacy.shop");
    policy.access.insert(backend.clone(), AccessRules::default());
    let id = || "spiffe://iad.mesh/ns/shop/sa/edge".parse().unwrap();
    let operation = Operation::Opaque { port: PortKey::tcp(80) };
    assert!(policy.authorize(&Caller::own_ingress(id()), &backend, &operation).is_allowed());
    assert!(!policy.authorize(&Caller::new(id()), &backend, &operation).is_allowed());
}
