//! Generates the CustomResourceDefinitions from the document schemas.
//!
//! They are committed in `deploy/helm/causeway/definitions.yaml`. After a schema change, regenerate
//! the file: `UPDATE_GOLDEN=1 cargo test -p causeway-controller definitions`.

use super::SourceKind;
use causeway_api::KindInfo;
use causeway_documents::{kinds, stored_kind};
use serde_json::{Map, Value, json};

/// The printer columns for `kubectl get`.
fn columns(kind: &str) -> Vec<Value> {
    let column =
        |name: &str, path: &str| json!({ "name": name, "type": "string", "jsonPath": path });
    let condition =
        |name: &str| column(name, &format!(".status.conditions[?(@.type==\"{name}\")].status"));
    let mut columns = match kind {
        "AccessPolicy" => vec![column("Service", ".spec.service"), column("Mode", ".spec.mode")],
        "Export" => vec![column("To", ".spec.to")],
        _ => Vec::new(),
    };
    columns.extend([condition("Accepted"), condition("Programmed")]);
    columns
        .push(json!({ "name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp" }));
    columns
}

/// Converts to a structural schema: one type per field and no cross-field conditions. The webhook
/// and the registry validate the rest.
fn structural(schema: &Value) -> Value {
    let fields = schema.as_object().cloned().unwrap_or_default();
    let mut new = match type_of(&fields) {
        Some(name @ ("object" | "array" | "string" | "integer" | "number" | "boolean")) => {
            Map::from_iter([("type".to_owned(), json!(name))])
        }
        Some("port") => Map::from_iter([("x-kubernetes-int-or-string".to_owned(), json!(true))]),
        _ => Map::from_iter([("x-kubernetes-preserve-unknown-fields".to_owned(), json!(true))]),
    };
    let description = fields.get("description").and_then(Value::as_str).map(str::to_owned);
    let default = fields.get("default").map(|default| format!("Defaults to {default}."));
    let description: Vec<String> = description.into_iter().chain(default).collect();
    if !description.is_empty() {
        new.insert("description".to_owned(), description.join(" ").into());
    }
    for kept in ["enum", "minItems", "maxItems", "minimum", "maximum", "required"] {
        let value =
            fields.get(kept).filter(|value| new.contains_key("type") && **value != json!([]));
        new.extend(value.map(|value| (kept.to_owned(), value.clone())));
    }
    if let Some(value) = fields.get("const")
        && new.contains_key("type")
    {
        new.insert("enum".to_owned(), json!([value]));
    }
    match new.get("type").and_then(Value::as_str) {
        Some("array") => drop(new.insert("items".to_owned(), structural(&fields["items"]))),
        Some("object") => match fields.get("properties").and_then(Value::as_object) {
            Some(properties) => {
                let properties =
                    properties.iter().map(|(name, schema)| (name.clone(), structural(schema)));
                new.insert("properties".to_owned(), Value::Object(properties.collect()));
            }
            None => {
                let values = fields.get("additionalProperties").filter(|values| values.is_object());
                let values = values
                    .map_or(json!({ "x-kubernetes-preserve-unknown-fields": true }), structural);
                new.insert("additionalProperties".to_owned(), values);
            }
        },
        _ => {}
    }
    new.into()
}

/// Becomes the start of a comment, which the chart removes for the defaults of 0.3.
const STRICT: &str = "STRICT-";

/// Keeps the API server from silently removing null and unknown fields, which would often widen
/// the object. The controller rejects them instead.
fn keep_mistakes(schema: &mut Value) {
    if let Some(items) = schema.get_mut("items") {
        keep_mistakes(items);
    }
    if let Some(values) = schema.get_mut("additionalProperties") {
        values[format!("{STRICT}nullable")] = true.into();
    }
    let Some(properties) = schema.get_mut("properties").and_then(Value::as_object_mut) else {
        return;
    };
    for property in properties.values_mut() {
        keep_mistakes(property);
        property[format!("{STRICT}nullable")] = true.into();
    }
    schema[format!("{STRICT}x-kubernetes-preserve-unknown-fields")] = true.into();
}

/// The single type of a schema; `port` for int-or-string.
fn type_of(fields: &Map<String, Value>) -> Option<&str> {
    let of_value = |value: &Value| match value {
        Value::String(_) => Some("string"),
        Value::Number(_) => Some("integer"),
        _ => None,
    };
    if let Some(name) = fields.get("type").and_then(Value::as_str) {
        return Some(name);
    }
    if let Some(value) = fields.get("const").or_else(|| fields.get("enum")?.get(0)) {
        return of_value(value);
    }
    let alternatives = fields.get("anyOf").or(fields.get("oneOf"))?.as_array()?;
    let mut types: Vec<&str> =
        alternatives.iter().map(|schema| type_of(schema.as_object()?)).collect::<Option<_>>()?;
    types.sort_unstable();
    types.dedup();
    match types.as_slice() {
        ["string"] => Some("string"),
        ["integer", "string"] => Some("port"),
        _ => None,
    }
}

fn definition(info: &KindInfo) -> Value {
    let source = SourceKind::of(&info.name).unwrap();
    let mut spec = structural(&info.schema["properties"]["spec"]);
    match info.name.as_str() {
        "AccessPolicy" => {
            let about = "The service that the policy applies to, in this object's namespace; * for \
                all services there. In Causeway's namespace it may be any SERVICE.NAMESPACE, \
                *.NAMESPACE or *.*.";
            spec["properties"]["service"]["description"] = about.into();
        }
        "Link" | "Federation" => {
            let fields = spec["properties"].as_object_mut().unwrap();
            fields.remove("token").unwrap();
            let secret = json!({
                "type": "string",
                "description": "A Secret in the namespace where Causeway is installed."
            });
            let key = json!({
                "type": "string",
                "description": "The key that holds the invitation. Defaults to \"invitation\"."
            });
            let about = if info.name == "Link" {
                "The Secret with the output of `causeway link invite` from the other cluster. It \
                 is used only to create the link."
            } else {
                "The Secret with the output of `causeway federation invite`. It is used only to \
                 join."
            };
            fields.insert(
                "invitation".to_owned(),
                json!({
                    "type": "object", "required": ["secretName"], "description": about,
                    "properties": { "secretName": secret, "key": key },
                }),
            );
        }
        _ => {}
    }
    if !matches!(info.name.as_str(), "Link" | "Federation") {
        keep_mistakes(&mut spec);
    }
    let text = json!({ "type": "string" });
    let condition = json!({
        "type": "object",
        "required": ["type", "status", "reason", "message", "lastTransitionTime"],
        "properties": {
            "type": text, "status": { "type": "string", "enum": ["True", "False", "Unknown"] },
            "reason": text, "message": text,
            "lastTransitionTime": { "type": "string", "format": "date-time" },
            "observedGeneration": { "type": "integer", "format": "int64" },
        },
    });
    let conditions = json!({
        "type": "array", "items": condition, "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["type"],
    });
    let schema = json!({
        "type": "object",
        "description": info.about,
        "properties": {
            "apiVersion": text, "kind": text, "metadata": { "type": "object" }, "spec": spec,
            "status": { "type": "object", "properties": { "conditions": conditions } },
        },
    });
    let scope = format!("{:?}", stored_kind(&info.name).unwrap().scope());
    let plural = source.plural;
    let singular = info.name.to_lowercase();
    let version = json!({
        "name": "v1", "served": true, "storage": true, "subresources": { "status": {} },
        "additionalPrinterColumns": columns(&info.name), "schema": { "openAPIV3Schema": schema },
    });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {
            "name": format!("{plural}.{}", source.resource().group),
            "labels": { "app.kubernetes.io/part-of": "causeway" },
            "annotations": { "helm.sh/resource-policy": "keep" },
        },
        "spec": {
            "group": source.resource().group,
            "scope": scope,
            "names": {
                "kind": info.name, "listKind": format!("{}List", info.name), "plural": plural,
                "singular": singular, "categories": ["causeway"]
            },
            "versions": [version],
        },
    })
}

#[test]
fn definitions_match_the_document_schemas() {
    // Services use the Kubernetes kind.
    let infos = kinds().into_iter().filter(|info| info.name != "Service");
    let made: Vec<Value> = infos.map(|info| definition(&info)).collect();
    let made: String =
        made.iter().map(|one| format!("---\n{}", serde_saphyr::to_string(one).unwrap())).collect();
    let made = made.replace(STRICT, "#0.3 ");
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/helm/causeway/definitions.yaml");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, &made).unwrap();
    }
    let committed = std::fs::read_to_string(path).unwrap();
    assert!(
        committed == made,
        "definitions.yaml is out of date: run UPDATE_GOLDEN=1 cargo test -p causeway-controller \
         definitions"
    );
}
