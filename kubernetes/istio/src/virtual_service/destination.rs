//! Resolves an Istio destination (host, subset and port) to a mesh service.

use crate::ConversionContext;
use crate::destination_rule::TrafficPolicy;
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use crate::subsets::subset_service;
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
    let path = format!("{path}.subset");
    let found = subset.map(|subset| subset_service(&service, subset, context)).transpose();
    let found = found.map_err(|advice| findings.refuse(&path, &subset, advice)).ok()?;
    let (name, is_new) = found.unwrap_or_else(|| (service.clone(), false));
    if is_new {
        let text = format!("generated the Service {name}: if {service} is exported, export it too");
        findings.note(&path, &subset, text);
    }
    let mut backend = Map::from_iter([("name".to_owned(), json!(name))]);
    backend.extend(port.map(|port| ("port".to_owned(), port.into())));
    Some((backend, context.destinations.policy(&service, subset)))
}
