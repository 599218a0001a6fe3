//! Converts the `route` destinations of a rule to backends.

use super::filters::backend_filters;
use crate::ConversionContext;
use crate::destination_rule::TrafficPolicy;
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use causeway_model::ServiceName;
use serde_json::{Map, Value, json};

/// The backends of a rule.
#[derive(Default)]
pub(super) struct ConvertedBackends {
    /// The items of `backendRefs`.
    pub(super) refs: Vec<Value>,
    /// The traffic policy from their DestinationRules.
    pub(super) policy: TrafficPolicy,
    /// The header operations of the destination, if there is only one.
    pub(super) headers: Option<(String, Value)>,
}

/// Reads the `route` list.
pub(super) fn backends(
    fields: &mut UnreadFields<'_>,
    (namespace, context): (&str, &ConversionContext<'_>),
    findings: &mut ObjectFindings<'_>,
) -> ConvertedBackends {
    let (path, items) = (fields.path_of("route"), fields.items("route", findings));
    let alone = items.len() == 1;
    let (mut backends, mut policies) = (ConvertedBackends::default(), Vec::new());
    for (path, item) in items {
        let mut item = UnreadFields::new(item, &path, findings);
        let weight = item.number("weight", findings);
        let (headers, changes) = (item.path_of("headers"), item.take("headers"));
        let destination = item.take("destination").unwrap_or(&Value::Null);
        if let Some((mut backend, policy)) =
            backend(destination, &item.path_of("destination"), (namespace, context), findings)
        {
            if !alone {
                backend.insert("weight".to_owned(), weight.unwrap_or_default().into());
                let filters = changes.map(|value| backend_filters(value, &headers, findings));
                backend.extend(
                    filters
                        .filter(|filters| !filters.is_empty())
                        .map(|filters| ("filters".to_owned(), filters.into())),
                );
            }
            backends.refs.push(Value::Object(backend));
            policies.push(policy);
        }
        if alone {
            backends.headers = changes.map(|value| (headers, value.clone()));
        }
        item.refuse_rest("unknown field", findings);
    }
    let policy = policies.first().cloned().unwrap_or_default();
    if policies.iter().all(|other| *other == policy) {
        backends.policy = policy;
    } else {
        let advice = "the DestinationRules of these services differ, but a rule has only one \
            circuitBreaker and sessionAffinity: add them to the rule by hand";
        findings.leave_out(&path, &json!(policies), advice);
    }
    backends
}

/// Converts a destination to a backend and its traffic policy.
pub(super) fn backend(
    value: &Value,
    path: &str,
    (namespace, context): (&str, &ConversionContext<'_>),
    findings: &mut ObjectFindings<'_>,
) -> Option<(Map<String, Value>, TrafficPolicy)> {
    let mut fields = UnreadFields::new(value, path, findings);
    let host = fields.text("host", findings).unwrap_or_default();
    let subset = fields.text("subset", findings);
    let port = fields.fields("port", findings).and_then(|mut port| port.number("number", findings));
    fields.refuse_rest("unknown field", findings);
    let Some(service) = context.inventory.resolve_host(host, namespace) else {
        findings.refuse(
            &format!("{path}.host"),
            &Value::from(host),
            "routes can only forward to mesh services",
        );
        return None;
    };
    let name = match subset {
        Some(subset) => subset_service(&service, subset, context).map_err(|advice| {
            findings.refuse(&format!("{path}.subset"), &Value::from(subset), advice);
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
