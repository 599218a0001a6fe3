//! Flattens token claims into the form that rules match on.

use causeway_model::ClaimName;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The claims of a verified end-user token, keyed by [name](ClaimName). Each has one value, or the
/// elements of an array. Built by [`flatten_claims`].
pub type Claims = BTreeMap<String, Vec<String>>;

/// Flattens the claims of `token`. Numbers and booleans become their JSON text, and `scope` is
/// split on spaces (RFC 8693 section 4.2). Nested claims are named `outer[inner]`. Claims that no
/// rule can name are dropped.
pub fn flatten_claims(token: &Map<String, Value>) -> Claims {
    let mut claims = Claims::new();
    add(&mut claims, None, token);
    claims
}

/// Adds the claims in `found`, nested under `outer`. The JSON parser's depth limit bounds the
/// recursion.
fn add(claims: &mut Claims, outer: Option<&str>, found: &Map<String, Value>) {
    for (own, value) in found {
        let name = outer.map_or_else(|| own.clone(), |outer| format!("{outer}[{own}]"));
        // A name with brackets could impersonate a nested claim.
        if own.contains(['[', ']']) || name.len() > ClaimName::MAX_LEN {
            continue;
        }
        let values = match value {
            Value::Object(inner) => {
                add(claims, Some(&name), inner);
                continue;
            }
            Value::String(scopes) if name == "scope" => {
                scopes.split(' ').filter_map(word).collect()
            }
            Value::Array(values) => values.iter().filter_map(text).collect(),
            value => text(value).into_iter().collect(),
        };
        claims.insert(name, values);
    }
}

fn word(word: &str) -> Option<String> {
    (!word.is_empty()).then(|| word.to_owned())
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn claims(token: &Value) -> Claims {
        flatten_claims(token.as_object().unwrap())
    }

    #[test]
    fn claims_are_flattened_to_strings() {
        let token = json!({
            "sub": "ann",
            "groups": ["a", "b"],
            "scope": "read  write",
            "level": 7,
            "staff": true,
            "mixed": ["a b", 1, null, { "x": "y" }, ["z"]],
            "nothing": null,
            "https://example.org/roles": ["admin"],
            "realm_access": { "roles": ["ops"], "scope": "a b" },
            "resource_access": { "orders.shop": { "roles": ["buyer"] } },
        });
        let expected = [
            ("groups", &["a", "b"][..]),
            ("https://example.org/roles", &["admin"]),
            ("level", &["7"]),
            ("mixed", &["a b", "1"]),
            ("nothing", &[]),
            ("realm_access[roles]", &["ops"]),
            ("realm_access[scope]", &["a b"]),
            ("resource_access[orders.shop][roles]", &["buyer"]),
            ("scope", &["read", "write"]),
            ("staff", &["true"]),
            ("sub", &["ann"]),
        ];
        let texts =
            |values: &[&str]| values.iter().map(|&value| value.to_owned()).collect::<Vec<_>>();
        let found = claims(&token);
        assert_eq!(
            found,
            Claims::from(expected.map(|(name, values)| (name.to_owned(), texts(values))))
        );
        for name in found.keys() {
            assert!(name.parse::<ClaimName>().is_ok(), "no rule can ask for {name}");
        }
    }

    #[test]
    fn ambiguous_and_deeply_nested_claims_are_dropped() {
        let liar = json!({ "a[b]": "x", "a": { "b][c": "x", "[b]": "x" }, "a]": { "b": "x" } });
        assert_eq!(claims(&liar), Claims::new());
        let deep = (0..100).fold(json!({ "a": "x" }), |inner, _| json!({ "x".repeat(40): inner }));
        assert_eq!(claims(&deep), Claims::new());
    }
}
