//! Rule precedence, compared with a literal implementation of the Gateway API specification.

use super::*;
use causeway_model::route::{MethodMatch, PathMatch, ValueMatch};
use proptest::prelude::*;

#[test]
fn the_better_match_wins_in_any_position() {
    let path = |kind: &str, value: &str| json!({ "path": { "type": kind, "value": value } });
    let header = |name: &str| json!({ "name": name, "type": "Present" });
    // The second match of each pair wins, regardless of rule order.
    let pairs = [
        (path("PathPrefix", "/a/b"), path("Exact", "/a/b")),
        (path("PathPrefix", "/a/b"), path("RegularExpression", "/a/.*")),
        (path("RegularExpression", "/a/.*"), path("Exact", "/a/b")),
        (path("PathPrefix", "/a"), path("PathPrefix", "/a/b")),
        (json!({ "method": "POST" }), path("PathPrefix", "/a")),
        (json!({}), json!({ "method": "POST" })),
        (json!({ "headers": [header("x"), header("y")] }), json!({ "method": "POST" })),
        (json!({ "headers": [header("x")] }), json!({ "headers": [header("x"), header("y")] })),
        (json!({ "queryParams": [header("q"), header("r")] }), json!({ "headers": [header("x")] })),
        (
            json!({ "queryParams": [header("q")] }),
            json!({ "queryParams": [header("q"), header("r")] }),
        ),
        (json!({}), json!({ "method": { "method": "b" } })),
        (json!({ "method": { "method": "b" } }), json!({ "method": { "service": "a" } })),
        (
            json!({ "method": { "service": "a" } }),
            json!({ "method": { "service": "a", "method": "b" } }),
        ),
    ];
    let asked = request("POST /a/b?q=1&r=2", &[("x", "1"), ("y", "2"), GRPC]);
    for (worse, better) in pairs {
        let rules = |first: &Value, second: &Value| {
            json!([
                { "matches": [first] }, { "matches": [second] }
            ])
        };
        let place = |rules: &Value| routes(rules).match_request(&asked).unwrap().rule.id().index;
        let places = (place(&rules(&worse, &better)), place(&rules(&better, &worse)));
        assert_eq!(places, (1, 0), "{worse} {better}");
        assert_eq!(place(&rules(&better, &better)), 0, "of equal ones the first");
    }
}

#[test]
fn the_longer_host_wins_and_then_the_older_route() {
    let with = |hosts: Value| {
        json!({
            "parentRefs": [{ "name": "orders.shop" }], "hostnames": hosts, "rules": [{}]
        })
    };
    let specs = [
        with(json!([])),
        with(json!(["*.b.example"])),
        with(json!(["*.a.b.example"])),
        with(json!(["x.a.b.example"])),
        with(json!([])),
    ];
    let routes = compiled(&specs).unwrap();
    let rows = [
        ("x.a.b.example", "r3"),
        ("y.a.b.example", "r2"),
        ("a.b.example", "r1"),
        ("b.example", "r0"),
    ];
    for (host, expected) in rows {
        let chosen = routes.match_request(&request("GET /", &[("host", host)])).unwrap();
        assert_eq!(chosen.rule.id().to_string(), format!("{expected}.shop/0"), "{host}");
    }
    // Routes of the same age are ordered by namespace, then by name.
    let names: Vec<RouteName> = ["a.z", "b.a", "c.a"].map(|name| name.parse().unwrap()).into();
    let route = route(&with(json!([])));
    let sources =
        names.iter().map(|name| RouteSource { name, created: Revision(1), route: &route });
    let routes =
        RouteTable::compile(&"orders.shop".parse().unwrap(), 80, &sources.collect::<Vec<_>>())
            .unwrap();
    assert_eq!(
        routes.match_request(&request("GET /", &[])).unwrap().rule.id().to_string(),
        "b.a/0"
    );
}

/// Whether a request matches, comparing path segments and headers one by one.
fn naive_holds(one: &RouteMatch, parts: &request::Parts) -> bool {
    let segments = |path: &str| {
        path.split('/').filter(|part| !part.is_empty()).map(str::to_owned).collect::<Vec<_>>()
    };
    let path = match &one.path {
        None => true,
        Some(PathMatch::Exact(path)) => path.as_str() == parts.uri.path(),
        Some(PathMatch::Prefix(path)) => {
            segments(parts.uri.path()).starts_with(&segments(path.as_str()))
        }
        Some(PathMatch::Pattern(_)) => unreachable!("none is generated"),
    };
    let method = match &one.method {
        Some(MethodMatch::Http(method)) => method.as_str() == parts.method.as_str(),
        _ => true,
    };
    let headers = one.headers.iter().all(|header| {
        let value = parts.headers.get(header.name.as_str()).map(|value| value.to_str().unwrap());
        value.is_some_and(
            |value| matches!(&header.test, ValueMatch::Exact(expected) if expected == value),
        )
    });
    path && method && headers
}

/// The Gateway API precedence criteria, in order. Higher values win.
fn naive_rank(host: Option<&str>, one: &RouteMatch) -> [usize; 6] {
    let (exact, prefix) = match &one.path {
        Some(PathMatch::Exact(_)) => (1, 0),
        Some(PathMatch::Prefix(path)) => (0, path.as_str().trim_end_matches('/').len()),
        _ => (0, 0),
    };
    let plain = host.filter(|host| !host.starts_with('*')).map_or(0, str::len);
    let method = usize::from(one.method.is_some());
    let headers = one.headers.len();
    [plain, host.map_or(0, str::len), exact, prefix, method, headers]
}

/// The indexes of the route and the rule that a request matches.
fn naive(specs: &[Arc<Route>], host: &str, parts: &request::Parts) -> Option<(usize, usize)> {
    let mut best: Option<([usize; 6], (usize, usize))> = None;
    for (at, route) in specs.iter().enumerate() {
        let named = route.hostnames.iter().map(|name| Some(name.as_str()));
        let hosts: Vec<Option<&str>> =
            if route.hostnames.is_empty() { vec![None] } else { named.collect() };
        for name in hosts {
            let fits = name.is_none_or(|name| match name.strip_prefix('*') {
                Some(ending) => host.ends_with(ending),
                None => host == name,
            });
            if !fits {
                continue;
            }
            for (place, rule) in route.rules.iter().enumerate() {
                for one in rule.matches.iter().filter(|one| naive_holds(one, parts)) {
                    let rank = naive_rank(name, one);
                    let first = |known, known_place| {
                        rank > known || (rank == known && (at, place) < known_place)
                    };
                    if best.is_none_or(|(known, known_place)| first(known, known_place)) {
                        best = Some((rank, (at, place)));
                    }
                }
            }
        }
    }
    best.map(|(_, place)| place)
}

fn any_match() -> impl Strategy<Value = Value> {
    let path =
        prop::option::of((prop::sample::select(vec!["Exact", "PathPrefix"]), "/|(/[ab]){1,3}/?"));
    let headers = prop::collection::btree_map("[xy]", "[12]", 0..3);
    let method = prop::option::of(prop::sample::select(vec!["GET", "POST"]));
    (path, method, headers).prop_map(|(path, method, headers)| {
        let headers =
            headers.into_iter().map(|(name, value)| json!({ "name": name, "value": value }));
        let mut one = json!({ "headers": headers.collect::<Value>() });
        if let Some((kind, value)) = path {
            one["path"] = json!({ "type": kind, "value": value });
        }
        if let Some(method) = method {
            one["method"] = json!(method);
        }
        one
    })
}

fn any_route() -> impl Strategy<Value = Value> {
    let rule =
        prop::collection::vec(any_match(), 1..4).prop_map(|matches| json!({ "matches": matches }));
    let hosts = prop::collection::vec("(\\*\\.)?[ab]\\.c|\\*\\.c", 0..3);
    (hosts, prop::collection::vec(rule, 1..5)).prop_map(|(hosts, rules)| {
        json!({
            "parentRefs": [{ "name": "orders.shop" }], "hostnames": hosts, "rules": rules
        })
    })
}

/// Method, path, host and headers.
fn any_request() -> impl Strategy<Value = (String, String, String, BTreeMap<String, String>)> {
    let headers = prop::collection::btree_map("[xy]", "[12]", 0..3);
    ("GET|POST", "/|(/[ab]){1,4}/?", "([ab]\\.){0,2}c", headers)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn rule_selection_matches_the_naive_reference(
        specs in prop::collection::vec(any_route(), 1..5),
        asked in prop::collection::vec(any_request(), 1..40),
    ) {
        let routes = compiled(&specs).unwrap();
        let specs: Vec<Arc<Route>> = specs.iter().map(route).collect();
        for (method, path, host, headers) in asked {
            let mut all: Vec<(&str, &str)> = headers.iter().map(
                |(name, value)| (name.as_str(), value.as_str())
            ).collect();
            all.push(("host", &host));
            let parts = request(&format!("{method} {path}"), &all);
            let chosen = routes.match_request(&parts).map(|chosen| chosen.rule.id().to_string());
            let expected = naive(&specs, &host, &parts).map(
                |(route, rule)| format!("r{route}.shop/{rule}")
            );
            prop_assert_eq!(chosen, expected, "{} {} {} {:?}", method, host, path, headers);
        }
    }
}
