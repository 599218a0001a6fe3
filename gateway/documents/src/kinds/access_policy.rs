//! The `AccessPolicy` kind: which callers may do what on a service.

use crate::kind::{KindScope, ResourceKind};
use crate::plan::{PlanContext, PlanStep};
use crate::validation::FieldErrors;
use causeway_catalog::Catalog;
use causeway_jwt::Jwks;
use causeway_model::{
    AccessConditions, AccessPolicy, AccessTarget, IssuerKeys, PolicyName, ReasonCode,
};
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// Recursively removes null and empty-object fields.
pub(super) fn prune(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(prune),
        Value::Object(fields) => {
            fields.values_mut().for_each(prune);
            fields.retain(|_, value| {
                !value.is_null() && value.as_object().is_none_or(|map| !map.is_empty())
            });
        }
        _ => {}
    }
}

impl ResourceKind for AccessPolicy {
    const NAME: &str = "AccessPolicy";
    const PLURAL: &str = "accesspolicies";
    const SCOPE: KindScope = KindScope::Namespaced;
    const DESCRIPTION: &str = "Controls access to a service or to all services in a \
        namespace; once a policy is enforced, anything not allowed is denied.";
    const EXAMPLE: &str = "\
apiVersion: causeway/v1
kind: AccessPolicy
metadata:
  name: payments-callers.shop
spec:
  service: payments.shop
  mode: enforce
  rules:
    - action: allow
      from:
        - namespace: shop
          serviceAccount: web
      to:
        - ports: [80]
";

    /// Omits empty fields.
    fn to_json(policy: &Arc<Self>) -> serde_json::Result<Value> {
        let mut spec = serde_json::to_value(policy)?;
        prune(&mut spec);
        Ok(spec)
    }

    fn validate(policy: &Arc<Self>, errors: &mut FieldErrors) {
        for (index, issuer) in policy.issuers().iter().enumerate() {
            // Published keys are validated by the sidecars that fetch them, since the gateway may
            // not reach the issuer.
            if let IssuerKeys::Written(set) = &issuer.keys
                && let Err(error) = Jwks::parse(set.as_str())
            {
                errors.add(
                    &format!("spec.jwt[{index}].jwks"),
                    None,
                    ReasonCode::InvalidValue,
                    error.to_string(),
                );
            }
        }
        if !policy.issuers().is_empty() {
            return;
        }
        for (index, rule) in policy.rules().iter().enumerate() {
            // A deny rule based on claims would never match.
            if rule.when.as_ref().is_some_and(AccessConditions::has_claims) {
                let rule = "the policy trusts no token issuer, so no request has claims: set \
                    spec.jwt with the issuer and its keys (jwksUri), or remove claims";
                errors.add(
                    &format!("spec.rules[{index}].when.claims"),
                    None,
                    ReasonCode::NoIssuer,
                    rule,
                );
            }
        }
    }

    fn status(catalog: &Catalog, name: &PolicyName) -> Map<String, Value> {
        let policy = catalog.access_policy(name);
        match policy.map(|policy| policy.service()) {
            Some(AccessTarget::Service(service)) => Map::from_iter([(
                "serviceKnown".to_owned(),
                json!(catalog.service(service).is_some()),
            )]),
            Some(AccessTarget::Namespace(_) | AccessTarget::Cluster) | None => Map::new(),
        }
    }

    fn steps(
        _: &PlanContext,
        name: &PolicyName,
        from: Option<&Arc<Self>>,
        to: &Arc<Self>,
        _: &mut FieldErrors,
    ) -> Vec<PlanStep> {
        let path = match from {
            Some(from) if from.service() != to.service() => "spec.service",
            Some(from) if from.mode() != to.mode() => "spec.mode",
            Some(from) if from.issuers() != to.issuers() => "spec.jwt",
            Some(_) => "spec.rules",
            None => "spec.service",
        };
        vec![PlanStep::replace(path, name, from, to)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::tests::{has_fields_of, spec_schema};

    /// A spec with every field.
    fn full() -> Value {
        json!({
            "service": "pay.shop",
            "mode": "dry-run",
            "jwt": [
                { "issuer": "https://a", "audiences": ["b"], "jwks": "{}" },
                { "issuer": "https://b", "jwksUri": "https://b/keys" },
            ],
            "rules": [{
                "action": "deny",
                "from": [{ "cidr": "10.0.0.0/8" }, {
                    "spiffeId": "spiffe://iad.mesh/*", "trustDomain": "*", "cluster": "iad",
                    "namespace": "shop", "serviceAccount": "web", "clusterSelector": "env=dev"
                }],
                "to": [{
                    "ports": [80], "hosts": ["a.org"], "methods": ["GET"], "paths": ["/*"],
                    "grpc": ["a.B/C"]
                }],
                "when": { "claims": { "sub": ["x"] }, "headers": { "x-a": ["*"] } },
            }],
        })
    }

    #[test]
    fn empty_fields_are_omitted() {
        let short = json!({
            "service": "pay.shop", "mode": "enforce",
            "rules": [{ "action": "allow", "to": [{ "ports": [80] }] }]
        });
        for spec in [short, full(), json!({ "service": "*.shop", "mode": "enforce", "rules": [] })]
        {
            let read: Arc<AccessPolicy> = serde_json::from_value(spec.clone()).unwrap();
            assert_eq!(AccessPolicy::to_json(&read).unwrap(), spec);
        }
    }

    #[test]
    fn the_schema_has_the_fields_that_are_read() {
        let spec: Arc<AccessPolicy> = serde_json::from_value(full()).unwrap();
        let mut schema = spec_schema::<AccessPolicy>();
        // No value has all its fields, because they exclude each other.
        for field in ["externalAuth", "tier", "namespaces"] {
            assert!(schema["properties"].as_object_mut().unwrap().remove(field).is_some());
        }
        has_fields_of(&schema, &AccessPolicy::to_json(&spec).unwrap(), "spec");
    }
}
