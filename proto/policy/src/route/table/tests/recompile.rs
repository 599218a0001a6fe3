//! A table that replaces an earlier one.

use super::*;

#[test]
fn only_changed_routes_are_compiled_again() {
    let names: [RouteName; 2] = ["a.shop", "b.shop"].map(|name| name.parse().unwrap());
    let compile = |previous, paths: [&str; 2]| {
        let routes = paths.map(|path| {
            let rules = json!([{ "matches": [{ "path": { "value": path } }] }]);
            route(&json!({ "parentRefs": [{ "name": "orders.shop" }], "rules": rules }))
        });
        let sources = names.iter().zip(&routes);
        let sources =
            sources.map(|(name, route)| RouteSource { name, created: Revision(1), route });
        let service = "orders.shop".parse().unwrap();
        RouteTable::recompile(previous, &service, 80, &Vec::from_iter(sources)).unwrap()
    };
    let rule = |table: &RouteTable, line| {
        table.match_request(&request(line, &[])).map(|matched| matched.rule)
    };
    let old = compile(None, ["/a", "/b"]);
    let new = compile(Some(&old), ["/a", "/c"]);
    assert!(Arc::ptr_eq(&rule(&old, "GET /a").unwrap(), &rule(&new, "GET /a").unwrap()));
    assert!(rule(&new, "GET /b").is_none() && rule(&new, "GET /c").is_some());
}
