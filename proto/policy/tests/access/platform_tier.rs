//! No policy of a namespace lifts a rule of the platform, and the platform opens nothing.

use super::{Ask, caller, rules_of};
use causeway_model::{AccessMode, AccessPolicy, EgressPolicy, PortKey};
use causeway_policy::{Caller, EgressRules, EgressVerdict, Operation, OutsideDestination};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

const NAMESPACES: [&str; 3] = ["shop", "bank", "sandbox"];
const PORTS: [u16; 2] = [80, 81];
const HOSTS: [&str; 3] = ["a.test", "b.test", "c.test"];

/// Whether it denies, and the only caller and port that it matches.
type Rule = (bool, Option<&'static str>, Option<u16>);

fn rules() -> impl Strategy<Value = Vec<Rule>> {
    let namespace = prop::option::of(select(&NAMESPACES[..]));
    prop::collection::vec((any::<bool>(), namespace, prop::option::of(select(&PORTS[..]))), 1..4)
}

fn documents(rules: &[Rule], otherwise: &str) -> Value {
    let document = |(denies, from, port): &Rule| {
        json!({
            "action": if *denies { "deny" } else { otherwise },
            "from": from.map(|namespace| json!([{ "namespace": namespace }])),
            "to": port.map(|port| json!([{ "ports": [port] }])),
        })
    };
    rules.iter().map(document).collect()
}

/// What the manual says about one platform policy. A caller without a sidecar has no namespace.
fn denies(rules: &[Rule], from: Option<&str>, to: u16) -> bool {
    let first = rules.iter().find(|(denies, namespace, port)| {
        let is_caller = from.map_or(*denies, |from| namespace.is_none_or(|one| one == from));
        is_caller && port.is_none_or(|port| port == to)
    });
    first.is_some_and(|(denies, ..)| *denies)
}

fn namespace_policy() -> impl Strategy<Value = Value> {
    let server = json!({ "protocol": "HTTP", "backendRef": { "name": "pay.shop", "port": 80 } });
    let check = prop::option::of(Just(json!({ "server": server })));
    let everyone =
        json!([{ "action": "allow", "from": [{ "cidr": "0.0.0.0/0" }, { "namespace": "*" }] }]);
    let rules = prop_oneof![rules().prop_map(|rules| documents(&rules, "allow")), Just(everyone)];
    (select(&["pay.shop", "*.shop"][..]), select(&["enforce", "dry-run"][..]), rules, check)
        .prop_map(|(service, mode, rules, check)| {
            json!({ "service": service, "mode": mode, "rules": rules, "externalAuth": check })
        })
}

fn egress_rules() -> impl Strategy<Value = Vec<(&'static str, bool)>> {
    prop::collection::vec((select(&HOSTS[..]), any::<bool>()), 0..3)
}

fn egress_policy(tier: &str, rules: &[(&str, bool)]) -> EgressPolicy {
    let rule = |(host, has_exit): &(&str, bool)| {
        let exit = has_exit.then(|| format!("exit.{tier}"));
        json!({ "hosts": [host], "via": exit })
    };
    let allow: Value = rules.iter().map(rule).collect();
    serde_json::from_value(json!({ "tier": tier, "allNamespaces": true, "allow": allow })).unwrap()
}

proptest! {
    #[test]
    fn a_call_is_allowed_exactly_if_the_platform_passes_it_and_the_namespace_allows_it(
        platform in prop::collection::vec((rules(), any::<bool>()), 1..3),
        own in prop::collection::vec(namespace_policy(), 0..4),
        from in prop::option::of(select(&NAMESPACES[..])),
        port in select(&PORTS[..]),
    ) {
        let mut all = own.clone();
        for (rules, is_selected) in &platform {
            let exclude = if *is_selected { "bank" } else { "sh*" };
            let namespaces = json!({ "include": ["*"], "exclude": [exclude] });
            let rules = documents(rules, "pass");
            all.push(json!({
                "service": "*.*", "tier": "platform", "namespaces": namespaces, "rules": rules
            }));
        }
        let caller = match from {
            Some(namespace) => caller(&format!("spiffe://iad.mesh/ns/{namespace}/sa/web")),
            None => Caller::unauthenticated([10, 0, 0, 1].into()),
        };
        let is_denied =
            platform.iter().any(|(rules, applies)| *applies && denies(rules, from, port));
        let ask = Ask { caller, port: PortKey::tcp(port), ..Ask::new() };
        let allowed = |policies: &[Value]| {
            let rules = rules_of("pay.shop", policies);
            let opaque = rules.decide(&ask.caller, &Operation::Opaque { port: ask.port });
            [ask.decide(&rules).is_allowed(), opaque.is_allowed()]
        };
        prop_assert_eq!(allowed(&all), allowed(&own).map(|allowed| allowed && !is_denied));
    }

    #[test]
    fn a_namespace_can_only_narrow_the_egress_of_the_platform(
        platform in egress_rules(),
        own in prop::option::of(egress_rules()),
        host in select(&HOSTS[..]),
    ) {
        let mut policies = vec![egress_policy("platform", &platform)];
        policies.extend(own.iter().map(|rules| egress_policy("namespace", rules)));
        let named = |policy: EgressPolicy| ("a.b".parse().unwrap(), policy.into());
        let policies: Vec<_> = policies.into_iter().map(named).collect();
        let to = OutsideDestination {
            addr: ([192, 0, 2, 1], 443).into(),
            names: vec![host.into()],
            stated: None,
            search: Default::default(),
        };
        let verdict = EgressRules { policies: &policies, mode: AccessMode::Enforce }.decide(&to);
        let lists = |rules: &Vec<(&str, bool)>| rules.iter().any(|(listed, _)| *listed == host);
        let is_allowed = lists(&platform) && own.as_ref().is_none_or(lists);
        prop_assert_eq!(verdict != EgressVerdict::Refused, is_allowed);
        if is_allowed && platform.contains(&(host, true)) {
            let exit = "exit.platform".parse().unwrap();
            prop_assert_eq!(verdict, EgressVerdict::Via(&exit));
        }
    }
}

#[test]
fn fields_of_the_other_tier_are_rejected() {
    let rule = |action: &str| json!([{ "action": action }]);
    let when = json!([{ "action": "deny", "when": { "headers": { "x": ["y"] } } }]);
    for (spec, expected) in [
        (json!({ "rules": rule("pass") }), "only the platform tier"),
        (json!({ "namespaces": { "include": ["a"] } }), "needs `tier: platform`"),
        (json!({ "tier": "platform", "rules": rule("allow") }), "use pass"),
        (json!({ "tier": "platform" }), "denies nothing"),
        (json!({ "tier": "platform", "rules": when }), "without a tier"),
    ] {
        let mut spec = spec;
        spec["service"] = "*.*".into();
        let error = serde_json::from_value::<AccessPolicy>(spec).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
