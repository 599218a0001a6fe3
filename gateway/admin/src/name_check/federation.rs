//! Compares the members and labels that a request or document names with the federation's.

use super::warning;
use causeway_api::ApiWarning;
use causeway_catalog::{Catalog, Roster};
use causeway_runtime::suggest::{closest_name, did_you_mean};
use serde_json::Value;

/// The current member whose name is closest to `name`.
pub(crate) fn closest_member<'a>(roster: &'a Roster, name: &str) -> Option<&'a str> {
    closest_name(name, roster.members().map(|member| member.cluster.name.as_str()))
}

/// Returns a warning if the refused cluster `name` has never been a member.
pub(crate) fn check_refused(roster: &Roster, path: &str, name: &str) -> Option<ApiWarning> {
    if roster.all_members().any(|member| member.cluster.name.as_str() == name) {
        return None;
    }
    let closest = closest_member(roster, name);
    let message =
        format!("there is no member {name:?}{}: it is refused if it joins", did_you_mean(closest));
    Some(warning("name-unknown", path, name, closest.map(str::to_owned), message))
}

/// Returns the warnings for the `spec` of a Federation. There are none before joining.
pub(super) fn check_spec(catalog: &Catalog, spec: &Value) -> Vec<ApiWarning> {
    let Some(federation) = catalog.federation() else { return Vec::new() };
    let refused = spec["refuse"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let unknown = refused.filter_map(|name| check_refused(&federation.roster, "spec.refuse", name));
    let labels = spec["labels"].as_object().into_iter().flatten().filter_map(|(key, value)| {
        let value = value.as_str()?;
        let own = federation.own_member().filter(|own| own.labels.get(key) != Some(value))?;
        let message = format!(
            "this cluster does not have the label {key}={value}, and a member cannot change its \
             labels with a document: run `causeway federation label {} {key}={value}` in an \
             admitter",
            own.cluster.name
        );
        Some(warning("labels-differ", "spec.labels", key, None, message))
    });
    labels.chain(unknown.take(super::MAX_COMPARISONS as usize)).collect()
}
