//! The schema of routes: the types are the model's, which knows no schemas.

mod filters;
mod policies;

use super::RouteSpec;
use causeway_model::Route;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};
use std::borrow::Cow;

impl JsonSchema for RouteSpec {
    fn schema_name() -> Cow<'static, str> {
        "route".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let caller = mapping(
            &["namespace"],
            json!({ "namespace": text("namespace"), "serviceAccount": text("service account") }),
        );
        let from = list(
            caller,
            0,
            16,
            "The callers whose requests it is for. They follow no route that is for all; left out, it is for all that no other route names.",
        );
        let parent = mapping(
            &["name"],
            json!({ "name": text("service"), "port": number("port", 1, 65_535), "from": from }),
        );
        json_schema!({
            "type": "object",
            "required": ["parentRefs", "rules"],
            "additionalProperties": false,
            "properties": {
                "parentRefs": list(parent, 1, 16, "The services whose requests it is for, and of each one port or all."),
                "hostnames": list(text("host name"), 0, 16, "The hosts that it is for, as clients name them; *.a.b is all below a.b. All when it is left out."),
                "rules": list(rule(), 1, 64, "Of all routes of a service one rule takes a request: that with the best match, as in the Gateway API. What none matches gets 404."),
            },
        })
    }
}

fn rule() -> Value {
    let what = Route::MAX_MATCHES;
    mapping(
        &[],
        json!({
            "name": with_description(text("name in logs"), "What logs call it."),
            "matches": list(matches(), 0, 64, &format!("It is for requests that match one of these; for all when it is left out. At most {what} in a route.")),
            "filters": list(filters::rule_filter(), 0, 16, "What is done to requests and answers on their way, each at most once."),
            "backendRefs": list(backend_with_filters(), 0, 16, "Where requests go, by weight; to the service itself when it is left out."),
            "timeouts": policies::timeouts(),
            "retry": policies::retry(),
            "hedge": policies::hedge(),
            "rateLimit": policies::rate_limit(),
            "circuitBreaker": policies::circuit_breaker(),
            "sessionAffinity": policies::session_affinity(),
            "adaptiveConcurrency": { "type": "boolean", "default": false, "description": "Whether a backend gets only as many requests at once as it answers without a queue." },
        }),
    )
}

fn matches() -> Value {
    let grpc = mapping(
        &[],
        json!({ "type": one_of(&["Exact", "RegularExpression"]), "service": text("gRPC service"), "method": text("method") }),
    );
    let path =
        json!({ "type": one_of(&["PathPrefix", "Exact", "RegularExpression"]), "value": text("path") });
    mapping(
        &[],
        json!({
            "path": mapping(&[], path),
            "method": { "anyOf": [text("HTTP method"), grpc] },
            "headers": list(named_match(), 0, 16, "Headers that it has, all of them."),
            "queryParams": list(named_match(), 0, 16, "Parameters of its query, all of them."),
        }),
    )
}

/// A condition on something with a name.
fn named_match() -> Value {
    let kinds = one_of(&["Exact", "RegularExpression", "Present"]);
    mapping(
        &["name"],
        json!({ "type": kinds, "name": text("header or parameter name"), "value": text("value") }),
    )
}

fn backend() -> Value {
    let weight = json!({ "type": "integer", "minimum": 0, "maximum": 1_000_000, "default": 1 });
    mapping(
        &["name"],
        json!({ "name": text("service"), "port": number("port", 1, 65_535), "cluster": text("cluster"), "weight": weight }),
    )
}

fn backend_with_filters() -> Value {
    let mut backend = backend();
    if let Some(fields) = backend.get_mut("properties").and_then(Value::as_object_mut) {
        let description =
            "What is done to the requests that go there, and to their answers, beside what the rule does.";
        fields.insert("filters".to_owned(), list(filters::backend_filter(), 0, 16, description));
    }
    backend
}

#[expect(clippy::needless_pass_by_value, reason = "so that callers can write it in place")]
fn mapping(required: &[&str], properties: Value) -> Value {
    json!({ "type": "object", "required": required, "additionalProperties": false, "properties": properties })
}

#[expect(clippy::needless_pass_by_value, reason = "so that callers can write it in place")]
fn list(items: Value, min: usize, max: usize, description: &str) -> Value {
    json!({ "type": "array", "items": items, "minItems": min, "maxItems": max, "description": description })
}

fn text(title: &str) -> Value {
    json!({ "type": "string", "title": title })
}

fn number(title: &str, min: u32, max: u32) -> Value {
    json!({ "type": "integer", "title": title, "minimum": min, "maximum": max })
}

fn one_of(words: &[&str]) -> Value {
    json!({ "enum": words })
}

/// `schema` with `description`.
fn with_description(mut schema: Value, description: &str) -> Value {
    if let Some(fields) = schema.as_object_mut() {
        fields.insert("description".to_owned(), description.into());
    }
    schema
}

/// `schema` with `default` and `description`.
fn with_default(mut schema: Value, default: Value, description: &str) -> Value {
    if let Some(fields) = schema.as_object_mut() {
        fields.insert("default".to_owned(), default);
    }
    with_description(schema, description)
}
