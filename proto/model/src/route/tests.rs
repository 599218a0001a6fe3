//! Parsing, printing and validation of `Route` documents.

use super::*;
use serde_json::{Value, json};

fn read(spec: &Value) -> Result<Route, String> {
    serde_json::from_value(spec.clone()).map_err(|error| error.to_string())
}

fn with_rule(rule: &Value) -> Result<Route, String> {
    read(&json!({ "parentRefs": [{ "name": "orders.shop" }], "rules": [rule] }))
}

/// A rule that uses most features, in its serialized form.
fn whole() -> Value {
    json!({
        "name": "v2",
        "matches": [
            {
                "path": { "type": "PathPrefix", "value": "/v2" },
                "method": "GET",
                "headers": [
                    { "type": "Exact", "name": "x-canary", "value": "yes" },
                    { "type": "RegularExpression", "name": "user-agent", "value": ".*curl.*" },
                    { "type": "Present", "name": "x-debug" }
                ],
                "queryParams": [{ "type": "Exact", "name": "page", "value": "1" }]
            },
            { "path": { "type": "PathPrefix", "value": "/" } }
        ],
        "filters": [
            {
                "type": "RequestHeaderModifier",
                "requestHeaderModifier": {
                    "set": [{ "name": "x-a", "value": "1" }],
                    "add": [{ "name": "x-b", "value": "2" }], "remove": ["x-c"]
                }
            },
            {
                "type": "ResponseHeaderModifier", "responseHeaderModifier": { "remove": ["server"] }
            },
            {
                "type": "URLRewrite",
                "urlRewrite": {
                    "hostname": "a.example",
                    "path": { "type": "ReplacePrefixMatch", "replacePrefixMatch": "/" }
                }
            },
            {
                "type": "RequestMirror",
                "requestMirror": {
                    "backendRef": { "name": "shadow.shop", "weight": 1 }, "percent": 0.5
                }
            },
            {
                "type": "FaultInjection",
                "faultInjection": {
                    "delay": { "percent": 10, "duration": "2s" },
                    "abort": { "percent": 1, "statusCode": 503 },
                    "headers": [{ "type": "Present", "name": "x-chaos" }]
                }
            }
        ],
        "backendRefs": [
            { "name": "orders.shop", "weight": 90 },
            { "name": "orders-v2.shop", "port": 8080, "cluster": "phx", "weight": 10 }
        ],
        "timeouts": { "request": "10s", "backendRequest": "2s500ms" },
        "retry": {
            "attempts": 2, "on": ["connect-failure", "5xx", "gateway-error"], "codes": [429],
            "grpcCodes": ["unavailable"],
            "idempotent": true, "backoff": "25ms", "maxBackoff": "1s",
            "budget": { "percent": 20, "minPerSecond": 3 }
        },
        "hedge": { "after": "100ms", "budget": { "percent": 5, "minPerSecond": 0 } },
        "rateLimit": { "requestsPerSecond": 100, "burst": 200, "per": "sidecar" },
        "circuitBreaker": {
            "maxRequests": 1000, "maxPendingRequests": 100, "maxConnections": 50,
            "consecutiveErrors": 5,
            "successRate": { "percent": 50, "window": "10s", "minRequests": 20 }, "openFor": "5s",
            "probes": 3
        },
        "sessionAffinity": { "cookie": "sid" },
        "adaptiveConcurrency": true
    })
}

#[test]
fn a_route_round_trips() {
    let spec = json!({
        "parentRefs": [{ "name": "orders.shop", "port": 80 }, { "name": "old-orders.shop" }],
        "hostnames": ["orders.example", "*.orders.example"],
        "rules": [whole(), { "matches": [
            { "method": { "type": "Exact", "service": "shop.v1.Orders", "method": "Get" } },
            { "method": { "type": "Exact", "method": "Get" } },
            { "method": { "type": "RegularExpression", "service": "shop\\..*" } },
            { "path": { "type": "RegularExpression", "value": "/[0-9]+" } }
        ] }, { "filters": [{
            "type": "RequestRedirect",
            "requestRedirect": {
                "scheme": "https", "hostname": "a.b", "port": 8443, "statusCode": 308,
                "path": { "type": "ReplaceFullPath", "replaceFullPath": "/new" }
            }
        }] }]
    });
    let route = read(&spec).unwrap();
    assert_eq!(serde_json::to_value(&route).unwrap(), spec);
}

#[test]
fn omitted_fields_have_their_defaults() {
    let route = with_rule(&json!({
        "matches": [{ "path": { "value": "/a" } }, { "path": {} }, {}],
        "filters": [{ "requestMirror": { "backendRef": { "name": "a.b" } } }],
        "backendRefs": [{ "name": "orders.shop" }],
        "retry": {},
        "sessionAffinity": "source",
    }))
    .unwrap();
    let rule = &route.rules[0];
    assert!(
        matches!(&rule.matches[0].path, Some(PathMatch::Prefix(path)) if path.as_str() == "/a")
    );
    assert_eq!(
        rule.matches.iter().map(RouteMatch::is_any).collect::<Vec<_>>(),
        [false, true, true]
    );
    assert_eq!(rule.filters.mirrors[0].percent, Percent::ALL);
    assert_eq!(rule.backend_refs[0].weight.get(), 1);
    let retry = rule.retry.as_ref().unwrap();
    assert_eq!((retry.attempts.get(), retry.on.len()), (1, 3));
    assert_eq!(rule.session_affinity, Some(SessionAffinity::Source));
}

#[test]
fn invalid_rules_are_refused_with_the_cause() {
    let redirect = json!({ "requestRedirect": { "hostname": "a.b" } });
    let prefix = json!([{ "urlRewrite": { "path": { "replacePrefixMatch": "/" } } }]);
    let per_client = json!({ "requestsPerSecond": 1, "per": "client" });
    let rows = [
        (json!({ "match": [] }), "unknown field `match`"),
        (
            json!({ "matches": [{ "path": { "value": "a" } }] }),
            "expected a path that starts with /",
        ),
        (json!({ "matches": [{ "path": { "type": "Prefix" } }] }), "unknown variant `Prefix`"),
        (json!({ "matches": [{ "method": "get" }] }), "upper case"),
        (json!({ "matches": [{ "method": {} }] }), "set service, method or both"),
        (json!({ "matches": [{ "method": { "service": "a/b" } }] }), "from the .proto file"),
        (
            json!({ "matches": [{ "path": {}, "method": { "service": "a" } }] }),
            "is its service and method",
        ),
        (json!({ "matches": [{ "headers": [{ "name": "a" }] }] }), "set a value"),
        (
            json!({
                "matches": [{ "headers": [{ "name": "a", "type": "Present", "value": "" }] }]
            }),
            "takes no value",
        ),
        (json!({ "matches": [{ "headers": [{ "value": "a" }] }] }), "missing field `name`"),
        (json!({ "matches": vec![json!({}); 65] }), "more than 64 items"),
        (json!({ "filters": [{}] }), "filter 0: it is empty"),
        (
            json!({ "filters": [{ "type": "URLRewrite", "requestRedirect": {} }] }),
            "does not match its field",
        ),
        (json!({ "filters": [{ "urlRewrite": {}, "requestRedirect": {} }] }), "several filters"),
        (json!({ "filters": [redirect, redirect] }), "filter 1: duplicate RequestRedirect"),
        (
            json!({ "filters": [redirect, { "urlRewrite": {} }] }),
            "remove urlRewrite or requestRedirect",
        ),
        (
            json!({ "filters": [{ "requestHeaderModifier": { "remove": ["Host"] } }] }),
            "reserved for the mesh",
        ),
        (
            json!({
                "filters": [{
                    "requestHeaderModifier": { "set": [{ "name": "a", "value": "\r\n" }] }
                }]
            }),
            "printable",
        ),
        (json!({ "filters": [{ "requestRedirect": { "statusCode": 200 } }] }), "expected 301"),
        (
            json!({ "filters": [{ "urlRewrite": { "path": {} } }] }),
            "set exactly one of replaceFullPath and replacePrefixMatch",
        ),
        (json!({ "filters": [{ "faultInjection": {} }] }), "it has no effect"),
        (
            json!({ "filters": [{ "faultInjection": { "abort": {} } }] }),
            "set exactly one of statusCode and grpcStatus",
        ),
        (
            json!({
                "filters": vec![json!({ "requestMirror": { "backendRef": { "name": "a.b" } } }); 5]
            }),
            "more than 4 mirrors",
        ),
        (
            json!({ "filters": [redirect], "backendRefs": [{ "name": "a.b" }] }),
            "remove backendRefs or requestRedirect",
        ),
        (
            json!({ "filters": prefix, "matches": [{ "path": { "type": "Exact" } }] }),
            "needs a prefix",
        ),
        (
            json!({ "filters": prefix, "matches": [{ "method": { "service": "a" } }] }),
            "needs a prefix",
        ),
        (json!({ "backendRefs": [{ "name": "a.b", "weight": 0 }] }), "every backend has weight 0"),
        (
            json!({ "backendRefs": [{ "name": "a.b", "weight": 1_000_001 }] }),
            "expected 0 to 1000000",
        ),
        (json!({ "backendRefs": [{ "name": "a.b", "port": 0 }] }), "nonzero"),
        (json!({ "timeouts": { "request": "1s", "backendRequest": "2s" } }), "longer than request"),
        (json!({ "retry": { "attempts": 11 } }), "expected 1 to 10"),
        (json!({ "retry": { "on": [], "backoff": "2s" } }), "it retries nothing"),
        (json!({ "retry": { "on": [], "backoff": "2s" } }), "maxBackoff is shorter"),
        (json!({ "retry": { "codes": [200] } }), "expected 400 to 599"),
        (json!({ "rateLimit": {} }), "missing field `requestsPerSecond`"),
        (
            json!({ "rateLimit": { "requestsPerSecond": 1, "per": "host" } }),
            "expected `sidecar` or `client`",
        ),
        (
            json!({ "rateLimit": per_client, "filters": [{ "urlRewrite": { "hostname": "a" } }] }),
            "counts requests as they arrive",
        ),
        (
            json!({ "rateLimit": per_client, "filters": [redirect] }),
            "counts requests as they arrive",
        ),
        (
            json!({ "rateLimit": per_client, "backendRefs": [{ "name": "a.b" }] }),
            "in a route for those services",
        ),
        (json!({ "circuitBreaker": { "openFor": "1s" } }), "limits nothing"),
        (
            json!({ "circuitBreaker": { "maxPendingRequests": 1 } }),
            "has no effect without maxRequests",
        ),
        (json!({ "hedge": {} }), "missing field `after`"),
        (json!({ "sessionAffinity": { "header": "a b" } }), "header name"),
    ];
    for (rule, cause) in rows {
        let error = with_rule(&rule).map(|_| ()).unwrap_err();
        assert!(error.contains(cause), "{rule}: {error}");
    }
}

#[test]
fn a_timeout_of_zero_is_no_limit() {
    let route =
        with_rule(&json!({ "timeouts": { "request": "0s", "backendRequest": "0ms" } })).unwrap();
    assert_eq!(route.rules[0].timeouts, Some(RouteTimeouts::default()));
}

#[test]
fn a_route_is_bounded_as_a_whole() {
    let parent = json!([{ "name": "orders.shop" }]);
    let matches = json!({ "matches": vec![json!({}); 64] });
    let patterns = json!({
        "matches": vec![json!({ "path": { "type": "RegularExpression", "value": "a" } }); 33]
    });
    let named = json!({ "name": "a" });
    let rows = [
        (json!({ "parentRefs": [], "rules": [{}] }), "expected 1 to 16"),
        (json!({ "parentRefs": parent, "rules": [] }), "expected 1 to 64"),
        (json!({ "parentRefs": parent }), "missing field `rules`"),
        (json!({ "parentRefs": parent, "rules": [{}], "hostnames": ["A"] }), "in lower case"),
        (
            json!({ "parentRefs": parent, "rules": [matches, matches, { "matches": [{}] }] }),
            "129 matches in total",
        ),
        (
            json!({ "parentRefs": parent, "rules": [patterns, patterns] }),
            "66 regular expressions in total",
        ),
        (json!({ "parentRefs": parent, "rules": [named, named] }), "two rules are named a"),
    ];
    for (spec, cause) in rows {
        let error = read(&spec).map(|_| ()).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
    assert!(read(&json!({ "parentRefs": parent, "rules": [matches, matches] })).is_ok());
}

#[test]
fn routes_are_downgraded_for_the_first_release() {
    let added = json!({ "requestHeaderModifier": { "add": [{ "name": "a", "value": "b" }] } });
    let later = json!({
        "parentRefs": [{ "name": "orders.shop", "from": [{ "namespace": "web" }] }],
        "rules": [{
            "filters": [added, { "cors": { "allowOrigins": ["*"] } }],
            "backendRefs": [{ "name": "new.shop", "filters": [added] }],
            "timeouts": { "request": "2s", "backendResponse": "1s" },
        }],
    });
    let route = read(&later).unwrap();
    let first = json!({
        "parentRefs": [{ "name": "orders.shop" }],
        "rules": [{
            "filters": [{
                "type": "RequestHeaderModifier",
                "requestHeaderModifier": added["requestHeaderModifier"]
            }],
            "backendRefs": [{ "name": "new.shop", "weight": 1 }],
            "timeouts": { "request": "2s", "backendRequest": "1s" },
        }],
    });
    assert_eq!(serde_json::to_value(route.downgrade(2).unwrap()).unwrap(), first);
    assert!(route.needs_later_release() && !read(&first).unwrap().needs_later_release());
}

#[test]
fn a_parent_with_from_applies_only_to_those_clients() {
    let parents = json!([
        {
            "name": "orders.shop",
            "from": [{ "namespace": "web", "serviceAccount": "a" }, { "namespace": "ops" }]
        },
        { "name": "pay.shop" },
    ]);
    let route = read(&json!({ "parentRefs": parents, "rules": [{}] })).unwrap();
    let concerned = |caller: &str| -> Vec<String> {
        let caller = format!("spiffe://iad.mesh/{caller}").parse().unwrap();
        let route = route.for_parents(|parent| parent.applies_to(&caller)).unwrap();
        route.parent_refs.iter().map(|parent| parent.name.to_string()).collect()
    };
    for both in ["ns/web/sa/a", "ns/ops/sa/any"] {
        assert_eq!(concerned(both), ["orders.shop", "pay.shop"]);
    }
    for other in ["ns/web/sa/b", "ns/shop/sa/a", "causeway/gateway/0000000000000001"] {
        assert_eq!(concerned(other), ["pay.shop"]);
    }
    assert_eq!(route.for_parents(|_| false), None);
}

#[test]
fn unsupported_backend_filters_are_refused() {
    let rewrite = json!({ "urlRewrite": { "path": { "replacePrefixMatch": "/" } } });
    let backend = |filter: &Value| json!([{ "name": "new.shop", "filters": [filter] }]);
    let exact = json!([{ "path": { "type": "Exact", "value": "/a" } }]);
    let edited =
        json!({ "requestMirror": { "backendRef": { "name": "a.b", "filters": [rewrite] } } });
    for (rule, cause) in [
        (
            json!({ "backendRefs": backend(&json!({ "requestRedirect": {} })) }),
            "filters of the rule",
        ),
        (json!({ "backendRefs": backend(&json!({ "cors": {} })) }), "filters of the rule"),
        (json!({ "backendRefs": backend(&rewrite), "filters": [rewrite] }), "keep only one"),
        (json!({ "backendRefs": backend(&rewrite), "matches": exact }), "needs a prefix"),
        (json!({ "filters": [edited] }), "cannot have filters"),
    ] {
        let error = with_rule(&rule).map(|_| ()).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
    assert!(with_rule(&json!({ "backendRefs": backend(&rewrite) })).is_ok());
}

#[test]
fn a_body_limit_of_zero_is_refused_because_nginx_takes_it_for_none() {
    let error = with_rule(&json!({ "maxBodyBytes": 0 })).map(|_| ()).unwrap_err();
    assert!(error.contains("omit it for no limit"), "{error}");
    assert!(with_rule(&json!({ "maxBodyBytes": 1 })).is_ok());
}

#[test]
fn routes_are_ordered_by_namespace_and_name() {
    let mut names: Vec<RouteName> = ["a.b", "b.a", "a.a"].map(|name| name.parse().unwrap()).into();
    names.sort();
    assert_eq!(names.iter().map(ToString::to_string).collect::<Vec<_>>(), ["a.a", "b.a", "a.b"]);
    assert!("a".parse::<RouteName>().unwrap_err().to_string().contains("canary.shop"));
}
