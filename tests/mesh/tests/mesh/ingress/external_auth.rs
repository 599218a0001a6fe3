//! External authorization in routes and in access policies, for an ingress and for a sidecar.

use super::fixture::{Edge, WEB, assert_has, read_head, reflector};
use causeway_test_mesh::{SOON, Service, wait_until};
use std::io::{Read, Write};

const SERVER: &str = "protocol: HTTP, backendRef: { name: auth.shop, port: 80 }, timeout: 4s, \
    http: { path: /check, allowedResponseHeaders: [x-user, x-role] }";

/// Decides by the authorization header, and gives the body as the user.
fn authorization_server() -> Service {
    Service::tcp(|mut tcp| {
        loop {
            let head = read_head(&mut tcp)?;
            let mut body = String::new();
            let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
            let length = header("content-length: ").map_or(0, |value| value.parse().unwrap());
            (&tcp).take(length).read_to_string(&mut body)?;
            let authorization =
                if head.contains(" /check/") { header("authorization: ") } else { None };
            let response = match authorization {
                Some("good") => &format!("200 OK\r\nx-user: ann{body}\r\nx-private: 1"),
                Some("renew") => "200 OK\r\nset-cookie: a=1\r\nset-cookie: b=2",
                Some("error") => "500 Error",
                Some("empty") => "204 No Content",
                Some("crash") => return Ok(()),
                Some("hang") => continue,
                Some("large-consent") => "200 OK",
                _ => "302 Found\r\nlocation: /login",
            };
            let is_large = authorization.is_some_and(|token| token.starts_with("large"));
            let length = if is_large { 70_000 } else { 0 };
            let page = "x".repeat(length);
            write!(tcp, "HTTP/1.1 {response}\r\ncontent-length: {length}\r\n\r\n{page}")?;
        }
    })
}

/// Checks what `configure` must achieve. Then runs `more` with the URL of each client.
fn check(name: &str, configure: fn(&Edge), more: fn(&Edge, &str)) {
    let Some(edge) = Edge::new(name, "curl") else { return };
    configure(&edge);
    let app = reflector();
    let auth = authorization_server();
    let web = edge.serve(WEB, &app);
    let mut server = edge.serve("auth.shop:80", &auth);
    let listen = format!("{}:8081={WEB}", edge.ip);
    let _client = edge.mesh.sidecar(&edge.iad, "client").flag("--listen", &listen).start();
    let _ingress = edge.start(&[], "--http IP:8080=web.shop:80");
    for url in ["a.test:8080", "--http2-prior-knowledge a.test:8080", "a.test:8081"] {
        let call = |token: &str| edge.curl(&format!("-H authorization:{token} {url}/x"));
        let seen = call("good -H x-user:forged -H x_user:forged -H x-role:forged");
        assert_has(&seen, &["GET /x ", "x-user: ann\n"]);
        assert!(!seen.contains("forged") && !seen.contains("x-private"), "{seen}");
        assert_has(&call("renew"), &["set-cookie: a=1\nset-cookie: b=2\n", "\n\nGET /x "]);
        assert_has(&call("bad"), &[" 302", "location: /login", "auth-denied"]);
        assert_has(&call("empty"), &[" 403", "auth-denied"]);
        assert_has(&call("large-consent"), &["GET /x "]);
        assert_has(&call("large-denial"), &[" 302", "location: /login"]);
        for failure in ["error", "crash"] {
            assert_has(&call(failure), &[" 503", "auth-unavailable"]);
        }
        assert_has(&edge.curl(&format!("{url}/public/a")), &["GET /public/a "]);
        for path in ["/public/../x", "/public/%2e%2e/x", "/public/..%2fx", "/public/..;/x"] {
            let seen = edge.curl(&format!("--path-as-is {url}{path}"));
            assert_has(&seen, &["causeway-reason"]);
        }
        more(&edge, url);
    }
    // Bytes that a sidecar does not take for HTTP must not get around the check.
    let mut tcp = edge.connect(8081);
    tcp.write_all(b"\0 /x\r\n\r\n").unwrap();
    assert!(
        !read_head(&mut tcp).is_ok_and(|head| head.contains(" 200 ")),
        "{}",
        web.process.tail()
    );
    assert_has(&edge.curl("-H authorization:hang a.test:8080"), &["auth-unavailable"]);
    server.process.kill();
    assert_has(&edge.curl("-H authorization:good a.test:8080"), &["auth-unavailable"]);
}

#[test]
fn a_route_lets_only_approved_requests_pass() {
    let configure = |edge: &Edge| {
        let filter = format!("{{ externalAuth: {{ {SERVER}, forwardBody: {{ maxSize: 4 }} }} }}");
        edge.set_rule(&format!(
            "{{ matches: [{{ path: {{ value: /public }} }}] }}, {{ filters: [{filter}] }}"
        ));
    };
    check("auth-route", configure, |edge, url| {
        let post = |body: &str| edge.curl(&format!("-H authorization:good -d {body} {url}"));
        assert_has(&post("1234"), &["x-user: ann1234\n", "\n\n1234"]);
        assert_has(&post("12345"), &[" 413", "body-too-large"]);
    });
}

#[test]
fn an_access_policy_lets_only_approved_requests_pass() {
    let configure = |edge: &Edge| {
        let check = format!("{{ server: {{ {SERVER} }}, except: [{{ paths: [/public/*] }}] }}");
        // It also covers the server's own service, which must not have to ask itself.
        edge.apply("AccessPolicy", &format!("{{ service: '*.*', externalAuth: {check} }}"));
    };
    check("auth-policy", configure, |edge, url| {
        let test = "policy test --context iad --from a/b --to web.shop:80 --method GET --path /x";
        assert_has(
            &edge.mesh.ok(&Vec::from_iter(test.split(' '))),
            &["if the authorization server"],
        );
        assert_has(&edge.curl(&format!("-H authorization:good -d body {url}")), &["\n\nbody"]);
    });
}

#[test]
fn a_policy_for_the_cluster_covers_a_later_namespace() {
    let Some(edge) = Edge::new("cluster-policy", "curl") else { return };
    edge.apply("AccessPolicy", "{ service: '*.*' }");
    let app = Service::http("later");
    let _sidecars =
        [edge.serve("web.later:80", &app), edge.start(&[], "--http IP:8080=web.later:80")];
    assert_has(&edge.curl("a.test:8080"), &[" 403"]);
    edge.apply("AccessPolicy", "{ service: '*.shop' }");
    wait_until(SOON, "the service is open", || edge.curl("a.test:8080").ends_with("later"));
}

#[test]
fn a_server_gets_a_listed_uri_at_a_fixed_path_and_cookies_in_one_header() {
    let Some(mut edge) = Edge::new("auth-fixed-path", "curl") else { return };
    crate::defaults::restart_with(&mut edge.iad.gateways[0], Some("0.3"));
    let app = reflector();
    // denies, with the request as the reason
    let auth = Service::tcp(|mut tcp| {
        let head = read_head(&mut tcp)?;
        write!(tcp, "HTTP/1.1 401 No\r\nconnection: close\r\n\r\n{head}")
    });
    let _sidecars = [edge.serve(WEB, &app), edge.serve("auth.shop:80", &auth)];
    let listed = "allowedHeaders: [x-forwarded-uri, cookie], allowedResponse";
    let server = SERVER.replace("allowedResponse", listed);
    edge.set_rule(&format!("{{ filters: [{{ externalAuth: {{ {server} }} }}] }}"));
    let _ingress = edge.start(&[], "--http IP:8080=web.shop:80 --trusted-proxy 127.0.0.1/32");
    let seen = edge.curl("-H x-forwarded-uri:/forged a.test:8080/a%2F%2Fb?c");
    assert_has(&seen, &["GET /check HTTP", "x-forwarded-uri: /a%2F%2Fb?c\n"]);
    assert!(!seen.contains("forged"), "{seen}");
    let seen = edge.curl("--http2-prior-knowledge -H cookie:a=1 -H cookie:b=2 a.test:8080");
    assert_has(&seen, &["cookie: a=1; b=2\n"]);
}
