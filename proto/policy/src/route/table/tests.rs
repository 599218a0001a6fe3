//! Each kind of rule, with matching and non-matching requests.

mod precedence;
mod protected_paths;
mod recompile;

use super::*;
use crate::route::{CompileError, InjectedAbort, golden_ratio_sequence};
use causeway_model::Revision;
use causeway_model::route::{Route, RouteMatch, RouteName};
use http::{Response, StatusCode};
use serde_json::{Value, json};
use std::time::Duration;

fn route(spec: &Value) -> Arc<Route> {
    Arc::new(serde_json::from_value(spec.clone()).unwrap_or_else(|error| panic!("{spec}: {error}")))
}

/// Compiles the table for orders.shop:80 from one route with these rules.
fn routes(rules: &Value) -> RouteTable {
    compiled(&[json!({ "parentRefs": [{ "name": "orders.shop" }], "rules": rules })]).unwrap()
}

/// Compiles the table for orders.shop:80 from several routes, oldest first, named r0.shop, r1.shop
/// and so on.
fn compiled(specs: &[Value]) -> Result<RouteTable, Vec<InvalidRouteError>> {
    let all: Vec<(RouteName, _)> = specs
        .iter()
        .enumerate()
        .map(|(at, spec)| (format!("r{at}.shop").parse().unwrap(), route(spec)))
        .collect();
    let sources = all.iter().zip(1..).map(|((name, route), created)| RouteSource {
        name,
        created: Revision(created),
        route,
    });
    RouteTable::compile(&"orders.shop".parse().unwrap(), 80, &sources.collect::<Vec<_>>())
}

/// Builds a request from `METHOD URI` and headers.
fn request(line: &str, headers: &[(&str, &str)]) -> request::Parts {
    let (method, uri) = line.split_once(' ').unwrap();
    let mut request = http::Request::builder().method(method).uri(uri);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(()).unwrap().into_parts().0
}

const GRPC: (&str, &str) = ("content-type", "application/grpc+proto");

#[test]
fn each_condition_matches_only_the_expected_requests() {
    let header = |test: Value| json!({ "headers": [test] });
    let query = |test: Value| json!({ "queryParams": [test] });
    let path = |kind: &str, value: &str| json!({ "path": { "type": kind, "value": value } });
    let get = "GET /";
    type Asked<'a> = (&'a str, &'a [(&'a str, &'a str)]);
    let rows: Vec<(Value, Vec<Asked<'_>>, Vec<Asked<'_>>)> = vec![
        (
            path("Exact", "/a"),
            vec![("GET /a", &[]), ("GET /a?b", &[])],
            vec![("GET /a/", &[]), ("GET /A", &[]), (get, &[])],
        ),
        (
            path("PathPrefix", "/a"),
            vec![("GET /a", &[]), ("GET /a/", &[]), ("GET /a/b", &[])],
            vec![("GET /ab", &[]), (get, &[]), ("GET /b/a", &[])],
        ),
        (
            path("PathPrefix", "/a/"),
            vec![("GET /a", &[]), ("GET /a/b", &[])],
            vec![("GET /ab", &[])],
        ),
        (
            path("PathPrefix", "/"),
            vec![(get, &[]), ("OPTIONS *", &[]), ("CONNECT a.b:1", &[])],
            vec![],
        ),
        (
            path("RegularExpression", "/[0-9]+"),
            vec![("GET /12", &[])],
            vec![("GET /12/", &[]), ("GET /a", &[])],
        ),
        (json!({ "method": "POST" }), vec![("POST /", &[])], vec![(get, &[])]),
        (
            header(json!({ "name": "X-Canary", "value": "yes" })),
            vec![(get, &[("x-canary", "yes")])],
            vec![(get, &[]), (get, &[("x-canary", "Yes")])],
        ),
        (
            header(json!({ "name": "a", "value": "1, 2" })),
            vec![(get, &[("a", "1"), ("a", "2")])],
            vec![(get, &[("a", "1")])],
        ),
        (
            header(json!({ "name": "a", "type": "RegularExpression", "value": "v[12]" })),
            vec![(get, &[("a", "v1")])],
            vec![(get, &[("a", "v3")]), (get, &[("a", "v12")]), (get, &[])],
        ),
        (
            header(json!({ "name": "a", "type": "Present" })),
            vec![(get, &[("a", "")]), (get, &[("a", "1"), ("a", "2")])],
            vec![(get, &[])],
        ),
        (
            query(json!({ "name": "a b", "value": "ä" })),
            vec![("GET /?x&a+b=%C3%A4", &[]), ("GET /?a%20b=%C3%A4&a+b=2", &[])],
            vec![(get, &[]), ("GET /?a+b=2&a+b=%C3%A4", &[]), ("GET /?A+b=%C3%A4", &[])],
        ),
        (
            query(json!({ "name": "a", "type": "RegularExpression", "value": "[0-9]" })),
            vec![("GET /?a=1", &[])],
            vec![("GET /?a=12", &[])],
        ),
        (
            query(json!({ "name": "a", "type": "Present" })),
            vec![("GET /?a", &[])],
            vec![("GET /?b=a", &[])],
        ),
        (
            json!({ "method": { "service": "s.A" } }),
            vec![("POST /s.A/Get", &[GRPC])],
            vec![("POST /s.A/Get", &[]), ("POST /s.AB/Get", &[GRPC])],
        ),
        (
            json!({ "method": { "method": "Get" } }),
            vec![("POST /s.A/Get", &[GRPC])],
            vec![("POST /s.A/GetAll", &[GRPC]), ("POST /Get", &[GRPC])],
        ),
        (
            json!({ "method": { "service": "s.A", "method": "Get" } }),
            vec![("POST /s.A/Get", &[GRPC])],
            vec![("POST /s.A/Put", &[GRPC])],
        ),
        (
            json!({ "method": { "type": "RegularExpression", "service": "s\\.(A|B)" } }),
            vec![("POST /s.B/Get", &[GRPC])],
            vec![("POST /s.C/Get", &[GRPC]), ("POST /s.B/Get/x", &[GRPC])],
        ),
    ];
    for (condition, those, others) in rows {
        let routes = routes(&json!([{ "matches": [condition] }]));
        for (expected, asked) in [(true, those), (false, others)] {
            for (line, headers) in asked {
                assert_eq!(
                    routes.match_request(&request(line, headers)).is_some(),
                    expected,
                    "{condition}: {line} {headers:?}"
                );
            }
        }
    }
}

#[test]
fn hosts_are_matched_exactly_or_by_suffix() {
    let spec = json!({
        "parentRefs": [{ "name": "orders.shop" }], "hostnames": ["a.b", "*.c.d"], "rules": [{}]
    });
    let routes = compiled(&[spec]).unwrap();
    for (host, expected) in [
        ("a.b", true),
        ("A.B:8080", true),
        ("a.b.", true),
        ("x.c.d", true),
        ("x.y.c.d", true),
        ("c.d", false),
        (".c.d", false),
        ("x.a.b", false),
        ("b", false),
        ("", false),
        ("xc.d", false),
    ] {
        assert_eq!(
            routes.match_request(&request("GET /", &[("host", host)])).is_some(),
            expected,
            "{host}"
        );
    }
}

#[test]
fn a_route_applies_only_to_its_services_and_ports() {
    let with = |parent: Value| {
        json!({
            "parentRefs": [{ "name": "x.shop" }, parent],
            "rules": [{ "backendRefs": [{ "name": "new.shop" }] }]
        })
    };
    for (parent, expected) in [
        (json!({ "name": "orders.shop" }), "new.shop"),
        (json!({ "name": "orders.shop", "port": 80 }), "new.shop"),
        (json!({ "name": "orders.shop", "port": 81 }), "orders.shop"),
        (json!({ "name": "orders.bank" }), "orders.shop"),
    ] {
        let routes = compiled(&[with(parent.clone())]).unwrap();
        let chosen = routes.match_request(&request("GET /x", &[("host", "any")])).unwrap();
        let backend = chosen.rule.pick(0.5).unwrap();
        assert_eq!(
            (backend.service.to_string().as_str(), backend.port),
            (expected, 80),
            "{parent}"
        );
        assert_eq!(routes.tcp_rule().pick(0.5), Some(backend));
    }
}

#[test]
fn tcp_connections_use_the_first_catch_all_rule() {
    let backend = |name: &str| json!([{ "name": name, "port": 5432 }]);
    let rules = json!([
        { "matches": [{ "method": "GET" }], "backendRefs": backend("a.b") },
        { "filters": [{ "requestRedirect": {} }] },
        { "backendRefs": backend("c.d") },
    ]);
    assert_eq!(routes(&rules).tcp_rule().id().to_string(), "r0.shop/2");
    let only_http = routes(&json!([{ "name": "get", "matches": [{ "method": "GET" }] }]));
    assert_eq!(only_http.tcp_rule().id().to_string(), "none");
    assert_eq!(
        only_http.match_request(&request("GET /", &[])).unwrap().rule.id().to_string(),
        "r0.shop/get"
    );
}

#[test]
fn requests_are_split_by_weight_within_a_percent() {
    for (weights, start) in [
        (vec![90, 10], 0),
        (vec![50, 50], 1 << 60),
        (vec![1, 0, 3], 12_345),
        (vec![1; 16], u64::MAX - 50),
    ] {
        let backends: Vec<Value> = weights
            .iter()
            .enumerate()
            .map(|(at, weight)| json!({ "name": format!("b{at}.shop"), "weight": weight }))
            .collect();
        let routes = routes(&json!([{ "backendRefs": backends }]));
        let rule = routes.match_request(&request("GET /", &[])).unwrap().rule;
        let mut counts = BTreeMap::<String, f64>::new();
        for count in 0..10_000_u64 {
            let backend = rule.pick(golden_ratio_sequence(start.wrapping_add(count))).unwrap();
            *counts.entry(backend.service.to_string()).or_default() += 1.0;
        }
        let total = f64::from(weights.iter().sum::<i32>());
        for (at, weight) in weights.iter().enumerate() {
            let expected = f64::from(*weight) / total * 1e4;
            let got = counts.get(&format!("b{at}.shop")).copied().unwrap_or(0.0);
            assert!((got - expected).abs() < 10.0, "{weights:?}: {counts:?}");
        }
        assert!(rule.pick(1.0).is_some() && rule.pick(f64::NAN).is_some());
    }
}

#[test]
fn a_backend_keeps_its_port_and_cluster() {
    let routes =
        routes(&json!([{ "backendRefs": [{ "name": "a.b", "port": 8080, "cluster": "phx" }] }]));
    let backend =
        routes.match_request(&request("GET /", &[])).unwrap().rule.pick(0.0).cloned().unwrap();
    assert_eq!((backend.port, backend.cluster), (8080, Some("phx".parse().unwrap())));
}

#[test]
fn requests_are_rewritten() {
    let prefix = |with: &str| json!({ "path": { "replacePrefixMatch": with } });
    let rows = [
        ("/foo", prefix("/xyz"), "/foo/bar?q=1", "/xyz/bar?q=1"),
        ("/foo", prefix("/xyz/"), "/foo/bar", "/xyz/bar"),
        ("/foo/", prefix("/xyz"), "/foo/bar", "/xyz/bar"),
        ("/foo", prefix("/xyz"), "/foo", "/xyz"),
        ("/foo", prefix("/xyz"), "/foo/", "/xyz/"),
        ("/foo", prefix("/"), "/foo/bar", "/bar"),
        ("/foo", prefix("/"), "/foo/", "/"),
        ("/foo", prefix("/"), "/foo?q", "/?q"),
        ("/", prefix("/xyz"), "/a", "/xyz/a"),
        ("/foo", json!({ "path": { "replaceFullPath": "/new" } }), "/foo/bar?q", "/new?q"),
        ("/foo", json!({ "hostname": "c.d" }), "/foo", "/foo"),
    ];
    for (matched, rewrite, path, expected) in rows {
        let rule = json!([
            {
                "matches": [{ "path": { "value": matched } }],
                "filters": [{ "urlRewrite": rewrite }]
            }
        ]);
        let host = if rewrite.get("hostname").is_some() { "c.d" } else { "a.b:80" };
        for authority in ["", "http://a.b:80"] {
            let mut parts = request(&format!("GET {authority}{path}"), &[("host", "a.b:80")]);
            routes(&rule).match_request(&parts).unwrap().edit_request(&mut parts).unwrap();
            assert_eq!(parts.uri.path_and_query().unwrap().as_str(), expected, "{rewrite}");
            assert_eq!(parts.headers["host"], host);
            assert_eq!(
                parts.uri.authority().map(|authority| authority.as_str()),
                (!authority.is_empty()).then_some(host)
            );
        }
    }
}

#[test]
fn headers_are_set_added_and_removed() {
    let change = json!({
        "set": [{ "name": "a", "value": "new" }], "add": [{ "name": "b", "value": "2" }],
        "remove": ["C"]
    });
    let rule = json!([
        { "filters": [{ "requestHeaderModifier": change }, { "responseHeaderModifier": change }] }
    ]);
    let headers = [("a", "old"), ("a", "older"), ("b", "1"), ("c", "1"), ("d", "1")];
    let mut parts = request("GET /", &headers);
    let mut chosen = routes(&rule).match_request(&parts).unwrap();
    let (mut answer, ()) = Response::new(()).into_parts();
    answer.headers = parts.headers.clone();
    chosen.edit_request(&mut parts).unwrap();
    chosen.edit_response(&mut answer);
    for changed in [&parts.headers, &answer.headers] {
        let mut all: Vec<(&str, &str)> =
            changed.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        all.sort_by_key(|(name, _)| *name);
        assert_eq!(all, [("a", "new"), ("b", "1"), ("b", "2"), ("d", "1")]);
    }
}

#[test]
fn redirects_have_the_expected_location_and_status() {
    let rows = [
        (json!({ "hostname": "c.d" }), "http://c.d:8080/foo/x?q", 302),
        (json!({ "scheme": "https" }), "https://a.b/foo/x?q", 302),
        (
            json!({ "scheme": "https", "port": 8443, "statusCode": 301 }),
            "https://a.b:8443/foo/x?q",
            301,
        ),
        (json!({ "port": 80 }), "http://a.b/foo/x?q", 302),
        (
            json!({ "path": { "replacePrefixMatch": "/bar" }, "statusCode": 308 }),
            "http://a.b:8080/bar/x?q",
            308,
        ),
        (json!({ "path": { "replaceFullPath": "/" } }), "http://a.b:8080/?q", 302),
    ];
    for (to, location, status) in rows {
        let rule = json!([
            { "matches": [{ "path": { "value": "/foo" } }], "filters": [{ "requestRedirect": to }] }
        ]);
        let parts = request("GET /foo/x?q", &[("host", "a.b:8080")]);
        let chosen = routes(&rule).match_request(&parts).unwrap();
        let redirect = chosen.redirect(&parts).unwrap().unwrap();
        assert_eq!(
            (redirect.location.to_str().unwrap(), redirect.status.as_u16()),
            (location, status),
            "{to}"
        );
        assert!(chosen.rule.pick(0.5).is_none());
    }
    let parts = request("GET /", &[]);
    assert_eq!(routes(&json!([{}])).match_request(&parts).unwrap().redirect(&parts), Ok(None));
    let nowhere = routes(&json!([{ "filters": [{ "requestRedirect": {} }] }]))
        .match_request(&parts)
        .unwrap()
        .redirect(&parts);
    assert_eq!(nowhere.unwrap_err().reason().as_str(), "bad-request");
}

#[test]
fn a_redirect_keeps_a_target_that_is_not_ascii() {
    let rule = json!([{ "filters": [{ "requestRedirect": { "scheme": "https" } }] }]);
    let parts = request("GET /caf\u{e9}?q=\u{e4}", &[("host", "a.b")]);
    let redirect = routes(&rule).match_request(&parts).unwrap().redirect(&parts).unwrap().unwrap();
    assert_eq!(redirect.location.as_bytes(), "https://a.b/caf\u{e9}?q=\u{e4}".as_bytes());
}

#[test]
fn faults_are_injected_into_a_share_of_matching_requests() {
    let fault = json!({
        "delay": { "percent": 50, "duration": "2s" }, "abort": { "percent": 10, "statusCode": 503 },
        "headers": [{ "name": "x-chaos", "type": "Present" }],
    });
    let delay = Some(Duration::from_secs(2));
    let abort = Some(InjectedAbort::Http(StatusCode::SERVICE_UNAVAILABLE));
    let chosen = routes(&json!([{ "filters": [{ "faultInjection": fault }] }]))
        .match_request(&request("GET /", &[]))
        .unwrap();
    let meant = request("GET /", &[("x-chaos", "1")]).headers;
    for (headers, random, expected) in [
        (&meant, [0.49, 0.09], InjectedFault { delay, abort }),
        (&meant, [0.5, 0.09], InjectedFault { delay: None, abort }),
        (&meant, [0.0, 0.1], InjectedFault { delay, abort: None }),
        (&HeaderMap::new(), [0.0, 0.0], InjectedFault::default()),
    ] {
        assert_eq!(chosen.injected_fault(headers, random), expected, "{random:?}");
    }
}

#[test]
fn a_share_of_requests_is_mirrored() {
    let mirror = |name: &str, percent: u8| {
        json!({
            "requestMirror": { "backendRef": { "name": name }, "percent": percent }
        })
    };
    let routes = routes(&json!([{ "filters": [mirror("a.b", 10), mirror("c.d", 100)] }]));
    let chosen = routes.match_request(&request("GET /", &[])).unwrap();
    let copies = |random: f64| {
        chosen.mirrors(|| random).map(|backend| backend.service.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(
        (copies(0.05), copies(0.5)),
        (vec!["a.b".to_owned(), "c.d".to_owned()], vec!["c.d".to_owned()])
    );
}

#[test]
fn a_backend_has_filters_of_its_own() {
    let set = |kind: &str, value: &str| {
        json!({
            kind: { "set": [{ "name": "x-from", "value": value }] }
        })
    };
    let rewrite = json!({ "urlRewrite": { "path": { "replacePrefixMatch": "/new" } } });
    let mirror = json!({ "requestMirror": { "backendRef": { "name": "copy.shop" } } });
    let filters = json!([
        set("requestHeaderModifier", "backend"),
        set("responseHeaderModifier", "backend"),
        rewrite,
        mirror
    ]);
    let routes = routes(&json!([{
        "matches": [{ "path": { "value": "/a" } }],
        "filters": [set("requestHeaderModifier", "rule")],
        "backendRefs": [{ "name": "old.shop" }, { "name": "new.shop", "filters": filters }],
    }]));
    for (random, name, path, value, answered, copies) in [
        (0.1, "old.shop", "/a/b", "rule", None, 0),
        (0.9, "new.shop", "/new/b", "backend", Some("backend"), 1),
    ] {
        let mut parts = request("GET /a/b", &[]);
        let mut chosen = routes.find(&mut parts, Default::default()).unwrap().unwrap();
        assert_eq!(chosen.pick(random).unwrap().service.to_string(), name);
        assert_eq!(chosen.mirrors(|| 0.0).count(), copies);
        chosen.edit_request(&mut parts).unwrap();
        assert_eq!((parts.uri.path(), parts.headers["x-from"].to_str().unwrap()), (path, value));
        let mut answer = Response::new(()).into_parts().0;
        assert_eq!(chosen.edits_response(), answered.is_some());
        chosen.edit_response(&mut answer);
        assert_eq!(answer.headers.get("x-from").map(|value| value.to_str().unwrap()), answered);
    }
}

#[test]
fn client_specific_routes_override_general_ones() {
    let to = |parent: Value, backend: &str| {
        let rule = json!({ "backendRefs": [{ "name": backend }] });
        json!({ "parentRefs": [parent], "rules": [rule] })
    };
    let own = json!({ "name": "orders.shop", "from": [{ "namespace": "web" }] });
    let mut other_port = own.clone();
    other_port["port"] = 443.into();
    let all = to(json!({ "name": "orders.shop" }), "all.shop");
    for (second, expected) in
        [(to(own, "own.web"), "own.web"), (to(other_port, "own.web"), "all.shop")]
    {
        let routes = compiled(&[all.clone(), second]).unwrap();
        let mut chosen = routes.match_request(&request("GET /", &[])).unwrap();
        assert_eq!(chosen.pick(0.5).unwrap().service.to_string(), expected);
    }
}

#[test]
fn a_cors_preflight_uses_the_rule_of_the_actual_request() {
    let cors =
        json!({ "cors": { "allowOrigins": ["https://web.example"], "allowMethods": ["PUT"] } });
    let routes = routes(
        &json!([{ "matches": [{ "method": "PUT" }], "filters": [cors] }, { "name": "rest" }]),
    );
    let asks = [("origin", "https://web.example"), ("access-control-request-method", "PUT")];
    let find = |line: &str, headers: &[(&str, &str)]| {
        let mut parts = request(line, headers);
        let chosen = routes.find(&mut parts, Default::default()).unwrap().unwrap();
        assert_eq!(parts.method.as_str(), line.split(' ').next().unwrap());
        (chosen.preflight(&parts).map(|fields| fields.len()), parts, chosen)
    };
    assert_eq!(find("OPTIONS /", &asks).0, Some(4));
    for (line, headers) in
        [("OPTIONS /", &asks[..1]), ("OPTIONS /", &asks[1..]), ("PUT /", &asks[..1])]
    {
        assert_eq!(find(line, headers).0, None, "{line} {headers:?}");
    }
    let (_, mut parts, mut chosen) = find("PUT /", &asks[..1]);
    chosen.edit_request(&mut parts).unwrap();
    let mut answer = Response::builder().header("vary", "accept").body(()).unwrap().into_parts().0;
    assert!(chosen.edits_response());
    chosen.edit_response(&mut answer);
    assert_eq!(answer.headers["access-control-allow-origin"], "https://web.example");
    assert_eq!(answer.headers.get_all("vary").iter().count(), 2);
}

#[test]
fn everything_that_cannot_be_compiled_is_reported() {
    let pattern = |text: &str| json!({ "type": "RegularExpression", "name": "a", "value": text });
    let spec = json!({ "parentRefs": [{ "name": "orders.shop" }], "rules": [
        {
            "matches": [
                {}, { "headers": [pattern("a"), pattern("(")], "queryParams": [pattern("[")] }
            ]
        },
        {
            "filters": [{
                "faultInjection": { "delay": { "duration": "1s" }, "headers": [pattern("*")] }
            }]
        },
    ] });
    let expected = [
        "rules[0].matches[1].headers[1]",
        "rules[0].matches[1].queryParams[0]",
        "rules[1].filters.faultInjection.headers[0]",
    ];
    let paths = |mistakes: Vec<CompileError>| {
        mistakes.into_iter().map(|mistake| mistake.path).collect::<Vec<_>>()
    };
    assert_eq!(paths(check_route(&route(&spec))), expected);
    let invalid = compiled(&[spec]).unwrap_err();
    assert!(invalid[0].to_string().starts_with("route r0.shop: rules[0]"), "{}", invalid[0]);
    assert_eq!(paths(invalid.into_iter().map(|invalid| invalid.error).collect()), expected);
}
