//! JSON Schema (draft 2020-12) for documents, and building blocks for hand-written schemas.

#[cfg(test)]
pub(crate) mod tests;

use crate::string_values::NAME_PATTERN;
use causeway_api::API_VERSION;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

/// Returns the schema for documents of `kind` with spec type `S`.
pub(crate) fn document<S: JsonSchema>(kind: &str, about: &str) -> Value {
    let settings =
        SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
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

#[expect(clippy::needless_pass_by_value, reason = "lets callers pass the value inline")]
pub(crate) fn mapping(required: &[&str], properties: Value) -> Value {
    json!({
        "type": "object", "required": required, "additionalProperties": false,
        "properties": properties
    })
}

#[expect(clippy::needless_pass_by_value, reason = "lets callers pass the value inline")]
pub(crate) fn list(items: Value, min: usize, max: usize, description: &str) -> Value {
    json!({
        "type": "array", "items": items, "minItems": min, "maxItems": max,
        "description": description
    })
}

pub(crate) fn text(title: &str) -> Value {
    json!({ "type": "string", "title": title })
}

pub(crate) fn number(title: &str, min: u32, max: u32) -> Value {
    json!({ "type": "integer", "title": title, "minimum": min, "maximum": max })
}

pub(crate) fn one_of(words: &[&str]) -> Value {
    json!({ "enum": words })
}

pub(crate) fn described_text(title: &str, description: &str) -> Value {
    with_description(text(title), description)
}

pub(crate) fn with_description(mut schema: Value, description: &str) -> Value {
    schema["description"] = description.into();
    schema
}

pub(crate) fn with_default(mut schema: Value, default: Value, description: &str) -> Value {
    schema["default"] = default;
    with_description(schema, description)
}
