//! Hints about the expected format of string fields, for type errors.

use crate::kinds::KINDS;
use causeway_api::DocumentError;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// Cached schema of each kind. Building one takes longer than decoding a document.
static SCHEMAS: LazyLock<BTreeMap<&'static str, Value>> =
    LazyLock::new(|| KINDS.iter().map(|kind| (kind.name(), kind.info().schema)).collect());

/// Example values, by schema title.
const EXAMPLES: [(&str, &str); 13] = [
    ("SPIFFE ID", "spiffe://iad.mesh/ns/shop/sa/web"),
    ("cluster", "phx"),
    ("cluster name", "phx"),
    ("duration", "500ms, 30s or 1m 30s"),
    ("gRPC method", "shop.v1.Orders/Create"),
    ("header name", "x-tenant"),
    ("host", "shop.example.com"),
    ("host name", "shop.example.com"),
    ("method", "GET"),
    ("namespace", "shop"),
    ("path", "/orders"),
    ("port", "80, 80/http or 53/udp"),
    ("service", "orders.shop"),
];

/// Rewrites each "expected text" error to name the format of its field.
pub(crate) fn add_to(errors: &mut [DocumentError]) {
    for error in errors.iter_mut().filter(|error| error.rule.ends_with("expected text")) {
        if let Some(hint) = error.kind.as_deref().and_then(|kind| string_hint(kind, &error.path)) {
            error.rule = hint;
        }
    }
}

/// Returns a hint for the field at `path` in a document of `kind`, if its schema has a title.
fn string_hint(kind: &str, path: &str) -> Option<String> {
    let schema = path.split(['.', '[']).try_fold(SCHEMAS.get(kind)?, step)?;
    let title = schema.get("title")?.as_str()?;
    let example = EXAMPLES.iter().find(|(known, _)| *known == title);
    let example = example.map(|(_, example)| format!(", for example {example}"));
    Some(format!("expected the {title} as text{}", example.unwrap_or_default()))
}

/// Returns the schema of a field, or of the list items if `step` is an index.
fn step<'a>(schema: &'a Value, step: &str) -> Option<&'a Value> {
    if step.ends_with(']') { schema.get("items") } else { schema.get("properties")?.get(step) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_are_found_by_path() {
        let port = "expected the port as text, for example 80, 80/http or 53/udp";
        assert_eq!(string_hint("Service", "spec.ports[3]").as_deref(), Some(port));
        let duration = string_hint("Route", "spec.rules[0].timeouts.request").unwrap();
        assert!(duration.contains("the duration as text, for example 500ms"), "{duration}");
        for (kind, path) in
            [("Service", "spec.colour"), ("Service", "spec"), ("Colour", "spec.ports[0]")]
        {
            assert_eq!(string_hint(kind, path), None, "{kind} {path}");
        }
    }
}
