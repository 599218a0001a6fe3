//! Conversion of AuthorizationPolicies to access policies.

use crate::finding::FindingEffect;
use crate::{Conversion, IstioSettings, convert};
use serde_json::{Value, json};

fn policy(name: &str, spec: &Value) -> Value {
    json!({
        "apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy",
        "metadata": { "name": name, "namespace": "shop" },
        "spec": spec,
    })
}

fn service(name: &str, target: u16) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": name, "namespace": "shop" },
        "spec": { "selector": { "app": name }, "ports": [{ "port": 80, "targetPort": target }] },
    })
}

fn of(name: &str, mut spec: Value) -> Value {
    spec["selector"] = json!({ "matchLabels": { "app": name } });
    spec
}

fn converted(manifests: &[Value]) -> Conversion {
    let services = [service("orders", 8080), service("pay", 80)];
    convert(&[manifests, &services].concat(), &IstioSettings::default())
}

/// Summarizes each document as its name, service and rules.
fn shown(conversion: &Conversion) -> Vec<Value> {
    let show = |document: &crate::ConvertedDocument| {
        json!([document.name, document.spec["service"], document.spec["rules"]])
    };
    conversion.documents.iter().map(show).collect()
}

/// Istio admits clients without a sidecar too.
fn every_client() -> Value {
    json!([{ "trustDomain": "*" }, { "cidr": "0.0.0.0/0" }, { "cidr": "::/0" }])
}

/// Converts a policy for `orders` with these rules and returns the resulting rules.
fn rules(rules: &Value) -> Value {
    let conversion = converted(&[policy("a", &of("orders", json!({ "rules": rules })))]);
    let [document] = &conversion.documents[..] else { panic!("{conversion:?}") };
    document.spec["rules"].clone()
}

#[test]
fn an_empty_policy_allows_nothing_and_an_empty_rule_everything() {
    let allow = |rules: Value| json!(["a", "*.shop", rules]);
    assert_eq!(shown(&converted(&[policy("a", &json!({}))])), [allow(json!([]))]);
    assert_eq!(
        shown(&converted(&[policy("a", &json!({ "rules": [{}] }))])),
        [allow(json!([{ "action": "allow", "from": every_client() }]))]
    );
    let denies_nobody = converted(&[policy("a", &json!({ "action": "DENY" }))]);
    assert_eq!(
        (denies_nobody.documents.len(), denies_nobody.findings[0].effect),
        (0, FindingEffect::Note)
    );
}

#[test]
fn from_to_and_when_are_converted() {
    let source = |source: Value| json!([{ "from": [{ "source": source }] }]);
    let operation = |operation: Value| json!([{ "to": [{ "operation": operation }] }]);
    let rows = [
        (
            source(json!({
                "principals": ["cluster.local/ns/shop/sa/web"], "namespaces": ["shop", "bank"]
            })),
            json!([
                { "action": "allow", "from": [{ "namespace": "shop", "serviceAccount": "web" }] }
            ]),
        ),
        // No client matches both conditions.
        (
            source(
                json!({ "principals": ["cluster.local/ns/shop/sa/web"], "namespaces": ["bank"] }),
            ),
            json!([]),
        ),
        (
            operation(json!({
                "methods": ["GET"], "paths": ["/a", "/b/*"], "hosts": ["a.org", "a.org:*"]
            })),
            json!([
                {
                    "action": "allow", "from": every_client(),
                    "to": [{ "methods": ["GET"], "paths": ["/a", "/b/*"], "hosts": ["a.org"] }]
                }
            ]),
        ),
        // Istio uses the pod port, not the Service port.
        (
            operation(json!({ "ports": ["8080"] })),
            json!([{ "action": "allow", "from": every_client(), "to": [{ "ports": [80] }] }]),
        ),
        (operation(json!({ "ports": ["80"] })), json!([])),
        // Plain TCP connections have no method, so they must not match.
        (
            operation(json!({ "methods": ["*"] })),
            json!([{ "action": "allow", "from": every_client(), "to": [{ "paths": ["/*"] }] }]),
        ),
        (
            json!([
                {
                    "when": [
                        { "key": "request.headers[X-Team]", "values": ["a", "b"] },
                        { "key": "source.namespace", "values": ["dev"] }
                    ]
                }
            ]),
            json!([
                {
                    "action": "allow", "from": [{ "namespace": "dev" }],
                    "when": { "headers": { "x-team": ["a", "b"] } }
                }
            ]),
        ),
    ];
    for (given, expected) in rows {
        assert_eq!(rules(&given), expected, "{given}");
    }
}

#[test]
fn a_partial_segment_prefix_never_widens_access() {
    let spec = |action: &str| {
        json!({
            "action": action, "rules": [{ "to": [{ "operation": { "paths": ["/info*"] } }] }]
        })
    };
    let allowed = converted(&[policy("a", &spec("ALLOW"))]);
    assert_eq!(
        allowed.documents[0].spec["rules"][0]["to"],
        json!([{ "paths": ["/info", "/info/*"] }])
    );
    assert_eq!(allowed.findings[0].effect, FindingEffect::LeftOut);
    let denied = converted(&[policy("a", &spec("DENY"))]);
    assert_eq!((denied.documents.len(), denied.findings[0].effect), (0, FindingEffect::Refused));
}

#[test]
fn deny_policies_allow_others_unless_an_allow_policy_exists() {
    let deny = json!({
        "action": "DENY", "rules": [{ "from": [{ "source": { "namespaces": ["dev"] } }] }]
    });
    let allow = json!({ "rules": [{ "from": [{ "source": { "namespaces": ["web"] } }] }] });
    let denied = json!({ "action": "deny", "from": [{ "namespace": "dev" }] });
    let everybody = json!({ "action": "allow", "from": every_client() });
    let allowed = json!([{ "action": "allow", "from": [{ "namespace": "web" }] }]);
    let open = json!([denied, everybody]);

    assert_eq!(shown(&converted(&[policy("d", &deny)])), [json!(["d", "*.shop", open])]);
    assert_eq!(
        shown(&converted(&[policy("d", &of("pay", deny.clone()))])),
        [json!(["d", "pay.shop", open])]
    );
    // The allow policy covers the same services.
    let both = [policy("a", &allow), policy("d", &deny)];
    assert_eq!(
        shown(&converted(&both)),
        [json!(["a", "*.shop", allowed]), json!(["d", "*.shop", [denied]])]
    );
    // The allow policy covers only some of the services. The others stay open.
    let some = [policy("a", &of("pay", allow.clone())), policy("d", &deny)];
    let expected = [
        json!(["a", "pay.shop", allowed]),
        json!(["d", "*.shop", [denied]]),
        json!(["d-orders", "orders.shop", [everybody]]),
    ];
    assert_eq!(shown(&converted(&some)), expected);
    // The allow policy covers different services.
    let others = [policy("a", &of("pay", allow.clone())), policy("d", &of("orders", deny.clone()))];
    assert_eq!(shown(&converted(&others))[1], json!(["d", "orders.shop", open]));
    // The allow policy cannot be converted, so nothing is opened.
    let unclear = [policy("a", &of("unknown", allow)), policy("d", &deny)];
    assert_eq!(shown(&converted(&unclear)), [json!(null); 0]);
}

#[test]
fn a_negated_deny_rule_becomes_an_allow_rule() {
    let deny = json!({
        "action": "DENY", "rules": [{ "from": [{ "source": { "notNamespaces": ["web"] } }] }]
    });
    let allowed = json!(["d", "*.shop", [{ "action": "allow", "from": [{ "namespace": "web" }] }]]);
    assert_eq!(shown(&converted(&[policy("d", &deny)])), [allowed]);
    // Combined with an allow policy, the result would allow whatever either one allows.
    let both = converted(&[policy("d", &deny), policy("a", &json!({ "rules": [{}] }))]);
    assert_eq!(
        shown(&both),
        [json!(["a", "*.shop", [{ "action": "allow", "from": every_client() }]])]
    );
    assert_eq!(both.findings[0].effect, FindingEffect::Refused);
}

#[test]
fn claims_need_a_known_issuer() {
    let rule = json!({
        "from": [
            { "source": { "requestPrincipals": ["https://a.org/ann"] } },
            { "source": { "namespaces": ["web"] } }
        ]
    });
    let policy = policy("a", &json!({ "rules": [rule] }));
    assert_eq!(converted(std::slice::from_ref(&policy)).documents, []);
    let issuer = json!({ "issuer": "https://a.org", "jwksUri": "https://a.org/keys" });
    let authentication = json!({
        "apiVersion": "security.istio.io/v1", "kind": "RequestAuthentication",
        "metadata": { "name": "a", "namespace": "shop" },
        "spec": { "jwtRules": [issuer] },
    });
    let conversion = converted(&[policy, authentication]);
    assert_eq!(
        (&conversion.documents[0].spec["jwt"], conversion.findings.len()),
        (&json!([issuer]), 0)
    );
    let expected = json!([
        { "action": "allow", "from": [{ "namespace": "web" }] },
        {
            "action": "allow", "from": every_client(),
            "when": { "claims": { "iss": ["https://a.org"], "sub": ["ann"] } }
        },
    ]);
    assert_eq!(conversion.documents[0].spec["rules"], expected);
}

#[test]
fn an_unconvertible_policy_is_refused_as_a_whole() {
    let good = json!({ "from": [{ "source": { "namespaces": ["web"] } }] });
    let rows = [
        (
            json!({ "from": [{ "source": { "ipBlocks": ["10.0.0.0/8"] } }] }),
            "from[0].source.ipBlocks",
        ),
        (
            json!({ "from": [{ "source": { "namespaces": ["a"], "notPrincipals": ["b"] } }] }),
            "from[0].source.notPrincipals",
        ),
        (
            json!({ "from": [{ "source": { "principals": ["other.domain/ns/a/sa/b"] } }] }),
            "from[0].source.principals",
        ),
        (json!({ "to": [{ "operation": { "notPaths": ["/a"] } }] }), "to[0].operation.notPaths"),
        (json!({ "to": [{ "operation": { "paths": ["*/a"] } }] }), "to[0].operation.paths"),
        (json!({ "to": [{ "operation": { "paths": ["/a/{*}"] } }] }), "to[0].operation.paths"),
        (json!({ "to": [{ "operation": { "paths": ["/a/../b"] } }] }), "to[0].operation.paths"),
        (json!({ "to": [{ "operation": { "hosts": ["a.org"] } }] }), "to[0].operation.hosts"),
        (json!({ "to": [{ "operation": {} }] }), "to[0]"),
        (json!({ "from": [{ "source": { "principals": [] } }] }), "from[0]"),
        (json!({ "from": [{}] }), "from[0]"),
        (json!({ "when": [{ "key": "source.namespace", "values": [] }] }), "when[0].values"),
        (json!({ "when": [{ "key": "source.ip", "values": ["10.0.0.1"] }] }), "when[0].values"),
        (json!({ "when": [{ "key": "request.headers[a]", "values": ["b*"] }] }), "when[0].values"),
        (
            json!({ "when": [{ "key": "request.headers[a]", "notValues": ["b"] }] }),
            "when[0].notValues",
        ),
    ];
    for (rule, path) in rows {
        let conversion = converted(&[policy("a", &json!({ "rules": [good, rule] }))]);
        assert_eq!(conversion.documents, [], "{rule}");
        let refused =
            conversion.findings.iter().find(|finding| finding.effect == FindingEffect::Refused);
        assert_eq!(
            refused.map(|finding| finding.path.clone()),
            Some(format!("spec.rules[1].{path}")),
            "{rule}"
        );
    }
    for spec in
        [json!({ "action": "CUSTOM" }), json!({ "action": "AUDIT" }), of("unknown", json!({}))]
    {
        let conversion = converted(&[policy("a", &spec)]);
        assert_eq!(
            (conversion.documents.len(), conversion.findings[0].effect),
            (0, FindingEffect::Refused),
            "{spec}"
        );
    }
}

#[test]
fn root_namespace_policies_apply_to_the_whole_mesh() {
    let mut all = policy("a", &json!({}));
    all["metadata"]["namespace"] = json!("istio-system");
    let deny = json!({ "action": "DENY", "rules": [{}] });
    let conversion = converted(&[all, policy("d", &deny)]);
    // The mesh-wide policy allows nothing, so the deny policy must not add an allow rule.
    let expected = [json!(["a", "*.*", []]), json!(["d", "*.shop", [{ "action": "deny" }]])];
    assert_eq!(shown(&conversion), expected);
    assert_eq!(
        (&*conversion.documents[0].namespace, conversion.findings),
        ("causeway-system", vec![])
    );
}

#[test]
fn each_copy_of_a_mesh_policy_fits_its_namespace() {
    let mut loans = service("loans", 80);
    loans["metadata"]["namespace"] = json!("bank");
    let denying = |port: &str| {
        let rule = json!({ "to": [{ "operation": { "ports": [port] } }] });
        let mut deny = policy("d", &json!({ "action": "DENY", "rules": [rule] }));
        deny["metadata"]["namespace"] = json!("istio-system");
        converted(&[deny, policy("a", &json!({})), loans.clone()])
    };
    let denied = json!({ "action": "deny", "to": [{ "ports": [22] }] });
    let expected = [
        json!(["d", "*.bank", [denied, { "action": "allow", "from": every_client() }]]),
        json!(["d", "*.shop", [denied]]),
        json!(["a", "*.shop", []]),
    ];
    assert_eq!(shown(&denying("22")), expected);
    // In shop, this pod port has another number.
    assert_eq!(shown(&denying("8080")), expected[2..]);
}

#[test]
fn the_cluster_setting_restricts_only_allow_rules() {
    let rules = json!([{ "from": [{ "source": { "namespaces": ["web"] } }] }]);
    let policies = [
        policy("a", &json!({ "rules": rules })),
        policy("d", &json!({ "action": "DENY", "rules": rules })),
    ];
    let settings = IstioSettings { cluster: Some("phx".to_owned()), ..IstioSettings::default() };
    let documents = convert(&policies, &settings).documents;
    let from: Vec<&Value> =
        documents.iter().map(|document| &document.spec["rules"][0]["from"]).collect();
    assert_eq!(
        from,
        [&json!([{ "cluster": "phx", "namespace": "web" }]), &json!([{ "namespace": "web" }])]
    );
}

#[test]
fn a_policy_for_a_waypoint_opens_nothing() {
    let target =
        json!({ "kind": "Gateway", "group": "gateway.networking.k8s.io", "name": "waypoint" });
    let allow = json!({
        "targetRefs": [target], "rules": [{ "to": [{ "operation": { "methods": ["GET"] } }] }]
    });
    let deny = json!({
        "action": "DENY", "rules": [{ "to": [{ "operation": { "paths": ["/admin"] } }] }]
    });
    assert_eq!(converted(&[policy("a", &allow), policy("d", &deny)]).documents, []);
}

#[test]
fn dry_run_mode_is_kept() {
    let mut tried = policy("a", &json!({}));
    tried["metadata"]["annotations"] = json!({ "istio.io/dry-run": "true" });
    assert_eq!(converted(&[tried]).documents[0].spec["mode"], "dry-run");
}
