//! Conditions on token claims and headers: each name must have one of its listed values.

use std::collections::BTreeMap;

pub(super) type RequiredValues = BTreeMap<String, Vec<String>>;

/// Requires `name` to have one of `values`. Returns whether the condition can still be met.
pub(super) fn add(all: &mut RequiredValues, name: &str, values: &[&str]) -> bool {
    let values: Vec<String> = values.iter().map(ToString::to_string).collect();
    let known = all.remove(name).unwrap_or_else(|| vec!["*".to_owned()]);
    let any = |values: &Vec<String>| values.iter().any(|value| value == "*");
    let left = if any(&known) {
        values
    } else if any(&values) {
        known
    } else {
        known.into_iter().filter(|value| values.contains(value)).collect()
    };
    let possible = !left.is_empty();
    all.insert(name.to_owned(), left);
    possible
}

/// Rejects patterns. Access policies support only exact values and `*`.
pub(super) fn reject_patterns(values: &[&str]) -> Result<(), &'static str> {
    if values.iter().all(|value| *value == "*" || !(value.starts_with('*') || value.ends_with('*')))
    {
        Ok(())
    } else {
        Err("access policies compare exact values: list them, or write * for any value")
    }
}

/// Converts the request principal `ISSUER/SUBJECT` to claims. The issuer must be in `issuers`.
///
/// # Errors
/// An access policy cannot express it.
pub(super) fn principal(principal: &str, issuers: &[&str]) -> Result<RequiredValues, String> {
    let claims = |issuer: &str, subject: &str| {
        RequiredValues::from([
            ("iss".to_owned(), vec![issuer.to_owned()]),
            ("sub".to_owned(), vec![subject.to_owned()]),
        ])
    };
    if principal == "*" {
        return Ok(claims("*", "*"));
    }
    let found = issuers
        .iter()
        .find_map(|issuer| Some((issuer, principal.strip_prefix(issuer)?.strip_prefix('/')?)));
    match found {
        Some((issuer, subject)) if subject == "*" || !subject.contains('*') => {
            Ok(claims(issuer, subject))
        }
        _ => Err("write ISSUER/SUBJECT or ISSUER/*, with an issuer of a RequestAuthentication in \
            the files"
            .to_owned()),
    }
}

/// Converts the claim `[NAME]` or `[NAME][INNER]` to its name in an access policy.
pub(super) fn claim_name(brackets: &str) -> Option<String> {
    let names = brackets.strip_prefix('[')?.strip_suffix(']')?;
    Some(match names.split_once("][") {
        Some((outer, inner)) => format!("{outer}[{inner}]"),
        None => names.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_on_one_claim_are_combined() {
        let mut all = RequiredValues::new();
        assert!(
            add(&mut all, "iss", &["*"])
                && add(&mut all, "iss", &["a", "b"])
                && add(&mut all, "iss", &["*"])
        );
        assert_eq!(all["iss"], ["a", "b"]);
        assert!(add(&mut all, "iss", &["b", "c"]));
        assert_eq!(all["iss"], ["b"]);
        assert!(!add(&mut all, "iss", &["a"]));
    }

    #[test]
    fn a_request_principal_is_an_issuer_and_a_subject() {
        let issuers = ["https://a.org/x", "b"];
        let parts = |text| {
            principal(text, &issuers)
                .ok()
                .map(|claims| (claims["iss"][0].clone(), claims["sub"][0].clone()))
        };
        let pair = |issuer: &str, subject: &str| Some((issuer.to_owned(), subject.to_owned()));
        assert_eq!(parts("https://a.org/x/ann"), pair("https://a.org/x", "ann"));
        assert_eq!(parts("b/*"), pair("b", "*"));
        assert_eq!(parts("*"), pair("*", "*"));
        for other in ["c/ann", "b/a*", "*/ann", "b"] {
            assert_eq!(parts(other), None, "{other}");
        }
    }

    #[test]
    fn nested_claims_use_brackets() {
        let rows = [
            ("[iss]", Some("iss")),
            ("[a][b]", Some("a[b]")),
            ("[a][b][c]", Some("a[b][c]")),
            ("iss", None),
            ("", None),
        ];
        for (text, expected) in rows {
            assert_eq!(claim_name(text).as_deref(), expected, "{text}");
        }
    }
}
