//! Converts the `route` destinations of a rule to backends.

use super::destination::to_backend;
use super::filters::backend_filters;
use crate::ConversionContext;
use crate::destination_rule::TrafficPolicy;
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use serde_json::Value;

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
    namespace: &str,
    context: &ConversionContext<'_>,
    findings: &mut ObjectFindings<'_>,
) -> ConvertedBackends {
    let path = fields.path_of("route");
    let items = fields.items("route", findings);
    let alone = items.len() == 1;
    let mut backends = ConvertedBackends::default();
    let mut policies = Vec::new();
    for (path, item) in items {
        let mut item = UnreadFields::new(item, &path, findings);
        let weight = item.number("weight", findings);
        let headers = item.path_of("headers");
        let changes = item.take("headers");
        let destination = item.take("destination").unwrap_or(&Value::Null);
        if let Some((mut backend, policy)) =
            to_backend(destination, &item.path_of("destination"), namespace, context, findings)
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
            traffic policy: add the settings to the rule by hand";
        findings.leave_out(&path, &policies, advice);
    }
    backends
}
