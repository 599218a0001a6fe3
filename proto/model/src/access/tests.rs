use super::*;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::str::FromStr;

fn shown<T: FromStr<Err = ParseError> + ToString>(text: &str) -> Result<String, String> {
    text.parse::<T>().map(|value| value.to_string()).map_err(|error| error.to_string())
}

/// Asserts that each input in `good` parses to its paired canonical form and that each one in `bad`
/// is refused.
fn reads<T: FromStr<Err = ParseError> + ToString>(good: &[(&str, &str)], bad: &[&str]) {
    for (text, expected) in good {
        assert_eq!(shown::<T>(text).as_deref(), Ok(*expected), "{text}");
        assert_eq!(shown::<T>(expected).as_deref(), Ok(*expected), "{text}");
    }
    for text in bad {
        let error = shown::<T>(text).expect_err(text);
        assert!(error.starts_with("invalid "), "{error}");
    }
}

#[test]
fn names_and_patterns_have_a_canonical_form() {
    let long = "a".repeat(2_000);
    reads::<PolicyName>(&[("callers.shop", "callers.shop")], &["callers", "*.shop", "a.b.c", ""]);
    reads::<AccessTarget>(
        &[("pay.shop", "pay.shop"), ("*.shop", "*.shop"), ("*.*", "*.*")],
        &["*", "pay.*", "pay", "*."],
    );
    reads::<NamePattern>(
        &[("web", "web"), ("web-*", "web-*"), ("*", "*")],
        &["", "Web", "a.b", "*-*", &long],
    );
    reads::<DomainPattern>(
        &[("iad.mesh", "iad.mesh"), ("*.mesh", "*.mesh")],
        &["", "IAD", "*.*", "a/b", &long],
    );
    reads::<SpiffePattern>(
        &[
            ("spiffe://iad.mesh/ns/shop/sa/web", "spiffe://iad.mesh/ns/shop/sa/web"),
            ("spiffe://iad.mesh/*", "spiffe://iad.mesh/*"),
        ],
        &[
            "spiffe://iad.mesh/ns/*/sa/web",
            "spiffe://*/x",
            "iad.mesh",
            "*",
            &format!("spiffe://a/{long}"),
        ],
    );
    reads::<AccessPort>(
        &[("80", "80"), ("53/udp", "53/udp")],
        &["0", "80/http", "+80", "", "65536", "/udp"],
    );
    reads::<MethodName>(&[("GET", "GET"), ("M-SEARCH", "M-SEARCH")], &["get", "", "G T", &long]);
    reads::<AccessHostPattern>(
        &[("Pay.Example.org", "pay.example.org"), ("*.example.org", "*.example.org")],
        &["", "*", "*.", "a:80", "a.*", "a.", "a b", &long],
    );
    reads::<PathPattern>(
        &[("/a", "/a"), ("/a/*", "/a/*"), ("/*", "/*"), ("/x/../%61//b/", "/a/b/")],
        &["", "a", "/a*", "/*/a", "/a?b", "/a#b", "/%2f", "/%", "/a/..;/b", &format!("/{long}")],
    );
    reads::<GrpcPattern>(
        &[("shop.Pay/Charge", "shop.Pay/Charge"), ("shop.Pay/*", "shop.Pay/*")],
        &["shop.Pay", "/shop.Pay/Charge", "shop.Pay/", "*/Charge", "../x", "a/b/c", "a/b.c"],
    );
    reads::<AccessHeaderName>(&[("X-Tenant", "x-tenant")], &["", "a b", "Host", "ä", &long]);
    let claims =
        ["https://x/groups", "a.b", "realm_access[roles]", "kubernetes.io[serviceaccount][name]"];
    reads::<ClaimName>(
        &claims.map(|name| (name, name)),
        &[
            "", "a\nb", "a[", "a[]", "a]", "[a][b]", "a[b]c", "a[b", "a[b]]", "a[b][]", "a[[b]]",
            &long,
        ],
    );
    let uris =
        ["https://a/keys", "https://a.org:8443", "https://[::1]/a?b=c%20&d", "https://[::1]:9/"];
    reads::<JwksUri>(
        &uris.map(|uri| (uri, uri)),
        &[
            "",
            "a",
            "http://a/keys",
            "HTTPS://a",
            "https://",
            "https:///a",
            "https://a b",
            "https://a/ b",
            "https://a/#b",
        ],
    );
    reads::<JwksUri>(
        &[],
        &["https://a:0/", "https://me@a/", "https://a?b", &format!("https://a/{long}")],
    );
    reads::<ValuePattern>(&[("*", "*"), ("a b", "a b")], &["", "a\u{0}", &long]);
}

fn policy(value: Value) -> Result<AccessPolicy, String> {
    serde_json::from_value(value).map_err(|error| error.to_string())
}

#[test]
fn a_document_round_trips() {
    let document = json!({
        "service": "pay.shop",
        "mode": "dry-run",
        "rules": [{
            "action": "allow",
            "from": [{
                "spiffeId": null, "trustDomain": "*.mesh", "cluster": "iad", "namespace": "shop",
                "serviceAccount": "web-*"
            }],
            "to": [{
                "ports": [80, "53/udp"], "hosts": ["pay.org"], "methods": ["GET"],
                "paths": ["/v1/*"], "grpc": null
            }],
            "when": { "claims": { "groups": ["admin"] }, "headers": { "x-tenant": ["a", "b"] } },
        }],
    });
    let read = policy(document.clone()).unwrap();
    assert_eq!(serde_json::to_value(&read).unwrap(), document);
    // A policy that allows nothing is valid.
    let closed = policy(json!({ "service": "*.shop" })).unwrap();
    assert_eq!((closed.mode(), closed.rules().len()), (AccessMode::Enforce, 0));
}

#[test]
fn empty_or_oversized_values_are_refused() {
    let rule = |rule: Value| policy(json!({ "service": "pay.shop", "rules": [rule] }));
    let many = |count: usize| json!(vec!["x".repeat(250); count]);
    let rows = [
        (json!({}), "action"),
        (json!({ "action": "log" }), "log"),
        (json!({ "action": "allow", "form": [] }), "form"),
        (json!({ "action": "allow", "from": [] }), "omit it"),
        (json!({ "action": "allow", "from": [{}] }), "it is empty: set spiffeId"),
        (json!({ "action": "allow", "from": [{ "cidr": "10.0.0.1" }] }), "ADDRESS/LENGTH"),
        (json!({ "action": "allow", "from": [{ "cidr": "10.0.0.1/8" }] }), "bits set beyond"),
        (json!({ "action": "deny", "from": [{ "cidr": "::ffff:0:0/96" }] }), "write it as IPv4"),
        (json!({ "action": "allow", "to": [{}] }), "it is empty: set ports"),
        (json!({ "action": "allow", "to": [{ "ports": [] }] }), "omit it"),
        (json!({ "action": "allow", "when": {} }), "they are empty"),
        (json!({ "action": "allow", "when": { "claims": { "a": [] } } }), "omit it"),
        (json!({ "action": "allow", "when": { "claims": { "a": many(65) } } }), "too long"),
        (json!({ "action": "allow", "from": vec![json!({ "cluster": "a" }); 65] }), "too long"),
        (
            json!({ "action": "allow", "when": { "claims": { "a": many(40), "b": many(40) } } }),
            "16384",
        ),
    ];
    for (value, expected) in rows {
        let error = rule(value.clone()).expect_err(&value.to_string());
        assert!(error.contains(expected), "{error}");
    }
    let rules = vec![json!({ "action": "deny" }); AccessPolicy::MAX_RULES + 1];
    assert!(
        policy(json!({ "service": "pay.shop", "rules": rules })).unwrap_err().contains("too long")
    );
}

#[test]
fn a_policy_lists_its_trusted_issuers() {
    let issuer =
        |name: &str, jwks: Value| json!({ "issuer": name, "audiences": ["pay"], "jwks": jwks });
    let believing = |jwt: Value| {
        policy(json!({ "service": "pay.shop", "mode": "enforce", "jwt": jwt, "rules": [] }))
    };
    let written = json!([issuer("https://a", json!(r#"{"keys":[]}"#))]);
    let read = believing(written.clone()).unwrap();
    assert_eq!(read.issuers()[0].issuer.as_str(), "https://a");
    assert_eq!(serde_json::to_value(&read).unwrap()["jwt"], written);
    // A key set is JSON, so a document may also embed it as an object.
    assert_eq!(believing(json!([issuer("https://a", json!({ "keys": [] }))])).unwrap(), read);

    let published =
        json!([{ "issuer": "https://a", "audiences": null, "jwksUri": "https://a/keys" }]);
    let read = believing(published.clone()).unwrap();
    assert_eq!(serde_json::to_value(&read).unwrap()["jwt"], published);
    let IssuerKeys::Published(uri) = &read.issuers()[0].keys else { panic!("{read:?}") };
    assert_eq!((uri.server().to_string().as_str(), uri.parts()), ("a:443", ("a", "/keys")));

    let keys = |length: usize| json!("x".repeat(length));
    let rows = [
        (json!([issuer("https://a", keys(1)), issuer("https://a", keys(2))]), "twice"),
        (json!([issuer("https://a", keys(0))]), "x5c"),
        (json!([issuer("https://a", keys(20_000))]), "x5c"),
        (json!([issuer("https://a", keys(9_000)), issuer("https://b", keys(9_000))]), "16384"),
        (json!([issuer("", keys(1))]), "256"),
        (json!([{ "issuer": "a" }]), "jwksUri"),
        (json!([{ "issuer": "a", "jwks": "x", "jwksUri": "https://a" }]), "not both"),
        (json!([{ "issuer": "a", "jwks": "https://a" }]), "put it in jwksUri"),
        (json!([{ "issuer": "a", "jwksUri": "http://a/keys" }]), "https://HOST/PATH"),
        (json!([{ "issuer": "a", "jwks": "x", "audiences": [] }]), "omit it"),
        (json!(vec![issuer("a", keys(1)); AccessPolicy::MAX_ISSUERS + 1]), "too long"),
    ];
    for (jwt, expected) in rows {
        let error = believing(jwt.clone()).expect_err(&jwt.to_string());
        assert!(error.contains(expected), "{error}");
    }
}

proptest! {
    #[test]
    fn path_normalization_is_idempotent(
        path in "/([a-cA-C.;%/=?\\\\é]|%2[eEfF5]|%4[1z]|%c[03]|%5c|%a9|\\.\\.){0,12}"
    ) {
        if let Ok(once) = RequestPath::parse(&path) {
            let text = once.as_str();
            prop_assert_eq!(&RequestPath::parse(text).unwrap(), &once);
            prop_assert!(
                text.starts_with('/') && text.is_ascii() && !text.contains("//"),
                "{}", text
            );
            prop_assert!(!text.split('/').any(|segment| matches!(segment, "." | "..")), "{}", text);
            prop_assert!(
                !text.contains(['\\', '?', '#']) && !text.contains("%2F") && !text.contains("%2E"),
                "{}", text
            );
        }
    }

    #[test]
    fn a_strict_match_is_also_a_lenient_match(
        pattern in "(/[ab;%]{0,2}){1,3}(/\\*)?", path in "(/([abA;]|%41){0,2}){1,4}"
    ) {
        let parsed = (pattern.parse::<PathPattern>(), RequestPath::parse(&path));
        if let (Ok(pattern), Ok(path)) = parsed {
            prop_assert!(!pattern.matches(&path) || pattern.matches_leniently(&path));
        }
    }
}
