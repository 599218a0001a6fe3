//! Assertions shared by the schema tests of all document kinds.

use serde_json::Value;

/// Asserts that `value` has exactly the fields of `schema`. For a list, it compares the union of
/// the items' fields.
pub(crate) fn has_fields_of(schema: &Value, value: &Value, path: &str) {
    match value {
        Value::Object(fields) if schema.get("properties").is_some() => {
            let known = schema["properties"].as_object().unwrap();
            let known: Vec<_> = known.keys().collect();
            let have: Vec<_> = fields.keys().collect();
            assert_eq!(known, have, "{path}");
            for (name, value) in fields {
                has_fields_of(&schema["properties"][name], value, &format!("{path}.{name}"));
            }
        }
        Value::Array(items) => {
            let fields: serde_json::Map<_, _> = items
                .iter()
                .filter_map(Value::as_object)
                .flatten()
                .map(|(k, v)| (k.clone(), v.clone()))
                .collect();
            if !fields.is_empty() {
                has_fields_of(&schema["items"], &fields.into(), path);
            }
        }
        _ => {}
    }
}

/// The schema of the spec `S`.
pub(crate) fn spec_schema<S: schemars::JsonSchema>() -> Value {
    super::document::<S>("", "")["properties"]["spec"].take()
}
