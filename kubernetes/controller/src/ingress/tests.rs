//! What the conformance suite does not cover: the annotation, and updates of a plan.

use super::cache::IngressObjects;
use super::objects::{CONTROLLER_NAME, RULES};
use super::plan::{IngressPlan, KnownRoutes};
use crate::kinds::GATEWAY_API;
use kube::runtime::watcher::Event;
use serde_json::{Value, json};

struct GatewayWorld(IngressObjects, KnownRoutes);

impl GatewayWorld {
    fn new() -> Self {
        let mut world = Self(IngressObjects::new(), KnownRoutes::new());
        [Event::Init, Event::InitDone]
            .into_iter()
            .for_each(|it| world.0.apply("ReferenceGrant", Ok(it)));
        world.set("GatewayClass", "", "", &json!({ "controllerName": CONTROLLER_NAME }));
        let listener = json!({ "name": "http", "port": 80, "protocol": "HTTP" });
        world.set(
            "Gateway",
            "shop",
            "",
            &json!({ "gatewayClassName": "a", "listeners": [listener] }),
        );
        world.add_service("shop");
        world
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
        let plan = IngressPlan::new(&self.0, &mut self.1, "now");
        let entry = plan.entries["a-causeway.shop"].get("HTTPRoute shop/a");
        assert_eq!(
            entry.map(|it| it.contains(in_entry)),
            (!in_entry.is_empty()).then_some(true),
            "{entry:?}"
        );
        let status =
            &plan.writes.statuses.iter().find(|it| it.kind.kind == "HTTPRoute").unwrap().status;
        assert!(status.to_string().contains(in_status), "{status}");
    }
}

#[test]
fn the_annotation_adds_only_known_fields_to_known_rules() {
    let mut world = GatewayWorld::new();
    let limit = |rate: u32| json!({ "rateLimit": { "requestsPerSecond": rate } });
    for (annotation, entry, status) in [
        (json!({ "*": limit(1), "r": limit(777) }), "777", "Accepted"),
        (json!({ "typo": limit(1) }), "", "no rule has the name"),
        (json!({ "r": limit(0) }), "", "UnsupportedValue"),
        (json!({ "r": { "backendRefs": [{ "name": "a.bank" }] } }), "", "unknown field"),
        (json!({ "r": { "faultInjection": 5 } }), "", "UnsupportedValue"),
        (json!([]), "", "expected a JSON object"),
    ] {
        world.set_route(&annotation, &["shop"]);
        world.expect(entry, status);
    }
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
