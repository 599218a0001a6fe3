//! How rules and policies work together.

use super::{Ask, one, rules};
use causeway_model::{PolicyName, PortKey};
use causeway_policy::{AccessOutcome, AccessRequest, Operation};
use serde_json::{Value, json};

fn policy(mode: &str, list: &Value) -> Value {
    json!({ "service": "pay.shop", "mode": mode, "rules": list })
}

fn said(policies: &[Value]) -> (String, Option<String>) {
    let verdict = Ask::new().decide(&rules(policies));
    (verdict.outcome.to_string(), verdict.dry_run.map(|ruling| ruling.to_string()))
}

#[test]
fn the_decision_names_the_deciding_rule() {
    let allow = json!([{ "action": "allow" }]);
    let deny = json!([{ "action": "deny" }]);
    let other =
        json!([{ "action": "deny", "from": [{ "cluster": "phx" }] }, { "action": "allow" }]);
    let enforce = |list: &Value| policy("enforce", list);
    let dry_run = |list: &Value| policy("dry-run", list);
    let foreign = json!({ "service": "db.shop", "rules": [] });
    let wide = json!({ "service": "*.shop", "rules": [] });
    let open = "allowed: no access policy is enforced for the service";
    let closed = "denied: no rule of access policy p0.shop allows it";
    let allowed = |rule: &str| format!("allowed by access policy {rule} (allow)");
    let denied = |rule: &str| format!("denied by access policy {rule} (deny)");
    let rows: Vec<(Vec<Value>, String, Option<String>)> = vec![
        (vec![], open.into(), None),
        (vec![foreign], open.into(), None),
        (vec![wide], closed.into(), None),
        (vec![enforce(&json!([]))], closed.into(), None),
        (vec![enforce(&allow)], allowed("p0.shop rule 0"), None),
        (vec![enforce(&other)], allowed("p0.shop rule 1"), None),
        (vec![enforce(&allow), enforce(&deny)], denied("p1.shop rule 0"), None),
        (vec![enforce(&json!([])), enforce(&allow)], allowed("p1.shop rule 0"), None),
        (vec![dry_run(&deny)], open.into(), Some(denied("p0.shop rule 0"))),
        (vec![dry_run(&json!([]))], open.into(), Some(closed.into())),
        (
            vec![enforce(&allow), dry_run(&json!([]))],
            allowed("p0.shop rule 0"),
            Some(allowed("p0.shop rule 0")),
        ),
        (
            vec![enforce(&allow), dry_run(&deny)],
            allowed("p0.shop rule 0"),
            Some(denied("p1.shop rule 0")),
        ),
        (
            vec![enforce(&json!([])), dry_run(&allow)],
            closed.into(),
            Some(allowed("p1.shop rule 0")),
        ),
    ];
    for (policies, ruling, rehearsed) in rows {
        assert_eq!(said(&policies), (ruling, rehearsed), "{policies:?}");
    }
}

#[test]
fn a_dry_run_reports_only_refusals() {
    let ask = Ask::new();
    let would = |policies: &[Value]| ask.decide(&rules(policies)).dry_run_denial().cloned();
    assert_eq!(
        would(&[policy("dry-run", &json!([]))]),
        Some(AccessOutcome::NotAllowed(vec!["p0.shop".parse().unwrap()]))
    );
    assert_eq!(would(&[policy("dry-run", &json!([{ "action": "allow" }]))]), None);
    assert_eq!(would(&[policy("enforce", &json!([])), policy("dry-run", &json!([]))]), None);
}

#[test]
fn opaque_traffic_fails_closed() {
    let port = PortKey::tcp(80);
    // The rules, whether an opaque stream is allowed, and whether a stream for requests may open.
    let get = json!({ "methods": ["GET"] });
    let rows = [
        (json!([{ "action": "allow" }]), true, true),
        (json!([{ "action": "allow", "to": [{ "ports": [80] }] }]), true, true),
        (json!([{ "action": "allow", "to": [{ "ports": [81] }] }]), false, false),
        (json!([{ "action": "allow", "to": [get] }]), false, true),
        (json!([{ "action": "allow", "to": [{ "ports": [81], "paths": ["/a"] }] }]), false, false),
        (json!([{ "action": "allow", "when": { "claims": { "sub": ["*"] } } }]), false, true),
        (
            json!([{ "action": "allow" }, { "action": "deny", "to": [{ "paths": ["/a"] }] }]),
            false,
            true,
        ),
        (
            json!([
                { "action": "allow" }, { "action": "deny", "when": { "headers": { "x": ["*"] } } }
            ]),
            false,
            true,
        ),
        (
            json!([
                { "action": "allow" },
                { "action": "deny", "to": [{ "ports": [81], "paths": ["/a"] }] }
            ]),
            true,
            true,
        ),
        (
            json!([{ "action": "allow" }, { "action": "deny", "to": [{ "ports": [80] }] }]),
            false,
            false,
        ),
        (
            json!([
                { "action": "allow" },
                { "action": "deny", "from": [{ "cluster": "phx" }], "to": [{ "grpc": ["a/b"] }] }
            ]),
            true,
            true,
        ),
    ];
    let caller = Ask::new().caller;
    for (list, opaque, opening) in rows {
        let rules = one(&list);
        let found = [Operation::Opaque { port }, Operation::Opening { port }]
            .map(|operation| rules.decide(&caller, &operation).is_allowed());
        assert_eq!(found, [opaque, opening], "{list}");
    }
}

#[test]
fn paths_are_inspected_only_if_an_enforced_rule_uses_them() {
    let naming =
        |to: Value| json!([{ "action": "deny", "from": [{ "cluster": "phx" }], "to": [to] }]);
    let rows = [
        (policy("enforce", &json!([{ "action": "allow" }])), false),
        (policy("enforce", &naming(json!({ "methods": ["GET"], "hosts": ["a.shop"] }))), false),
        (policy("enforce", &naming(json!({ "paths": ["/a"] }))), true),
        (policy("enforce", &naming(json!({ "grpc": ["a/b"] }))), true),
        (policy("dry-run", &naming(json!({ "paths": ["/a"] }))), false),
    ];
    for (policy, expected) in rows {
        assert_eq!(rules(std::slice::from_ref(&policy)).reads_paths(), expected, "{policy}");
    }
    // A path that cannot be normalized does not affect rules without paths.
    let get = one(&json!([{ "action": "allow", "to": [{ "methods": ["GET"] }] }]));
    assert!(Ask::http("GET", "/queues/%2f").decide(&get).is_allowed());
}

#[test]
fn rules_see_claims_only_of_issuers_that_their_policy_trusts() {
    let admin = policy(
        "enforce",
        &json!([{ "action": "allow", "when": { "claims": { "groups": ["admin"] } } }]),
    );
    let rules = rules(&[admin.clone(), admin]);
    let ask = Ask::new().with_claim("groups", &["admin"]);
    let names: Vec<PolicyName> = ["p1.shop", "p9.shop"].map(|name| name.parse().unwrap()).into();
    for (believers, expected) in [
        (&names[..], "allowed by access policy p1.shop rule 0 (allow)"),
        (&names[1..], "denied: no rule of the access policies p0.shop, p1.shop allows it"),
    ] {
        let request = AccessRequest::new(&ask.method, &ask.uri, &ask.headers, &ask.claims)
            .trusted_by(believers);
        let verdict = rules.decide(&ask.caller, &Operation::Request { port: ask.port, request });
        assert_eq!(verdict.outcome.to_string(), expected);
    }
    assert!(ask.decide(&rules).is_allowed(), "without names all believe it");
}
