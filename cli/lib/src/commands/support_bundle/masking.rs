//! Removes secrets from a support bundle.

use serde_json::Value;

const MASK: &str = "***";
/// Fields that may hold a secret. `value` is that of a header or query parameter in a route.
const SECRET_FIELDS: [&str; 6] = ["value", "token", "credential", "secret", "password", "jwks"];
/// Fields that map names to values which may be secret.
const SECRET_MAPS: [&str; 2] = ["headers", "claims"];
/// How join tokens, link tokens, credentials and JWTs start.
const SECRET_PREFIXES: [&str; 6] = ["cwf1_", "cwj1_", "cwl1_", "cwo1_", "cwp1_", "eyJ"];

/// Masks the fields that may hold secrets, and in all other text `credential`, anything that looks
/// like a token, and the user and query of URLs.
pub(super) fn mask(value: &mut Value, credential: &str) {
    mask_field("", value, credential);
}

fn mask_field(name: &str, value: &mut Value, credential: &str) {
    match value {
        Value::String(text) => *text = mask_text(&text.replace(credential, MASK)),
        Value::Array(items) => items.iter_mut().for_each(|item| mask_field("", item, credential)),
        Value::Object(fields) => {
            for (key, field) in fields {
                let is_path_match = name == "path" && key == "value";
                let is_secret = SECRET_MAPS.contains(&name) || SECRET_FIELDS.contains(&&**key);
                if is_secret && !is_path_match && !field.is_null() {
                    *field = MASK.into();
                } else {
                    mask_field(key, field, credential);
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn mask_text(text: &str) -> String {
    text.split(' ').map(mask_word).collect::<Vec<_>>().join(" ")
}

fn mask_word(word: &str) -> String {
    let token = SECRET_PREFIXES.iter().filter_map(|prefix| word.find(prefix));
    let query = word.find('/').and_then(|slash| Some(slash + word[slash..].find('?')? + 1));
    let word = match token.chain(query).min() {
        Some(secret) => format!("{}{MASK}", &word[..secret]),
        None => word.to_owned(),
    };
    let Some((scheme, rest)) = word.split_once("://") else { return word };
    match rest.split('/').next().and_then(|authority| authority.rfind('@')) {
        Some(at) => format!("{scheme}://{MASK}{}", &rest[at..]),
        None => word,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn secrets_are_masked_and_the_rest_is_kept() {
        let document = |secret: &str, jwt: &str, values: Value| {
            json!({
                "matches": [{
                    "path": { "type": "PathPrefix", "value": "/pay" },
                    "headers": [{ "name": "x-key", "value": secret }],
                }],
                "when": { "headers": { "x-key": values } },
                "jwksUri": format!("https://{secret}@keys.example/jwks?{secret}"),
                "detail": format!("GET /reset/{jwt} by spiffe://a/ns/b/sa/c: is it down?"),
                "token": null,
            })
        };
        let mut bundle = document("u:p", "eyJhbGciOi.e30.c2ln", json!(["a", "b"]));
        bundle["error"] = "sent own-credential and cwj1_abc".into();
        mask(&mut bundle, "own-credential");
        let mut expected = document(MASK, MASK, MASK.into());
        expected["error"] = "sent *** and ***".into();
        assert_eq!(bundle, expected);
    }
}
