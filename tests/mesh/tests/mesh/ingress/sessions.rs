//! Rules that tell clients or endpoints apart: session persistence, rate limits and outliers.

use super::fixture::{Edge, WEB, assert_has, read_head};
use causeway_test_mesh::{SOON, Service, wait_until};
use std::collections::BTreeMap;
use std::io::Write;

const FLAGS: &str = "--http IP:8080=web.shop:80";

#[test]
fn a_cookie_keeps_its_backend_and_endpoint_until_that_is_gone() {
    let Some(edge) = Edge::new("ingress-sessions", "curl") else { return };
    let mut servers = [("a", WEB), ("b", WEB), ("c", "new.shop:80")].map(|(name, service)| {
        let app = Service::http(name);
        (edge.mesh.sidecar(&edge.iad, name).serve(service, app.addr()).start(), app)
    });
    let backends = "backendRefs: [{ name: web.shop, weight: 2 }, { name: new.shop }]";
    edge.set_rule(&format!("{{ {backends}, sessionPersistence: {{ sessionName: id }} }}"));
    let mut ingress = edge.start(&[], FLAGS);
    let call = |cookie: &str| {
        let seen = edge.curl(&format!("-H cookie:x=1;{cookie} a.test:8080"));
        let new =
            seen.lines().find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next());
        (seen.lines().last().unwrap().to_owned(), new.map(String::from))
    };
    let mut cookies = BTreeMap::new();
    wait_until(SOON, "each endpoint has a session", || {
        cookies.extend([call("id=invalid")]);
        cookies.len() == 3
    });
    // Another process must understand them.
    ingress.hot_restart().wait_exit(SOON);
    for (endpoint, cookie) in cookies.iter().cycle().take(30) {
        assert_eq!(call(cookie.as_ref().unwrap()), (endpoint.clone(), None));
    }
    servers[0].0.process.terminate(SOON);
    assert_eq!(call(cookies["a"].as_ref().unwrap()).0, "b");
}

#[test]
fn each_address_has_its_own_rate_limit() {
    let Some(edge) = Edge::new("ingress-rates", "curl") else { return };
    let app = Service::http("web");
    edge.set_rule("{ rateLimit: { requestsPerSecond: 1, burst: 5, perAddress: true } }");
    let _sidecars = [edge.serve(WEB, &app), edge.start(&[], FLAGS)];
    assert_has(&edge.curl("--interface 127.0.0.8 a.test:8080/[1-50]"), &[" 429 "]);
    let other = edge.curl("--interface 127.0.0.9 a.test:8080/[1-5]");
    assert_eq!(other.matches(" 200 ").count(), 5, "{other}");
}

#[test]
fn an_endpoint_is_ejected_after_the_errors_that_the_rule_allows() {
    let Some(edge) = Edge::new("ingress-outliers", "curl") else { return };
    let bad = Service::tcp(|mut tcp| {
        loop {
            read_head(&mut tcp)?;
            tcp.write_all(b"HTTP/1.1 500 Error\r\ncontent-length: 0\r\n\r\n")?;
        }
    });
    let apps = [("bad", bad), ("good", Service::http("good"))];
    let _sidecars = apps
        .each_ref()
        .map(|(name, app)| edge.mesh.sidecar(&edge.iad, name).serve(WEB, app.addr()).start());
    // The affinity keeps the balancer from avoiding the endpoint by itself.
    let outliers = "outlierDetection: { consecutiveErrors: 2, ejectionTime: 10m }";
    edge.set_rule(&format!("{{ {outliers}, sessionAffinity: {{ header: x-user }} }}"));
    let _ingress = edge.start(&[], FLAGS);
    let responses = (0..40).map(|user| edge.curl(&format!("-H x-user:{user} a.test:8080")));
    assert_eq!(responses.filter(|seen| !seen.ends_with("good")).count(), 2);
}
