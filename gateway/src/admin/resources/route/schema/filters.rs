//! Filters.

use super::{backend, list, mapping, named_match, number, one_of, text, with_default, with_description};
use serde_json::{Map, Value, json};

/// One of those that a rule can have.
pub(super) fn rule_filter() -> Value {
    filter(&[
        ("RequestHeaderModifier", "requestHeaderModifier", headers("Headers of the request.")),
        ("ResponseHeaderModifier", "responseHeaderModifier", headers("Headers of the answer.")),
        ("URLRewrite", "urlRewrite", rewrite()),
        ("RequestRedirect", "requestRedirect", redirect()),
        ("RequestMirror", "requestMirror", mirror()),
        ("FaultInjection", "faultInjection", fault()),
        ("CORS", "cors", cors()),
    ])
}

/// One of those that a backend can have.
pub(super) fn backend_filter() -> Value {
    filter(&[
        ("RequestHeaderModifier", "requestHeaderModifier", headers("Headers of the request.")),
        ("ResponseHeaderModifier", "responseHeaderModifier", headers("Headers of the answer.")),
        ("URLRewrite", "urlRewrite", rewrite()),
        ("RequestMirror", "requestMirror", mirror()),
    ])
}

/// One of `kinds`, each with its type, its field and what that holds.
fn filter(kinds: &[(&str, &str, Value)]) -> Value {
    let types: Vec<&str> = kinds.iter().map(|(name, ..)| *name).collect();
    let mut fields = Map::from_iter([(
        "type".to_owned(),
        with_description(one_of(&types), "Which field follows; it may be left out."),
    )]);
    fields.extend(kinds.iter().map(|(_, field, schema)| ((*field).to_owned(), schema.clone())));
    mapping(&[], fields.into())
}

fn rewrite() -> Value {
    let fields = json!({ "hostname": text("host name"), "path": path() });
    with_description(mapping(&[], fields), "Another host or path for the server.")
}

fn cors() -> Value {
    let fields = json!({
        "allowOrigins": list(text("origin"), 0, 64, "Where scripts may come from: https://shop.example, https://*.shop.example or *."),
        "allowMethods": list(text("method"), 0, 16, "Methods beside GET, HEAD and POST; * for all."),
        "allowHeaders": list(text("header name"), 0, 64, "Headers that they may send; * for all."),
        "exposeHeaders": list(text("header name"), 0, 64, "Headers of answers that they may read; * for all."),
        "allowCredentials": { "type": "boolean", "default": false, "description": "Whether cookies may go along." },
        "maxAge": with_default(number("seconds", 1, i32::MAX as u32), json!(5), "How long browsers may remember this."),
    });
    with_description(
        mapping(&[], fields),
        "What browsers are told of scripts from elsewhere. Their questions are answered here.",
    )
}

fn headers(description: &str) -> Value {
    let pair = || mapping(&["name", "value"], json!({ "name": text("header name"), "value": text("value") }));
    let fields = json!({
        "set": list(pair(), 0, 16, "In place of what was there."),
        "add": list(pair(), 0, 16, "Beside what was there."),
        "remove": list(text("header name"), 0, 16, "What is taken away."),
    });
    with_description(mapping(&[], fields), description)
}

fn path() -> Value {
    let kinds = one_of(&["ReplaceFullPath", "ReplacePrefixMatch"]);
    mapping(
        &[],
        json!({ "type": kinds, "replaceFullPath": text("path"), "replacePrefixMatch": text("path") }),
    )
}

fn redirect() -> Value {
    let status = json!({ "enum": [301, 302, 303, 307, 308] });
    let fields = json!({
        "scheme": one_of(&["http", "https"]),
        "hostname": text("host name"),
        "path": path(),
        "port": number("port", 1, 65_535),
        "statusCode": with_default(status, json!(302), "The status of the answer."),
    });
    with_description(
        mapping(&[], fields),
        "An answer that sends the client elsewhere; what is left out stays as it was asked for.",
    )
}

fn mirror() -> Value {
    let fields = json!({ "backendRef": backend(), "percent": percent() });
    with_description(
        mapping(&["backendRef"], fields),
        "A copy of requests, whose answers nobody sees. There may be 4.",
    )
}

fn fault() -> Value {
    let delay = mapping(&["duration"], json!({ "percent": percent(), "duration": text("duration") }));
    let status = number("HTTP status", 400, 599);
    let abort = mapping(
        &[],
        json!({ "percent": percent(), "statusCode": status, "grpcStatus": text("gRPC status") }),
    );
    let fields = json!({
        "delay": with_description(delay, "Requests that wait before they go on."),
        "abort": with_description(abort, "Requests that are answered with an error."),
        "headers": list(named_match(), 0, 16, "Only requests with all of these headers are troubled."),
    });
    with_description(mapping(&[], fields), "Trouble made on purpose.")
}

fn percent() -> Value {
    json!({ "type": "number", "title": "percent", "minimum": 0, "maximum": 100, "default": 100 })
}
