//! Warnings in API responses: input that was accepted but is probably a mistake.

use crate::output;
use causeway_api::ApiWarning;
use serde::Deserialize;
use std::collections::BTreeSet;

/// The `warnings` field of a response.
#[derive(Default, Deserialize)]
struct ResponseWarnings {
    #[serde(default)]
    warnings: Vec<ApiWarning>,
}

/// A single response object or a list of them.
#[derive(Deserialize)]
#[serde(untagged)]
enum WarningsBody {
    One(ResponseWarnings),
    List(Vec<ResponseWarnings>),
}

/// Prints the warnings in `body` to standard error.
pub(super) fn show(body: &[u8]) {
    warnings(body).iter().for_each(|warning| output::warn(warning));
}

/// Collects the distinct warnings. Each item of a list repeats the request's warnings.
fn warnings(body: &[u8]) -> BTreeSet<String> {
    const FIELD: &[u8] = b"\"warnings\"";
    // Skip parsing when possible: warnings are rare and some responses are large.
    if !body.windows(FIELD.len()).any(|part| part == FIELD) {
        return BTreeSet::new();
    }
    let responses = match serde_json::from_slice(body) {
        Ok(WarningsBody::One(one)) => vec![one],
        Ok(WarningsBody::List(list)) => list,
        Err(_) => Vec::new(),
    };
    responses
        .into_iter()
        .flat_map(|response| response.warnings)
        .map(|warning| warning.message)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_extracted_from_objects_and_lists() {
        let warning = r#"{"reason":"name-unknown","path":"to","name":"phz",
            "closest":"phx","message":"no phz"}"#;
        let one = format!(r#"{{"service":"a.b","warnings":[{warning}]}}"#);
        assert_eq!(warnings(one.as_bytes()), ["no phz".to_owned()].into());
        assert_eq!(warnings(format!("[{one},{one}]").as_bytes()), ["no phz".to_owned()].into());
        for none in ["{}", "[]", "[1]", r#"{"warnings":1}"#, r#"{"documents":[{"warnings":[]}]}"#] {
            assert!(warnings(none.as_bytes()).is_empty(), "{none}");
        }
    }
}
