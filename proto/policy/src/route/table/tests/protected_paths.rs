//! Other spellings of a path must not lead around external authorization.

use super::*;
use causeway_model::Defaults;

#[test]
fn only_hosts_with_authorization_refuse_ambiguous_paths() {
    let auth = json!({ "protocol": "GRPC", "backendRef": { "name": "opa.auth", "port": 1 } });
    let parents = json!([{ "name": "orders.shop" }]);
    let rules = json!([
        { "matches": [{ "path": { "value": "/admin" } }], "filters": [{ "externalAuth": auth }] },
        { "matches": [{ "path": { "value": "/admin/Open" } }] },
    ]);
    let table = compiled(&[
        json!({ "parentRefs": parents, "hostnames": ["a.test"], "rules": rules }),
        json!({ "parentRefs": parents, "rules": [{}] }),
    ]);
    for (target, expected) in [
        ("a.test/admin/X;y", Some("r0.shop/0")),
        ("a.test/admin/Open", Some("r0.shop/1")),
        ("a.test/Administrator", Some("r1.shop/0")),
        ("a.test/ADMIN", None),
        ("a.test/admin;x/users", None),
        ("a.test/admin%2Fusers", None),
        ("b.test/ADMIN", Some("r1.shop/0")),
        ("b.test/admin%2Fusers", Some("r1.shop/0")),
    ] {
        for defaults in [Defaults::V0_2, Defaults::V0_3] {
            let mut request = request(&format!("GET http://{target}"), &[]);
            let found = table.as_ref().unwrap().find(&mut request, defaults);
            let rule = found.ok().map(|found| found.unwrap().rule.id().to_string());
            assert_eq!(rule.as_deref(), expected, "{target} with {defaults:?}");
        }
    }
}
