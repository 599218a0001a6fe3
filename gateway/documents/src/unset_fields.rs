//! Finds fields that are present without a value, as a template writes them for an empty loop.
//!
//! They decode like omitted fields, and an omitted list or selector matches everything.

use serde_json::Value;

/// What to do about such a field.
pub const UNSET_FIELD_RULE: &str =
    "it has no value, so it would restrict nothing: give it one, or remove the field";

/// Whether the field `name` says nothing with this `value`.
pub fn is_unset(name: &str, value: &Value) -> bool {
    let is_empty = value.as_array().is_some_and(Vec::is_empty);
    value.is_null() || is_empty && matches!(name, "from" | "hostnames" | "matches")
}

/// The path of the first such field in a `spec` of `kind`, if that kind selects anything.
pub fn first_unset_field(kind: &str, spec: &Value) -> Option<String> {
    let path = match kind {
        "AccessPolicy" | "EgressPolicy" | "Export" | "Route" => find(spec),
        "Attestor" => spec.get("allow").and_then(|allow| find_in_field("allow", allow)),
        _ => None,
    };
    path.map(|path| format!("spec{path}"))
}

fn find(value: &Value) -> Option<String> {
    match value {
        Value::Object(fields) => fields.iter().find_map(|(name, value)| find_in_field(name, value)),
        Value::Array(items) => {
            items.iter().enumerate().find_map(|(at, item)| Some(format!("[{at}]{}", find(item)?)))
        }
        _ => None,
    }
}

fn find_in_field(name: &str, value: &Value) -> Option<String> {
    let rest = if is_unset(name, value) { String::new() } else { find(value)? };
    Some(format!(".{name}{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn null_and_empty_selectors_are_found_and_lists_that_deny_are_not() {
        let caller = json!({ "namespace": null, "serviceAccount": "web" });
        for (kind, spec, expected) in [
            ("AccessPolicy", json!({ "rules": [{}, { "from": null }] }), "spec.rules[1].from"),
            (
                "AccessPolicy",
                json!({ "rules": [{ "from": [caller] }] }),
                "spec.rules[0].from[0].namespace",
            ),
            ("AccessPolicy", json!({ "rules": [] }), ""),
            ("EgressPolicy", json!({ "allow": [{ "ports": null }] }), "spec.allow[0].ports"),
            ("EgressPolicy", json!({ "allow": [] }), ""),
            ("Route", json!({ "parentRefs": [{ "from": [] }] }), "spec.parentRefs[0].from"),
            ("Route", json!({ "hostnames": [] }), "spec.hostnames"),
            ("Attestor", json!({ "allow": null }), "spec.allow"),
            ("Link", json!({ "token": null }), ""),
        ] {
            assert_eq!(first_unset_field(kind, &spec).unwrap_or_default(), expected, "{spec}");
        }
    }
}
