//! JSON Schema for routes, written by hand because the model crate has no schema support.

mod filters;
mod policies;

use crate::schema::{described_text, list, mapping, number, one_of, text};
use causeway_model::Route;
use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};

pub(super) fn spec(_: &mut SchemaGenerator) -> Schema {
    let caller = mapping(
        &["namespace"],
        json!({ "namespace": text("namespace"), "serviceAccount": text("service account") }),
    );
    let from = list(
        caller,
        0,
        16,
        "The callers that the route applies to; they then ignore routes without from. If \
         omitted, it applies to all callers that no other route names.",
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
            "parentRefs": list(
                parent, 1, 16,
                "The services that the route applies to, each for one port or all ports."
            ),
            "hostnames": list(
                text("host name"), 0, 16,
                "The request hosts that the route applies to; *.a.b matches all subdomains of \
                 a.b. Defaults to all hosts."
            ),
            "rules": list(
                rule(), 1, 64,
                "Each request is handled by the best-matching rule across all routes of the \
                 service, as in the Gateway API. Unmatched requests get 404."
            ),
        },
    })
}

fn rule() -> Value {
    let what = Route::MAX_MATCHES;
    mapping(
        &[],
        json!({
            "name": described_text("name in logs", "The rule's name in logs."),
            "matches": list(
                matches(), 0, 64,
                &format!("The rule applies to requests that match any entry, or to all requests if \
                    omitted. At most {what} per route.")
            ),
            "filters": list(
                filters::rule_filter(), 0, 16,
                "Filters applied to requests and responses, each at most once."
            ),
            "backendRefs": list(
                backend_with_filters(), 0, 16,
                "Weighted backends for the requests. Defaults to the service itself."
            ),
            "timeouts": policies::timeouts(),
            "retry": policies::retry(),
            "hedge": policies::hedge(),
            "rateLimit": policies::rate_limit(),
            "circuitBreaker": policies::circuit_breaker(),
            "sessionAffinity": policies::session_affinity(),
            "adaptiveConcurrency": {
                "type": "boolean", "default": false,
                "description": "Whether to limit concurrent requests to what a backend can handle \
                    without queuing."
            },
        }),
    )
}

fn matches() -> Value {
    let grpc = mapping(
        &[],
        json!({
            "type": one_of(&["Exact", "RegularExpression"]), "service": text("gRPC service"),
            "method": text("method")
        }),
    );
    let path = json!({
        "type": one_of(&["PathPrefix", "Exact", "RegularExpression"]), "value": text("path")
    });
    mapping(
        &[],
        json!({
            "path": mapping(&[], path),
            "method": { "anyOf": [text("HTTP method"), grpc] },
            "headers": list(named_match(), 0, 16, "Header conditions; all must match."),
            "queryParams": list(
                named_match(), 0, 16,
                "Query parameter conditions; all must match."
            ),
        }),
    )
}

/// A condition on a header or query parameter.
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
        json!({
            "name": text("service"), "port": number("port", 1, 65_535), "cluster": text("cluster"),
            "weight": weight
        }),
    )
}

fn backend_with_filters() -> Value {
    let mut backend = backend();
    if let Some(fields) = backend.get_mut("properties").and_then(Value::as_object_mut) {
        let description =
            "Filters for this backend's requests and responses, in addition to the rule's filters.";
        fields.insert("filters".to_owned(), list(filters::backend_filter(), 0, 16, description));
    }
    backend
}
