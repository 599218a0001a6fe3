//! JSON Schema (draft 2020-12) for documents, derived from the types of their specs.

#[cfg(test)]
pub(crate) mod tests;

use crate::string_values::NAME_PATTERN;
use causeway_api::API_VERSION;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema};
use serde_json::{Map, Value, json};

/// Returns the schema for documents of `kind` with spec type `S`.
pub(crate) fn document<S: JsonSchema>(kind: &str, about: &str) -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.inline_subschemas = true)
        .with_transform(RecursiveTransform(simplify));
    let mut spec = settings.into_generator().into_root_schema_for::<S>();
    for part in ["$schema", "title", "description"] {
        spec.remove(part);
    }
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": kind,
        "description": about,
        "type": "object",
        "required": ["apiVersion", "kind", "metadata"],
        "additionalProperties": false,
        "properties": {
            "apiVersion": { "const": API_VERSION },
            "kind": { "const": kind },
            "metadata": {
                "type": "object",
                "required": ["name"],
                "additionalProperties": false,
                "properties": { "name": { "type": "string", "pattern": NAME_PATTERN } },
            },
            "spec": spec,
            "status": {
                "type": "object",
                "description": "Observed state. Read-only: ignored when the document is applied.",
                "readOnly": true
            },
        },
    })
}

/// Gives a derived schema the plain form that `causeway explain` and the CRDs are made from.
fn simplify(schema: &mut Schema) {
    let Some(keys) = schema.as_object_mut() else { return };
    // A secret that is no longer needed may be left empty.
    if !keys.contains_key("writeOnly") {
        remove_null(keys);
    }
    let variants = keys.get("oneOf").and_then(Value::as_array);
    let words = variants.and_then(|all| all.iter().map(|one| one.get("const").cloned()).collect());
    if let Some(words) = words {
        keys.remove("oneOf");
        keys.insert("enum".to_owned(), Value::Array(words));
    }
    // Formats name Rust's integer types, and the fields of a mapping have their own defaults.
    keys.retain(|key, value| {
        key != "format" && !(key == "default" && (value.is_null() || value.is_object()))
    });
    // The comments on fields are written for users, those on types are not.
    for key in ["items", "additionalProperties"] {
        if let Some(Value::Object(inner)) = keys.get_mut(key) {
            inner.remove("description");
        }
    }
    if let Some(Value::String(description)) = keys.get_mut("description") {
        *description = description.replace('\n', " ");
    }
}

/// Removes `null` as an alternative: documents omit an optional field instead.
fn remove_null(keys: &mut Map<String, Value>) {
    if let Some(Value::Array(alternatives)) = keys.get_mut("anyOf")
        && let [Value::Object(inner), null] = &mut alternatives[..]
        && null["type"] == "null"
    {
        let mut merged = std::mem::take(inner);
        keys.remove("anyOf");
        merged.append(keys);
        *keys = merged;
    }
    if let Some(Value::Array(words)) = keys.get_mut("enum") {
        words.retain(|word| !word.is_null());
    }
    if let Some(Value::Array(types)) = keys.get_mut("type") {
        types.retain(|name| name != "null");
        if let [only] = &mut types[..] {
            keys["type"] = only.take();
        }
    }
}
