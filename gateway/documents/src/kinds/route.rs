//! The `Route` kind: how requests to a service are routed.

use crate::kind::{KindScope, ResourceKind};
use crate::plan::{PlanContext, PlanStep};
use crate::validation::FieldErrors;
use causeway_model::{ReasonCode, Route, RouteName};
use causeway_policy::route::check_route;
use std::sync::Arc;

impl ResourceKind for Route {
    const NAME: &str = "Route";
    const PLURAL: &str = "routes";
    const SCOPE: KindScope = KindScope::Namespaced;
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

    fn steps(
        _: &PlanContext,
        name: &RouteName,
        from: Option<&Arc<Self>>,
        to: &Arc<Self>,
        errors: &mut FieldErrors,
    ) -> Vec<PlanStep> {
        for error in check_route(to) {
            errors.add(
                &format!("spec.{}", error.path),
                None,
                ReasonCode::InvalidValue,
                error.cause,
            );
        }
        let path = match from {
            Some(from) if from.parent_refs == to.parent_refs => "spec.rules",
            _ => "spec.parentRefs",
        };
        vec![PlanStep::replace(path, name, from, to)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::tests::spec_schema;
    use serde_json::{Value, json};

    /// A spec that uses the variants that have nested fields.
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

    /// Asserts that `schema` has all fields of `value`.
    fn compare(schema: &Value, value: &Value, path: &str) {
        match value {
            Value::Object(fields) => {
                let known =
                    schema["properties"].as_object().unwrap_or_else(|| panic!("{path}: {schema}"));
                for (name, value) in fields {
                    compare(&known[name], value, &format!("{path}.{name}"));
                }
            }
            Value::Array(items) => {
                items.iter().for_each(|item| compare(&schema["items"], item, path))
            }
            _ => assert!(schema.is_object(), "{path}"),
        }
    }

    #[test]
    fn the_schema_has_the_fields_that_are_read() {
        let spec: Arc<Route> = serde_json::from_value(full()).unwrap();
        let shown = serde_json::to_value(&spec).unwrap();
        assert_eq!(shown, full());
        compare(&spec_schema::<Route>(), &shown, "spec");
    }
}
