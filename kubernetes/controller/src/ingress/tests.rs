//! What the conformance suite does not cover: the annotation, and updates of a plan.

mod updates;

use super::cache::IngressObjects;
use super::objects::{CONTROLLER_NAME, RULES};
use super::plan::IngressPlan;
use super::route_index::RouteIndex;
use crate::kinds::GATEWAY_API;
use kube::runtime::watcher::Event;
use serde_json::{Value, json};

struct GatewayWorld(IngressObjects, RouteIndex);

impl GatewayWorld {
    fn new() -> Self {
        let mut world = Self(IngressObjects::new(), RouteIndex::default());
        [Event::Init, Event::InitDone]
            .into_iter()
            .for_each(|event| world.0.apply("ReferenceGrant", Ok(event)));
        world.set("GatewayClass", "", "", &json!({ "controllerName": CONTROLLER_NAME }));
        world.set_listener("a", &json!({ "name": "http", "port": 80, "protocol": "HTTP" }));
        world.add_service("shop");
        world
    }

    fn set_listener(&mut self, class: &str, listener: &Value) {
        let spec = json!({ "gatewayClassName": class, "listeners": [listener] });
        self.set("Gateway", "shop", "", &spec);
    }

    fn add(&mut self, kind: &str, name: &str, mut object: Value) {
        object["metadata"] = json!({ "name": name, "namespace": "shop", "uid": name });
        self.0.apply(kind, Ok(Event::Apply(serde_json::from_value(object).unwrap())));
    }

    /// Adds what the leader creates for a listener on port 80.
    fn deploy(&mut self) {
        self.add("Deployment", "a-causeway", json!({ "status": { "availableReplicas": 1 } }));
        let spec = json!({ "clusterIPs": ["10.0.0.2"], "ports": [{ "port": 80 }] });
        self.add("Service", "a-causeway", json!({ "spec": spec }));
    }

    fn gateway_status(&mut self) -> String {
        let plan = IngressPlan::new(&mut self.0, &mut self.1, "now");
        plan.writes
            .statuses
            .iter()
            .find(|write| write.kind.kind == "Gateway")
            .unwrap()
            .status
            .to_string()
    }

    /// Every object is named `a`.
    fn set(&mut self, kind: &str, namespace: &str, rules: &str, spec: &Value) {
        let metadata = json!({
            "name": "a", "namespace": namespace, "uid": kind, "annotations": { RULES: rules }
        });
        let object = serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).unwrap();
        self.0.apply(kind, Ok(Event::Apply(object)));
    }

    fn add_service(&mut self, namespace: &str) {
        self.set(
            "Service",
            namespace,
            "",
            &json!({ "clusterIP": "10.0.0.1", "ports": [{ "port": 80 }] }),
        );
    }

    fn set_route(&mut self, annotation: &Value, backend_namespaces: &[&str]) {
        let backend = |namespace| json!({ "name": "a", "namespace": namespace, "port": 80 });
        let backends = Value::from_iter(backend_namespaces.iter().map(backend));
        let rule = json!({ "name": "r", "backendRefs": backends });
        let parent = json!({ "group": GATEWAY_API, "kind": "Gateway", "name": "a" });
        self.set(
            "HTTPRoute",
            "shop",
            &annotation.to_string(),
            &json!({ "parentRefs": [parent], "rules": [rule] }),
        );
    }

    /// Checks the route's entry, which an empty text requires to be absent, and its status.
    #[track_caller]
    fn expect(&mut self, in_entry: &str, in_status: &str) {
        let plan = IngressPlan::new(&mut self.0, &mut self.1, "now");
        let entry = self.1.ingresses["a-causeway.shop"].entries.get("HTTPRoute shop/a");
        assert_eq!(
            entry.map(|entry| entry.contains(in_entry)),
            (!in_entry.is_empty()).then_some(true),
            "{entry:?}"
        );
        let status = &plan
            .writes
            .statuses
            .iter()
            .find(|write| write.kind.kind == "HTTPRoute")
            .unwrap()
            .status;
        assert!(status.to_string().contains(in_status), "{status}");
    }
}

#[test]
fn the_annotation_adds_only_known_fields_to_known_rules() {
    let mut world = GatewayWorld::new();
    let limit = |rate: u32| json!({ "rateLimit": { "requestsPerSecond": rate } });
    let per_client = json!({ "requestsPerSecond": 1, "per": "client" });
    for (annotation, entry, status) in [
        (json!({ "*": limit(1), "r": limit(777) }), "777", "Accepted"),
        (json!({ "typo": limit(1) }), ":500", "no rule has the name"),
        (json!({ "r": limit(0) }), ":500", "UnsupportedValue"),
        (json!({ "r": { "rateLimit": per_client } }), ":500", "use perAddress"),
        (json!({ "r": { "backendRefs": [{ "name": "a.bank" }] } }), ":500", "unknown field"),
        (json!({ "r": { "faultInjection": 5 } }), ":500", "UnsupportedValue"),
        (json!([]), ":500", "expected a JSON object"),
    ] {
        world.set_route(&annotation, &["shop"]);
        world.expect(entry, status);
    }
}

#[test]
fn an_import_does_not_replace_the_service_of_the_same_name() {
    let mut world = GatewayWorld::new();
    world.0.quotas.defaults = causeway_model::Defaults::V0_3;
    world.set("ServiceImport", "shop", "", &json!({ "ports": [{ "port": 80 }] }));
    let group = "multicluster.x-k8s.io";
    let import = json!({ "group": group, "kind": "ServiceImport", "name": "a", "port": 80 });
    let rule = json!({ "backendRefs": [{ "name": "a", "port": 80 }, import] });
    let parent = json!({ "group": GATEWAY_API, "kind": "Gateway", "name": "a" });
    world.set("HTTPRoute", "shop", "{}", &json!({ "parentRefs": [parent], "rules": [rule] }));
    world.expect("clusterset", "Accepted");
    let entry = &world.1.ingresses["a-causeway.shop"].entries["HTTPRoute shop/a"];
    let entry: Value = serde_json::from_str(entry).unwrap();
    let marks = |spec: &str| {
        [0, 1].map(|at| entry["route"][spec]["rules"][0]["backendRefs"][at]["clusterset"] == true)
    };
    assert_eq!(marks("clusterset_spec"), [false, true]);
    assert_eq!(marks("spec"), [false, false], "earlier ingresses would refuse it");
}

#[test]
fn an_injected_fault_does_not_hide_a_missing_backend() {
    let mut world = GatewayWorld::new();
    let abort = |percent: u32| {
        let abort = json!({ "percent": percent, "statusCode": 418 });
        json!({ "r": { "faultInjection": { "abort": abort } } })
    };
    for (percent, backends, status) in
        [(100, &[][..], ":418"), (1, &["shop"], ":418"), (1, &[], ":500"), (1, &["bank"], ":500")]
    {
        world.set_route(&abort(percent), backends);
        world.expect(status, "Accepted");
    }
}

#[test]
fn an_unchanged_route_follows_grants_and_services() {
    let mut world = GatewayWorld::new();
    let grant = |namespace: &str| {
        json!({
            "from": [{ "group": GATEWAY_API, "kind": "HTTPRoute", "namespace": namespace }],
            "to": [{ "group": "", "kind": "Service" }],
        })
    };
    world.set_route(&json!({}), &["bank"]);
    world.set("ReferenceGrant", "bank", "", &grant("shop"));
    world.expect(":500", "BackendNotFound");
    world.add_service("bank");
    world.expect("a.bank", "Accepted");
    world.set("ReferenceGrant", "bank", "", &grant("other"));
    world.expect(":500", "RefNotPermitted");
}

#[test]
fn an_invalid_route_with_authorization_keeps_its_requests_from_other_routes() {
    let mut world = GatewayWorld::new();
    let server = json!({ "protocol": "GRPC", "backendRef": { "name": "a", "port": 80 } });
    let auth = json!([{ "type": "ExternalAuth", "externalAuth": server }]);
    let header = json!({ "type": "RegularExpression", "name": "x", "value": "(" });
    let matches = json!([{ "path": { "value": "/admin" }, "headers": [header] }]);
    for (filters, entry) in [(auth, r#""/admin"}}],"filters":[{"type":"Fault"#), (json!([]), "")] {
        let parent = json!({ "group": GATEWAY_API, "kind": "Gateway", "name": "a" });
        let rules = json!([{ "matches": matches, "filters": filters }]);
        world.add("HTTPRoute", "a", json!({ "spec": { "parentRefs": [parent], "rules": rules } }));
        world.expect(entry, "UnsupportedValue");
    }
}

#[test]
fn a_running_gateway_follows_its_routes_without_its_class() {
    let mut world = GatewayWorld::new();
    world.deploy();
    world.set_listener("gone", &json!({ "name": "http", "port": 80, "protocol": "HTTP" }));
    world.set_route(&json!({}), &["shop"]);
    world.expect("a.shop", "Accepted");
}

#[test]
fn a_gateway_is_not_programmed_while_a_change_cannot_take_effect() {
    let mut world = GatewayWorld::new();
    world.deploy();
    assert!(!world.gateway_status().contains("Pending"));
    world.set_listener("a", &json!({ "name": "http", "port": 81, "protocol": "HTTP" }));
    assert!(world.gateway_status().contains("has no port 81"));

    let mut world = GatewayWorld::new();
    world.0.undefined.insert("TLSRoute".to_owned());
    let tls = json!({ "mode": "Passthrough" });
    world.set_listener("a", &json!({ "name": "tls", "port": 80, "protocol": "TLS", "tls": tls }));
    assert!(world.gateway_status().contains("has no TLSRoute v1"));
}

#[test]
fn a_namespace_that_fills_a_shared_gateway_does_not_block_the_routes_of_another() {
    let mut world = GatewayWorld::new();
    let all = json!({ "namespaces": { "from": "All" } });
    let listener = json!({ "name": "http", "port": 80, "protocol": "HTTP", "allowedRoutes": all });
    world.set_listener("a", &listener);
    let parent =
        json!({ "group": GATEWAY_API, "kind": "Gateway", "name": "a", "namespace": "shop" });
    let header = |name| json!({ "name": name, "value": "x".repeat(4000) });
    let matches = json!([{ "headers": (["a", "b", "c"].map(header)) }]);
    let spec = json!({ "parentRefs": [parent], "rules": [{ "matches": matches }] });
    (0..700)
        .for_each(|index| world.add("HTTPRoute", &format!("r{index}"), json!({ "spec": spec })));
    IngressPlan::new(&mut world.0, &mut world.1, "now");
    world.set("HTTPRoute", "zoo", "{}", &spec);

    let plan = IngressPlan::new(&mut world.0, &mut world.1, "now");
    let ingress = &world.1.ingresses["a-causeway.shop"];
    assert!(ingress.entries.contains_key("HTTPRoute zoo/a"));
    assert!(ingress.bytes <= causeway_model::ingress::MAX_TOTAL_BYTES);
    assert_eq!(plan.rejected.len() + ingress.entries.len(), 702, "the routes and the listener");
    assert!(plan.rejected.iter().all(|one| &*one.key.namespace == "shop"));
    assert!(plan.rejected.first().unwrap().message.contains("exceeds its share"));
}

#[test]
fn a_backend_that_needs_tls_never_gets_plaintext() {
    let mut world = GatewayWorld::new();
    world.0.declared = Some(Default::default());
    let port = json!({ "port": 80, "appProtocol": "https" });
    world.set("Service", "shop", "", &json!({ "clusterIP": "10.0.0.1", "ports": [port] }));
    world.set_route(&json!({}), &["shop"]);
    world.expect("a.shop", "UnsupportedProtocol");
    let missing = json!([{ "group": "", "kind": "ConfigMap", "name": "missing" }]);
    for (validation, expected) in [
        (json!({ "hostname": "a.test", "wellKnownCACertificates": "System" }), "system"),
        (json!({ "hostname": "a.test", "caCertificateRefs": missing }), "invalid"),
    ] {
        let targets = json!([{ "group": "", "kind": "Service", "name": "a" }]);
        let spec = json!({ "targetRefs": targets, "validation": validation });
        world.set("BackendTLSPolicy", "shop", "", &spec);
        world.expect("a.shop", "ResolvedRefs");
        let entry = &world.1.ingresses["a-causeway.shop"].entries["backend a.shop:80"];
        assert!(entry.contains(expected), "{entry}");
    }
}

#[test]
fn a_gateway_with_node_ports_has_the_addresses_of_its_nodes() {
    let mut world = GatewayWorld::new();
    world.deploy();
    let spec = json!({ "type": "NodePort", "clusterIPs": ["10.0.0.2"], "ports": [{ "port": 80 }] });
    world.add("Service", "a-causeway", json!({ "spec": spec }));
    let labels = json!({ crate::labels::SERVICE_NAME: "a-causeway" });
    let slice = json!({
        "metadata": { "name": "a", "namespace": "shop", "labels": labels },
        "endpoints": [{ "addresses": ["10.1.0.1"], "nodeName": "one" }],
    });
    let addresses = json!([{ "type": "InternalIP", "address": "192.0.2.1" }]);
    let node = json!({ "metadata": { "name": "one" }, "status": { "addresses": addresses } });
    for (kind, object) in [("EndpointSlice", slice), ("Node", node)] {
        world.0.apply(kind, Ok(Event::Apply(serde_json::from_value(object).unwrap())));
    }
    assert!(world.gateway_status().contains("10.0.0.2"));
    world.0.quotas.defaults = causeway_model::Defaults::V0_3;
    let status = world.gateway_status();
    assert!(status.contains("192.0.2.1") && !status.contains("10.0.0.2"), "{status}");
}
