//! Translates Gateway API `HTTPRoute` and `GRPCRoute` objects to mesh routes.
//!
//! Only Service parents count (GEP-1294); `ingress` handles Gateways and `hostnames`. A route for
//! a Service in another namespace applies only to clients in the route's namespace. `references.rs`
//! has already removed unusable references.

use super::route_spec::label;
use causeway_documents::kubernetes::{callers, items};
use serde_json::{Map, Value, json};

/// The API group of `ServiceImport`, which refers to the service in all clusters.
pub(crate) const MULTICLUSTER: &str = "multicluster.x-k8s.io";

/// Whether a parent of a route is a Service or a ServiceImport.
pub(crate) fn is_parent(reference: &Value) -> bool {
    let kind = reference["group"].as_str().zip(reference["kind"].as_str());
    matches!(kind, Some(("" | "core", "Service") | (MULTICLUSTER, "ServiceImport")))
}

/// A fraction in percent, rounded to the four decimals that routes allow.
pub(crate) fn percent(part: f64, whole: f64) -> f64 {
    (part / whole * 1e6).round() / 1e4
}

/// The registry `spec` of a route; `None` if it has no Service parent.
pub(crate) fn route(spec: &Map<String, Value>, namespace: &str) -> Option<Map<String, Value>> {
    let parents = spec.get("parentRefs").and_then(Value::as_array).into_iter().flatten();
    let parents: Vec<&Value> = parents.filter(|parent| is_parent(parent)).collect();
    if parents.is_empty() {
        return None;
    }
    let parents: Vec<Value> =
        parents.into_iter().map(|parent| parent_ref(parent, namespace)).collect();
    let mut rules = spec.get("rules").cloned().unwrap_or_else(|| json!([{}]));
    for rule in items(Some(&mut rules)) {
        translate_rule(rule, namespace);
    }
    Some(Map::from_iter([("parentRefs".to_owned(), parents.into()), ("rules".to_owned(), rules)]))
}

pub(crate) fn translate_rule(rule: &mut Value, namespace: &str) {
    if let Some(Value::String(name)) = rule.get_mut("name") {
        *name = label(name).into_owned();
    }
    for backend in items(rule.get_mut("backendRefs")) {
        let mut translated = translate_backend(backend, namespace);
        translate_filters(backend, namespace);
        for field in ["weight", "filters"] {
            let given = backend.get(field).filter(|given| **given != json!([]));
            translated.extend(given.map(|given| (field.to_owned(), given.clone())));
        }
        *backend = translated.into();
    }
    translate_filters(rule, namespace);
    // This timeout lasts until the last byte of the response (GEP-1742).
    if let Some(timeouts) = rule.get_mut("timeouts").and_then(Value::as_object_mut)
        && let Some(time) = timeouts.remove("backendRequest")
    {
        timeouts.insert("backendResponse".to_owned(), time);
    }
}

/// Translates the backends and fractions in the filters of a rule or backend.
fn translate_filters(part: &mut Value, namespace: &str) {
    for filter in items(part.get_mut("filters")) {
        if let Some(server) = filter.pointer_mut("/externalAuth/backendRef") {
            *server = translate_reference(server, namespace).into();
        }
        let Some(mirror) = filter.get_mut("requestMirror").and_then(Value::as_object_mut) else {
            continue;
        };
        if let Some(backend) = mirror.get_mut("backendRef") {
            *backend = translate_backend(backend, namespace).into();
        }
        if let Some(fraction) = mirror.remove("fraction") {
            let part =
                |name, fallback| fraction.get(name).and_then(Value::as_f64).unwrap_or(fallback);
            let percent = percent(part("numerator", 0.0), part("denominator", 100.0));
            mirror.insert("percent".to_owned(), percent.into());
        }
    }
}

fn parent_ref(reference: &Value, namespace: &str) -> Value {
    let mut parent = translate_reference(reference, namespace);
    if namespace_of(reference, namespace) != namespace {
        parent.insert("from".to_owned(), callers(namespace));
    }
    parent.into()
}

fn namespace_of<'a>(reference: &'a Value, own: &'a str) -> &'a str {
    reference.get("namespace").and_then(Value::as_str).unwrap_or(own)
}

fn translate_backend(backend: &Value, namespace: &str) -> Map<String, Value> {
    let mut translated = translate_reference(backend, namespace);
    translated.extend(backend.get("clusterset").map(|set| ("clusterset".to_owned(), set.clone())));
    translated
}

/// Converts a reference to the form that mesh routes use.
fn translate_reference(reference: &Value, namespace: &str) -> Map<String, Value> {
    let name = reference.get("name").and_then(Value::as_str).unwrap_or_default();
    let name = format!("{name}.{}", namespace_of(reference, namespace));
    let port = reference.get("port").map(|port| ("port".to_owned(), port.clone()));
    Map::from_iter([("name".to_owned(), name.into())].into_iter().chain(port))
}

#[cfg(test)]
mod tests {
    use super::super::translate::tests::object;
    use super::super::translate::{document, document_id, spec};
    use super::*;
    use crate::kinds::SourceKind;
    use causeway_documents::check_documents;

    fn translated(kind: &str, given: &Value) -> Value {
        let source = SourceKind::of(kind).unwrap();
        let object = object(kind, Some("shop"), "a", given);
        let document = document(
            &document_id(source, &object),
            &spec(source, &object, "mesh").unwrap().unwrap(),
        );
        assert_eq!(check_documents(std::slice::from_ref(&document)), [], "{document}");
        document
    }

    /// The input has the Gateway API defaults that the API server fills in.
    #[test]
    fn an_http_route_translates_to_a_route() {
        let service = |name: &str, weight: u32| {
            json!({
                "group": "", "kind": "Service", "name": name, "port": 80, "weight": weight
            })
        };
        let mirror = json!({
            "backendRef": { "group": "", "kind": "Service", "name": "copy", "port": 80 },
            "fraction": { "numerator": 1, "denominator": 8 }
        });
        let rule = json!({
            "matches": [
                {
                    "path": { "type": "PathPrefix", "value": "/v2" }, "method": "GET",
                    "headers": [{ "type": "Exact", "name": "x-beta", "value": "1" }]
                },
                {
                    "path": { "type": "PathPrefix", "value": "/" },
                    "queryParams": [{ "type": "Exact", "name": "beta", "value": "1" }]
                },
            ],
            "filters": [
                { "type": "RequestMirror", "requestMirror": mirror },
                {
                    "type": "RequestHeaderModifier",
                    "requestHeaderModifier": {
                        "set": [{ "name": "a", "value": "b" }], "remove": ["c"]
                    }
                },
                {
                    "type": "URLRewrite",
                    "urlRewrite": {
                        "path": { "type": "ReplacePrefixMatch", "replacePrefixMatch": "/" }
                    }
                },
            ],
            "backendRefs": [service("orders", 9), service("orders-v2", 1)],
            "timeouts": { "request": "1m30s", "backendRequest": "500ms" },
            "retry": { "codes": [503], "attempts": 2, "backoff": "100ms" },
        });
        let gateway =
            json!({ "group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "public" });
        let parent = json!({ "group": "", "kind": "Service", "name": "orders", "port": 80 });
        let route = translated(
            "HTTPRoute",
            &json!({
                "parentRefs": [gateway, parent], "hostnames": ["shop.example.com"], "rules": [rule]
            }),
        );
        assert_eq!(route["metadata"]["name"], "a-http.shop");
        let spec = &route["spec"];
        assert_eq!(spec["parentRefs"], json!([{ "name": "orders.shop", "port": 80 }]));
        assert_eq!(spec["hostnames"], Value::Null);
        let rule = &spec["rules"][0];
        assert_eq!(
            rule["backendRefs"][1],
            json!({ "name": "orders-v2.shop", "port": 80, "weight": 1 })
        );
        assert_eq!(
            rule["filters"][0]["requestMirror"],
            json!({ "backendRef": { "name": "copy.shop", "port": 80 }, "percent": 12.5 })
        );
        assert_eq!(rule["timeouts"], json!({ "request": "1m30s", "backendResponse": "500ms" }));
    }

    #[test]
    fn a_grpc_route_translates_to_a_route() {
        let matched =
            json!({ "method": { "type": "Exact", "service": "shop.Orders", "method": "Create" } });
        let backend =
            json!({ "group": "", "kind": "Service", "name": "orders-v2", "port": 90, "weight": 1 });
        let parent = json!({ "group": "", "kind": "Service", "name": "orders" });
        let rules = json!([{ "matches": [matched], "backendRefs": [backend] }]);
        let route = translated("GRPCRoute", &json!({ "parentRefs": [parent], "rules": rules }));
        assert_eq!(route["spec"]["rules"][0]["matches"], json!([matched]));
    }

    #[test]
    fn a_cross_namespace_route_applies_only_to_its_own_clients() {
        let parent = |namespace: &str| {
            json!({
                "group": "", "kind": "Service", "name": "orders", "namespace": namespace
            })
        };
        let header = json!({ "set": [{ "name": "a", "value": "b" }] });
        let filters = json!([{ "type": "RequestHeaderModifier", "requestHeaderModifier": header }]);
        let backend = json!({
            "group": "", "kind": "Service", "name": "orders", "namespace": "old", "port": 80,
            "filters": filters
        });
        let cors = json!({
            "type": "CORS",
            "cors": { "allowOrigins": ["https://*.example.com"], "maxAge": 5 }
        });
        let rules = json!([{ "filters": [cors], "backendRefs": [backend] }]);
        let route = translated(
            "HTTPRoute",
            &json!({ "parentRefs": [parent("old"), parent("shop")], "rules": rules }),
        );
        let spec = &route["spec"];
        assert_eq!(
            spec["parentRefs"],
            json!([
                { "name": "orders.old", "from": [{ "namespace": "shop" }] },
                { "name": "orders.shop" }
            ])
        );
        assert_eq!(
            spec["rules"][0]["backendRefs"],
            json!([{ "name": "orders.old", "port": 80, "filters": filters }])
        );
    }

    #[test]
    fn routes_for_gateways_are_ignored() {
        let of = |value: Value| value.as_object().cloned().unwrap();
        let gateway = of(json!({ "parentRefs": [{ "name": "public" }], "rules": [] }));
        assert_eq!(route(&gateway, "shop"), None);
    }

    #[test]
    fn imports_dotted_rule_names_and_any_fraction_are_accepted() {
        let parent = json!({ "group": MULTICLUSTER, "kind": "ServiceImport", "name": "orders" });
        let third = json!({ "numerator": 1, "denominator": 3 });
        let mirror = json!({ "backendRef": { "name": "copy" }, "fraction": third });
        let rule = json!({ "name": "api.v1", "filters": [{ "requestMirror": mirror }] });
        let route = translated("HTTPRoute", &json!({ "parentRefs": [parent], "rules": [rule] }));
        assert_eq!(route["spec"]["parentRefs"], json!([{ "name": "orders.shop" }]));
        assert_eq!(route["spec"]["rules"][0]["filters"][0]["requestMirror"]["percent"], 33.3333);
    }
}
