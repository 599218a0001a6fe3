//! Replaces an invalid route that may restrict its requests, so that no other route gets them.

use super::objects::RULES;
use causeway_model::Route;
use causeway_policy::route::check_route;
use serde_json::{Value, json};

/// The filter that fails requests.
pub(super) const FAULT: &str = "faultInjection";

/// Whether the Gateways of a route are in its namespace.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GatewayOwnership {
    Own,
    /// Other teams use it too.
    Foreign,
}

/// The route that responds with 500 in place of `spec`, if it needs one.
pub(super) fn refusal(spec: &Value, ownership: GatewayOwnership) -> Option<Value> {
    let rules = spec["rules"].as_array()?;
    let mut filters = rules.iter().filter_map(|rule| rule["filters"].as_array()).flatten();
    if spec[RULES].is_null() && !filters.any(|filter| filter.get("externalAuth").is_some()) {
        return None;
    }
    let failure = json!([{ FAULT: { "abort": { "statusCode": 500 } } }]);
    let refuse = |rule: &Value| {
        let given = rule["matches"].as_array().map_or(&[][..], Vec::as_slice);
        let matches = Vec::from_iter(given.iter().filter_map(|one| usable_match(one, ownership)));
        // a rule without matches would get all requests
        (given.is_empty() || !matches.is_empty())
            .then(|| json!({ "matches": matches, "filters": failure }))
    };
    let rules = Vec::from_iter(rules.iter().filter_map(refuse));
    (!rules.is_empty()).then(|| json!({ "hostnames": spec["hostnames"], "rules": rules }))
}

/// `one`, or a wider match if it is invalid. On another team's Gateway, that never has all paths.
fn usable_match(one: &Value, ownership: GatewayOwnership) -> Option<Value> {
    if is_valid(one) {
        return Some(one.clone());
    }
    let path = one["path"]["value"].as_str().unwrap_or_default();
    let prefix = json!({ "type": "PathPrefix", "value": literal_directory(path) });
    let has_own_path = !literal_directory(path).is_empty() || is_literal(path) && path.len() > 1;
    let candidates = [json!({ "path": one["path"] }), json!({ "path": prefix })];
    if has_own_path && let Some(by_path) = candidates.into_iter().find(is_valid) {
        return Some(by_path);
    }
    (ownership == GatewayOwnership::Own).then(|| json!({}))
}

fn is_valid(one: &Value) -> bool {
    let route = json!({ "parentRefs": [{ "name": "a.b" }], "rules": [{ "matches": [one] }] });
    serde_json::from_value::<Route>(route).is_ok_and(|route| check_route(&route).is_empty())
}

fn is_literal(path: &str) -> bool {
    !path.contains(is_special)
}

fn is_special(one: char) -> bool {
    !one.is_ascii_alphanumeric() && !"/-_~".contains(one)
}

/// The whole segments that a path or regular expression starts with.
fn literal_directory(path: &str) -> &str {
    let literal = path.trim_start_matches('^').split(is_special).next().unwrap_or_default();
    literal.rsplit_once('/').map_or("", |(directory, _)| directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_match_takes_no_other_paths_on_a_shared_gateway() {
        let matches = |one: Value, ownership| {
            let spec = json!({ RULES: "{}", "rules": [{ "matches": [one] }] });
            refusal(&spec, ownership).map(|route| route["rules"][0]["matches"][0].clone())
        };
        let path = |kind, value| json!({ "path": { "type": kind, "value": value } });
        let regex = |value| path("RegularExpression", value);
        let with_bad_header = |mut one: Value| {
            one["headers"] = json!([{ "type": "RegularExpression", "name": "a", "value": "(" }]);
            one
        };
        let prefix = |value| path("PathPrefix", value);
        for (one, expected) in [
            (prefix("/"), Some(prefix("/"))),
            (regex("^/admin/v1/(?!x).*"), Some(prefix("/admin/v1"))),
            (with_bad_header(prefix("/admin")), Some(prefix("/admin"))),
            (regex("/(?!x).*"), None),
            (with_bad_header(prefix("/")), None),
            (with_bad_header(regex("/.*")), None),
        ] {
            assert_eq!(matches(one.clone(), GatewayOwnership::Foreign), expected, "{one}");
            assert_eq!(matches(one, GatewayOwnership::Own), expected.or(Some(json!({}))));
        }
    }
}
