//! Each field of a rule, with a matching and a non-matching caller or request.

use super::{Ask, caller, one};
use causeway_model::PortKey;
use serde_json::{Value, json};

/// Returns whether a rule with `part` matches `ask` as an allow rule (definite match) and as a deny
/// rule (possible match).
fn about(part: &Value, ask: &Ask) -> (bool, bool) {
    let rule = |action: &str| {
        let mut rule = part.clone();
        rule["action"] = action.into();
        rule
    };
    let allows = ask.decide(&one(&json!([rule("allow")]))).is_allowed();
    let denies = !ask.decide(&one(&json!([{ "action": "allow" }, rule("deny")]))).is_allowed();
    (allows, denies)
}

/// Part of a rule, a request that it matches, and one that it does not.
type Row = (Value, Ask, Ask);

fn check(rows: Vec<Row>) {
    for (part, yes, no) in rows {
        assert_eq!(about(&part, &yes), (true, true), "{part} {yes:?}");
        assert_eq!(about(&part, &no), (false, false), "{part} {no:?}");
    }
}

#[test]
fn callers() {
    let from = |entry: Value| json!({ "from": [entry] });
    let ask = Ask::new;
    let by = |id: &str| Ask::by(id);
    check(vec![
        (
            from(json!({ "spiffeId": "spiffe://iad.mesh/ns/shop/sa/web" })),
            ask(),
            by("spiffe://iad.mesh/ns/shop/sa/we"),
        ),
        (
            from(json!({ "spiffeId": "spiffe://iad.mesh/ns/shop/*" })),
            ask(),
            by("spiffe://iad.mesh/ns/shopping/sa/web"),
        ),
        (
            from(json!({ "spiffeId": "spiffe://iad.mesh/*" })),
            ask(),
            by("spiffe://phx.mesh/ns/shop/sa/web"),
        ),
        (from(json!({ "trustDomain": "iad.mesh" })), ask(), by("spiffe://phx.mesh/ns/shop/sa/web")),
        (from(json!({ "trustDomain": "*.mesh" })), ask(), by("spiffe://mesh/ns/shop/sa/web")),
        (from(json!({ "cluster": "iad" })), ask(), by("spiffe://phx.mesh/ns/shop/sa/web")),
        (from(json!({ "cluster": "i*d" })), ask(), by("spiffe://phx.mesh/ns/shop/sa/web")),
        (from(json!({ "namespace": "shop" })), ask(), by("spiffe://iad.mesh/ns/ops/sa/web")),
        (
            from(json!({ "namespace": "*" })),
            ask(),
            by("spiffe://iad.mesh/causeway/gateway/0000000000000001"),
        ),
        (from(json!({ "serviceAccount": "we*" })), ask(), by("spiffe://iad.mesh/ns/shop/sa/job")),
        // All fields of an entry must match, and one matching entry is enough.
        (
            from(json!({ "namespace": "shop", "serviceAccount": "web" })),
            ask(),
            by("spiffe://iad.mesh/ns/shop/sa/job"),
        ),
        (
            json!({ "from": [{ "cluster": "lhr" }, { "cluster": "iad" }] }),
            ask(),
            by("spiffe://phx.mesh/ns/shop/sa/web"),
        ),
    ]);
    let stranger = Ask { caller: caller("spiffe://new.mesh/ns/shop/sa/web"), ..Ask::new() };
    assert_eq!(
        about(&from(json!({ "cluster": "iad" })), &stranger),
        (false, true),
        "of an unknown cluster"
    );
}

#[test]
fn operations() {
    let to = |entry: Value| json!({ "to": [entry] });
    let get = |uri: &str| Ask::http("GET", uri);
    let post = |uri: &str| Ask::http("POST", uri);
    let at = |port| Ask { port, ..Ask::new() };
    check(vec![
        (to(json!({ "ports": [81, 80] })), Ask::new(), at(PortKey::tcp(8080))),
        (to(json!({ "ports": ["53/udp"] })), at(PortKey::udp(53)), at(PortKey::tcp(53))),
        (to(json!({ "methods": ["GET", "HEAD"] })), get("/"), post("/")),
        (to(json!({ "paths": ["/a"] })), get("/a?x"), get("/a/b")),
        (to(json!({ "paths": ["/a/*"] })), get("/a/b/c"), get("/ab")),
        (
            to(json!({ "hosts": ["pay.example.org"] })),
            get("http://PAY.example.org:80/"),
            get("http://pay.example.com/"),
        ),
        (
            to(json!({ "hosts": ["*.example.org"] })),
            get("http://a.b.example.org/"),
            get("http://example.org/"),
        ),
        (
            to(json!({ "grpc": ["shop.Pay/Charge"] })),
            post("/shop.Pay/Charge"),
            post("/shop.Pay/Refund"),
        ),
        (
            to(json!({ "grpc": ["shop.Pay/*"] })),
            post("/shop.Pay/Charge"),
            post("/shop.Payments/Charge"),
        ),
        (to(json!({ "methods": ["GET"], "paths": ["/a"] })), get("/a"), post("/a")),
        (json!({ "to": [{ "paths": ["/b"] }, { "paths": ["/a"] }] }), get("/a"), get("/c")),
    ]);
}

#[test]
fn conditions() {
    let claims = json!({ "when": { "claims": { "groups": ["admin", "ops"] } } });
    let headers = json!({ "when": { "headers": { "X-Tenant": ["a", "b"] } } });
    let both = json!({ "when": { "claims": { "sub": ["*"] }, "headers": { "x-tenant": ["*"] } } });
    check(vec![
        (
            claims.clone(),
            Ask::new().with_claim("groups", &["dev", "ops"]),
            Ask::new().with_claim("groups", &["dev"]),
        ),
        (
            claims,
            Ask::new().with_claim("groups", &["admin"]),
            Ask::new().with_claim("Groups", &["admin"]),
        ),
        (
            headers.clone(),
            Ask::new().with_header("x-tenant", "b"),
            Ask::new().with_header("x-tenant", "c"),
        ),
        (headers, Ask::new().with_header("x-tenant", " a "), Ask::new()),
        (
            both,
            Ask::new().with_claim("sub", &["x"]).with_header("x-tenant", "y"),
            Ask::new().with_claim("sub", &["x"]),
        ),
    ]);
}

#[test]
fn ambiguous_requests_match_deny_rules_but_not_allow_rules() {
    let to = |entry: Value| json!({ "to": [entry] });
    let tenant = json!({ "when": { "headers": { "x-tenant": ["a"] } } });
    let hosts = to(json!({ "hosts": ["pay.example.org"] }));
    let rows = [
        (to(json!({ "methods": ["GET"] })), Ask::http("get", "/")),
        (to(json!({ "paths": ["/a"] })), Ask::http("GET", "/A")),
        (to(json!({ "paths": ["/a"] })), Ask::http("GET", "/a/")),
        (to(json!({ "paths": ["/a@b"] })), Ask::http("GET", "/a%40b")),
        (to(json!({ "grpc": ["shop.Pay/Charge"] })), Ask::http("GET", "/shop.Pay/Charge")),
        // A request with two hosts, and one with none.
        (hosts.clone(), Ask::new().with_header("host", "other.example.org")),
        (hosts.clone(), Ask::http("GET", "/")),
        (hosts, Ask::http("GET", "/").with_header("host", "x@pay.example.org")),
        (tenant.clone(), Ask::new().with_header("x-tenant", "a").with_header("x-tenant", "b")),
        (tenant.clone(), Ask::new().with_header("x-tenant", "b, a")),
        (tenant, Ask::new().with_header("x-tenant", "a\u{e4}")),
    ];
    for (part, ask) in rows {
        assert_eq!(about(&part, &ask), (false, true), "{part} {ask:?}");
    }
}
