//! The `Route` kind: how requests to a service are routed.

mod schema;

use crate::kind::ResourceKind;
use crate::plan::{PlanContext, PlanStep};
use crate::validation::FieldErrors;
use causeway_catalog::{Catalog, CommandBody, CommandRefusal, Precondition, RemoveRoute, SetRoute};
use causeway_model::{Route, RouteName};
use causeway_policy::route::check_route;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::sync::Arc;

pub(super) struct RouteKind;

/// Spec of a route.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub(super) struct RouteSpec(#[schemars(schema_with = "schema::spec")] Arc<Route>);

impl ResourceKind for RouteKind {
    const NAME: &str = "Route";
    const PLURAL: &str = "routes";
    const DESCRIPTION: &str =
        "Routing rules for requests to a service, modeled on the Gateway API's HTTPRoute.";
    const EXAMPLE: &str = "\
apiVersion: causeway/v1
kind: Route
metadata:
  name: orders-canary.shop
spec:
  parentRefs: [{ name: orders.shop }]
  rules:
    - backendRefs:
        - { name: orders.shop, weight: 90 }
        - { name: orders-v2.shop, weight: 10 }
      timeouts: { request: 2s }
      retry: { attempts: 2, on: [5xx] }
";

    type Name = RouteName;
    type Spec = RouteSpec;

    fn names(catalog: &Catalog, after: Option<&RouteName>, limit: usize) -> Vec<RouteName> {
        catalog.routes_after(after).take(limit).map(|(name, _)| name.clone()).collect()
    }

    fn read(catalog: &Catalog, name: &RouteName) -> Option<RouteSpec> {
        catalog.route(name).map(|known| RouteSpec(known.route.clone()))
    }

    fn status(_: &Catalog, _: &RouteName) -> Map<String, Value> {
        Map::new()
    }

    fn steps(
        _: &PlanContext,
        name: &RouteName,
        from: Option<&RouteSpec>,
        to: &RouteSpec,
        errors: &mut FieldErrors,
    ) -> Vec<PlanStep> {
        for error in check_route(&to.0) {
            errors.add(&format!("spec.{}", error.path), None, "invalid-value", error.cause);
        }
        let was = Precondition::Route(from.map(|from| from.0.clone()));
        let path = match from {
            Some(RouteSpec(from)) if from.parent_refs == to.0.parent_refs => "spec.rules",
            _ => "spec.parentRefs",
        };
        vec![PlanStep::change(path, was, SetRoute { name: name.clone(), route: to.0.clone() })]
    }

    fn delete_command(name: RouteName) -> CommandBody {
        RemoveRoute { name }.into()
    }

    fn not_found(name: RouteName) -> CommandRefusal {
        CommandRefusal::RouteUnknown { name }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// A spec with every field, using the variants that have nested fields.
    fn full() -> Value {
        let field = json!({ "type": "Exact", "name": "a", "value": "b" });
        let headers = json!({
            "set": [{ "name": "a", "value": "b" }], "add": [{ "name": "a", "value": "b" }],
            "remove": ["c"]
        });
        let backend = json!({ "name": "pay.shop", "port": 80, "cluster": "phx", "weight": 1 });
        let mut with_filters = backend.clone();
        with_filters["filters"] = json!([
            { "type": "RequestHeaderModifier", "requestHeaderModifier": headers },
            { "type": "RequestMirror", "requestMirror": { "backendRef": backend, "percent": 5 } },
        ]);
        json!({
            "parentRefs": [{
                "name": "pay.shop", "port": 80,
                "from": [{ "namespace": "web", "serviceAccount": "a" }]
            }],
            "hostnames": ["a.org"],
            "rules": [{
                "name": "a",
                "matches": [{
                    "path": { "type": "Exact", "value": "/" }, "method": "GET", "headers": [field],
                    "queryParams": [field]
                }],
                "filters": [
                    { "type": "RequestHeaderModifier", "requestHeaderModifier": headers },
                    { "type": "ResponseHeaderModifier", "responseHeaderModifier": headers },
                    {
                        "type": "URLRewrite",
                        "urlRewrite": {
                            "hostname": "a",
                            "path": { "type": "ReplaceFullPath", "replaceFullPath": "/" }
                        }
                    },
                    {
                        "type": "RequestMirror",
                        "requestMirror": { "backendRef": backend, "percent": 5 }
                    },
                    { "type": "FaultInjection", "faultInjection": {
                        "delay": { "percent": 1, "duration": "1s" },
                        "abort": { "percent": 1, "statusCode": 500 }, "headers": [field]
                    } },
                    { "type": "CORS", "cors": {
                        "allowOrigins": ["*"], "allowMethods": ["*"], "allowHeaders": ["*"],
                        "exposeHeaders": ["*"], "allowCredentials": true,
                        "maxAge": 60
                    } },
                ],
                "backendRefs": [with_filters],
                "timeouts": { "request": "2s", "backendRequest": "1s", "backendResponse": "1s" },
                "retry": {
                    "attempts": 1, "on": ["5xx"], "codes": [429], "grpcCodes": ["unavailable"],
                    "idempotent": true, "backoff": "1s",
                    "maxBackoff": "1s", "budget": { "percent": 1, "minPerSecond": 1 }
                },
                "hedge": { "after": "1s", "budget": { "percent": 1, "minPerSecond": 1 } },
                "rateLimit": { "requestsPerSecond": 1, "burst": 1, "per": "sidecar" },
                "circuitBreaker": {
                    "maxRequests": 1, "maxPendingRequests": 1, "maxConnections": 1,
                    "consecutiveErrors": 1,
                    "successRate": { "percent": 1, "window": "1s", "minRequests": 1 },
                    "openFor": "1s", "probes": 1
                },
                "sessionAffinity": "source",
                "adaptiveConcurrency": true,
            }],
        })
    }

    /// Asserts that `schema` has all fields of `value`, and no others if `complete`.
    fn compare(schema: &Value, value: &Value, path: &str, complete: bool) {
        match value {
            Value::Object(fields) => {
                let known =
                    schema["properties"].as_object().unwrap_or_else(|| panic!("{path}: {schema}"));
                assert!(!complete || known.len() == fields.len(), "{path}: {:?}", known.keys());
                for (name, value) in fields {
                    let one_of_several = name == "filters" || name == "path" || name == "abort";
                    compare(&known[name], value, &format!("{path}.{name}"), !one_of_several);
                }
            }
            Value::Array(items) => {
                items.iter().for_each(|item| compare(&schema["items"], item, path, complete))
            }
            _ => assert!(schema.is_object(), "{path}"),
        }
    }

    #[test]
    fn the_schema_has_the_fields_that_are_read() {
        let spec: RouteSpec = serde_json::from_value(full()).unwrap();
        let shown = serde_json::to_value(&spec).unwrap();
        assert_eq!(shown, full());
        compare(&schemars::schema_for!(RouteSpec).to_value(), &shown, "spec", true);
    }
}
