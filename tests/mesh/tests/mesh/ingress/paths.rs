//! Paths that applications read in several ways, and rewrites with captures.

use super::fixture::{Edge, WEB, assert_has, reflector};
use causeway_test_mesh::{SOON, Service, wait_until};

#[test]
fn an_encoded_path_arrives_unchanged_unless_its_readings_get_different_decisions() {
    let Some(mut edge) = Edge::new("ingress-paths", "curl") else { return };
    let app = reflector();
    let other = Service::http("other");
    let _sidecars = [edge.serve(WEB, &app), edge.serve("other.shop:80", &other)];
    edge.set_rule(
        "{ matches: [{ path: { value: /api/small } }], maxBodyBytes: 1 }, \
         { matches: [{ path: { value: /api } }] }, { backendRefs: [{ name: other.shop }] }",
    );
    let rules = "[{ action: allow }, { action: deny, to: [{ paths: [/api/admin/*] }] }]";
    edge.apply("AccessPolicy", &format!("{{ service: web.shop, rules: {rules} }}"));
    let _ingress = edge.start(&[], "--http IP:8080=web.shop:80");
    let call = |edge: &Edge, path: &str| edge.curl(&format!("--path-as-is a.test:8080{path}"));
    assert_has(&call(&edge, "/api/team%2Fshop"), &["\n\nother"]);

    crate::defaults::restart_with(&mut edge.iad.gateways[0], Some("0.3"));
    wait_until(SOON, "the new defaults apply", || {
        call(&edge, "/api/team%2Fshop").contains("GET /api/team%2Fshop ")
    });
    for (path, expected) in [
        ("/api/a//b?c=%2F", "GET /api/a//b?c=%2F "),
        ("/api/%7Eann;v=1", "GET /api/%7Eann;v=1 "),
        ("/api/%C1%AA%CF%B5", "GET /api/%C1%AA%CF%B5 "),
        ("/api/%C1%A1dmin/users", " 403 "),
        ("/api/%C0%AE%C0%AE/x", " 400 "),
        ("/x/../api/a", "GET /api/a "),
        ("/api/..%2Fx", " 400 "),
        ("/api/small%2Fx", " 400 "),
        ("/api/admin%2Fusers", " 403 "),
        ("/api/%61dmin/users", " 403 "),
        ("/api//admin/users", " 403 "),
    ] {
        assert_has(&call(&edge, path), &[expected]);
    }
}

#[test]
fn a_rewrite_has_the_captures_of_its_match_and_cannot_leave_its_directory() {
    let Some(mut edge) = Edge::new("ingress-captures", "curl") else { return };
    crate::defaults::restart_with(&mut edge.iad.gateways[0], Some("0.3"));
    let app = reflector();
    let _web = edge.serve(WEB, &app);
    edge.set_rule(
        "{ matches: [{ path: { type: RegularExpression, value: '/old-([^/]*)(/|$)(.*)' } }], \
         filters: [{ urlRewrite: { path: { type: ReplaceFullPath, \
         replaceFullPath: /new/$1/$3 } } }] }",
    );
    let _ingress = edge.start(&[], "--http IP:8080=web.shop:80");
    for (path, expected) in [
        ("/old-a/b/c?d=$1", "GET /new/a/b/c?d=$1 "),
        ("/old-a", "GET /new/a/ "),
        ("/old-a/b%20c", "GET /new/a/b%20c "),
        ("/old-../secret", " 400 "),
    ] {
        assert_has(&edge.curl(&format!("--path-as-is a.test:8080{path}")), &[expected]);
    }
}

#[test]
fn a_fragment_is_encoded_only_where_a_rule_has_read_the_path() {
    let Some(edge) = Edge::new("ingress-fragments", "curl") else { return };
    let app = reflector();
    let _sidecars = [edge.serve(WEB, &app), edge.start(&[], "--http IP:8080=web.shop:80")];
    let wait_for = |target: &str| {
        let line = format!("GET {target} ");
        wait_until(SOON, &line, || edge.curl("--request-target /a#b a.test:8080").contains(&line));
    };
    wait_for("/a#b");
    edge.set_rule("{ matches: [{ path: { value: /a } }] }, {}");
    wait_for("/a%23b");
    edge.set_rule("{}");
    wait_for("/a#b");
    let rules = "[{ action: allow }, { action: deny, to: [{ paths: [/a] }] }]";
    edge.apply("AccessPolicy", &format!("{{ service: web.shop, rules: {rules} }}"));
    wait_for("/a%23b");
}
