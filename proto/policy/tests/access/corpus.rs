//! Checks the request corpus in `requests.txt`.

use super::{Ask, one};
use causeway_policy::{AccessRequest, Claims};
use http::{HeaderMap, Method, Uri};
use serde_json::json;

const CORPUS: &str = include_str!("requests.txt");

/// Returns the path that is forwarded for a request, or the reason it is refused.
fn forwarded(method: &str, target: &str) -> String {
    // A target that the `http` crate rejects never reaches the policy.
    let Ok(uri) = target.parse::<Uri>() else { return "bad-path".to_owned() };
    let method = method.parse::<Method>().unwrap();
    let headers = HeaderMap::new();
    let claims = Claims::new();
    let request = AccessRequest::new(&method, &uri, &headers, &claims);
    match (request.path(), request.path_error()) {
        (Some(path), _) => path.to_string(),
        (None, Some(why)) => why.reason().as_str().to_owned(),
        (None, None) => "-".to_owned(),
    }
}

#[test]
fn alternative_path_spellings_do_not_bypass_rules() {
    let public = one(&json!([{ "action": "allow", "to": [{ "paths": ["/public/*"] }] }]));
    let admin = one(&json!([
        { "action": "allow" },
        { "action": "deny", "to": [{ "paths": ["/admin", "/admin/*"] }] },
    ]));
    let mut wrong = Vec::new();
    let rows = CORPUS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    for row in rows {
        let columns: Vec<&str> = row.split_whitespace().collect();
        let [method, target, ..] = columns[..] else { panic!("{row}") };
        let path = forwarded(method, target);
        let mut found = vec![method, target, &path];
        let ask = Ask::http(method, target);
        let said = |allowed| if allowed { "yes" } else { "no" };
        found.extend([&public, &admin].map(|rules| said(ask.decide(rules).is_allowed())));
        if found != columns {
            wrong.push(format!("{found:?} instead of {columns:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn an_empty_target_is_a_bad_path() {
    assert_eq!(forwarded("GET", ""), "bad-path");
}
