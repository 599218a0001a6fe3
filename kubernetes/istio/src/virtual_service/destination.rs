//! Resolves an Istio destination (host, subset and port) to a mesh service.

use crate::ConversionContext;
use crate::destination_rule::TrafficPolicy;
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use causeway_model::ServiceName;
use serde_json::{Map, Value, json};

/// Converts a destination to a backend and its traffic policy.
pub(super) fn to_backend(
    value: &Value,
    path: &str,
    namespace: &str,
    context: &ConversionContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Option<(Map<String, Value>, TrafficPolicy)> {
    let mut fields = UnreadFields::new(value, path, findings);
    let host = fields.text("host", findings).unwrap_or_default();
    let subset = fields.text("subset", findings);
    let port = fields.fields("port", findings).and_then(|mut port| port.number("number", findings));
    fields.refuse_rest("unknown field", findings);
    let Some(service) = context.inventory.resolve_host(host, namespace) else {
        findings.refuse(&format!("{path}.host"), &host, "routes can only forward to mesh services");
        return None;
    };
    let name = match subset {
        Some(subset) => subset_service(&service, subset, context).map_err(|advice| {
            findings.refuse(&format!("{path}.subset"), &subset, advice);
        }),
        None => Ok(service.clone()),
    };
    let mut backend = Map::from_iter([("name".to_owned(), json!(name.ok()?))]);
    backend.extend(port.map(|port| ("port".to_owned(), port.into())));
    Some((backend, context.destinations.policy(&service, subset)))
}

/// Finds the Service that corresponds to `subset` of `service`.
fn subset_service(
    service: &ServiceName,
    subset: &str,
    context: &ConversionContext<'_>,
) -> Result<ServiceName, String> {
    let Some(labels) = context.destinations.labels(service, subset) else {
        return Err(format!(
            "no DestinationRule in the files defines this subset of {service}: add it"
        ));
    };
    if labels.is_empty() {
        return Ok(service.clone());
    }
    let known = context.inventory.services.get(service);
    let Some(selector) = known.and_then(|known| known.selector) else {
        return Err(format!(
            "each subset needs its own Service: add the Services to the files (kubectl -n {} get \
             services -o yaml), including the one for this subset",
            service.namespace().as_str()
        ));
    };
    context.inventory.subset(service, labels).cloned().ok_or_else(|| {
        let mut all = selector.clone();
        all.extend(labels.clone());
        format!(
            "each subset needs its own Service, and this one has none: create {}-{subset} with the \
             selector {}, and add it to the files",
            service.service().as_str(),
            Value::Object(all)
        )
    })
}
