//! Access policies.

use super::fixture::*;
use crate::*;
use causeway_model::{AccessMode, AccessPolicy, PolicyName};

const ENFORCE: AccessMode = AccessMode::Enforce;

fn names(r: &Replica, service: &str) -> Vec<String> {
    r.catalog.access_policies_of(&parsed(service)).map(|(name, _)| name.to_string()).collect()
}

#[test]
fn a_policy_is_found_by_its_services_until_it_is_removed() {
    let mut r = Replica::new();
    let set = |name, target| access(name, target, ENFORCE);
    let (_, events) = r.effect(set("a.ops", "web.shop"));
    assert_eq!(events, [CatalogEvent::AccessChanged(parsed("a.ops"))]);
    assert_eq!(r.effect(set("a.ops", "web.shop")).1, [], "nothing new");
    r.ok(set("b.ops", "*.shop"));
    assert_eq!(
        (names(&r, "web.shop"), names(&r, "pay.shop")),
        (vec!["a.ops".into(), "b.ops".into()], vec!["b.ops".into()])
    );
    r.ok(set("a.ops", "db.bank"));
    assert_eq!(
        (names(&r, "web.shop"), names(&r, "db.bank")),
        (vec!["b.ops".to_owned()], vec!["a.ops".to_owned()])
    );
    r.ok(RemoveAccessPolicy { name: parsed("a.ops") });
    assert!(names(&r, "db.bank").is_empty());
    assert_eq!(
        r.refuse(RemoveAccessPolicy { name: parsed("a.ops") }).reason().as_str(),
        "access-policy-unknown"
    );
}

#[test]
fn policies_per_service_are_limited() {
    let mut r = Replica::new();
    let most = AccessPolicy::MAX_PER_SERVICE;
    for n in 1..most {
        let target = if n % 2 == 0 { "web.shop" } else { "*.shop" };
        r.ok(access(&format!("p{n}.ops"), target, ENFORCE));
    }
    r.ok(access("last.ops", "web.shop", ENFORCE));
    for target in ["web.shop", "*.shop"] {
        assert_eq!(
            r.refuse(access("more.ops", target, ENFORCE)).reason().as_str(),
            "limit-reached",
            "{target}"
        );
    }
    r.ok(access("other.ops", "pay.shop", ENFORCE));
    assert_eq!(r.refuse(access("other.ops", "*.shop", ENFORCE)).reason().as_str(), "limit-reached");
    // An existing policy can still be changed, including between a service and a wildcard target.
    r.ok(access("last.ops", "*.shop", ENFORCE));
    r.ok(access("last.ops", "web.shop", AccessMode::DryRun));
}

#[test]
fn a_conditional_change_fails_if_the_policy_changed() {
    let mut r = Replica::new();
    let name: PolicyName = parsed("a.ops");
    let change = |was, mode| ChangeIf {
        was,
        change: access("a.ops", "web.shop", mode).into(),
        status: None,
    };
    r.ok(change(Precondition::AccessPolicy(None), ENFORCE));
    assert_eq!(
        r.refuse(change(Precondition::AccessPolicy(None), AccessMode::DryRun)).reason().as_str(),
        "resource-changed"
    );
    r.ok(change(
        Precondition::AccessPolicy(r.catalog.access_policy(&name).cloned()),
        AccessMode::DryRun,
    ));
    assert_eq!(r.catalog.access_policy(&name).unwrap().mode(), AccessMode::DryRun);
    let body = CommandBody::from(change(Precondition::AccessPolicy(None), ENFORCE));
    assert_eq!(
        (body.number(), body.required_number()),
        (28, 30),
        "who does not know the change cannot read it"
    );
}

#[test]
fn denying_by_a_nested_claim_needs_support_from_all_members() {
    let set = |action: &str, claim: &str| {
        let rule = format!(
            r#"{{ "action": "{action}", "when": {{ "claims": {{ "{claim}": ["x"] }} }} }}"#
        );
        let policy =
            serde_json::from_str(&format!(r#"{{ "service": "web.shop", "rules": [{rule}] }}"#));
        SetAccessPolicy { name: parsed("a.ops"), policy: policy.unwrap() }
    };
    for (set, needs) in [
        (set("deny", "roles"), 30),
        (set("allow", "realm_access[roles]"), 30),
        (set("deny", "realm_access[roles]"), 1003),
    ] {
        let body = CommandBody::from(ChangeIf {
            was: Precondition::AccessPolicy(None),
            change: set.clone().into(),
            status: None,
        });
        assert_eq!(
            (CommandBody::from(set).required_number(), body.required_number()),
            (needs, needs),
            "{body:?}"
        );
    }
    assert!(CommandBody::announced().contains(&1003));
}
