//! JSON Schema for route filters.

use super::{backend, named_match};
use crate::schema::{list, mapping, number, one_of, text, with_default, with_description};
use serde_json::{Map, Value, json};

/// The filter types that a backend can have, too.
const BACKEND_TYPES: [&str; 4] =
    ["RequestHeaderModifier", "ResponseHeaderModifier", "URLRewrite", "RequestMirror"];

/// A filter on a rule.
pub(super) fn rule_filter() -> Value {
    filter(|_| true)
}

/// A filter on a backend.
pub(super) fn backend_filter() -> Value {
    filter(|name| BACKEND_TYPES.contains(&name))
}

/// A filter of one of the types that `allows` accepts.
fn filter(allows: fn(&str) -> bool) -> Value {
    let (mut types, mut fields) = (Vec::new(), Map::new());
    for (name, field, schema) in [
        ("RequestHeaderModifier", "requestHeaderModifier", headers("Modifies request headers.")),
        ("ResponseHeaderModifier", "responseHeaderModifier", headers("Modifies response headers.")),
        ("URLRewrite", "urlRewrite", rewrite()),
        ("RequestRedirect", "requestRedirect", redirect()),
        ("RequestMirror", "requestMirror", mirror()),
        ("FaultInjection", "faultInjection", fault()),
        ("CORS", "cors", cors()),
    ] {
        if allows(name) {
            types.push(name);
            fields.insert(field.to_owned(), schema);
        }
    }
    let description = "The filter type, matching the field that is set. Optional.";
    fields.insert("type".to_owned(), with_description(one_of(&types), description));
    mapping(&[], fields.into())
}

fn rewrite() -> Value {
    let fields = json!({ "hostname": text("host name"), "path": path() });
    with_description(mapping(&[], fields), "Rewrites the host or path sent to the server.")
}

fn cors() -> Value {
    let fields = json!({
        "allowOrigins": list(
            text("origin"), 0, 64,
            "Allowed origins: https://shop.example, https://*.shop.example or *."
        ),
        "allowMethods": list(
            text("method"), 0, 16,
            "Allowed methods in addition to GET, HEAD and POST; * for all."
        ),
        "allowHeaders": list(
            text("header name"), 0, 64,
            "Request headers that scripts may send; * for all."
        ),
        "exposeHeaders": list(
            text("header name"), 0, 64,
            "Response headers that scripts may read; * for all."
        ),
        "allowCredentials": {
            "type": "boolean", "default": false,
            "description": "Whether requests may include credentials such as cookies."
        },
        "maxAge": with_default(
            number("seconds", 1, i32::MAX as u32), json!(5),
            "How long browsers may cache a preflight response."
        ),
    });
    with_description(
        mapping(&[], fields),
        "Cross-origin resource sharing. The sidecar responds to preflight requests itself.",
    )
}

fn headers(description: &str) -> Value {
    let pair = || {
        mapping(&["name", "value"], json!({ "name": text("header name"), "value": text("value") }))
    };
    let fields = json!({
        "set": list(pair(), 0, 16, "Headers to set, replacing existing values."),
        "add": list(pair(), 0, 16, "Headers to add, keeping existing values."),
        "remove": list(text("header name"), 0, 16, "Headers to remove."),
    });
    with_description(mapping(&[], fields), description)
}

fn path() -> Value {
    let kinds = one_of(&["ReplaceFullPath", "ReplacePrefixMatch"]);
    mapping(
        &[],
        json!({
            "type": kinds, "replaceFullPath": text("path"), "replacePrefixMatch": text("path")
        }),
    )
}

fn redirect() -> Value {
    let status = json!({ "enum": [301, 302, 303, 307, 308] });
    let fields = json!({
        "scheme": one_of(&["http", "https"]),
        "hostname": text("host name"),
        "path": path(),
        "port": number("port", 1, 65_535),
        "statusCode": with_default(status, json!(302), "The response status."),
    });
    with_description(
        mapping(&[], fields),
        "Responds with a redirect. Omitted parts are taken from the request.",
    )
}

fn mirror() -> Value {
    let fields = json!({ "backendRef": backend(), "percent": percent() });
    with_description(
        mapping(&["backendRef"], fields),
        "Mirrors requests to another backend and discards the responses. At most 4 mirrors.",
    )
}

fn fault() -> Value {
    let delay =
        mapping(&["duration"], json!({ "percent": percent(), "duration": text("duration") }));
    let status = number("HTTP status", 400, 599);
    let abort = mapping(
        &[],
        json!({ "percent": percent(), "statusCode": status, "grpcStatus": text("gRPC status") }),
    );
    let fields = json!({
        "delay": with_description(delay, "Delays requests."),
        "abort": with_description(abort, "Fails requests with an error response."),
        "headers": list(
            named_match(), 0, 16,
            "Only requests with all of these headers are affected."
        ),
    });
    with_description(mapping(&[], fields), "Injects faults, for testing.")
}

fn percent() -> Value {
    json!({ "type": "number", "title": "percent", "minimum": 0, "maximum": 100, "default": 100 })
}
