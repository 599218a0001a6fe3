//! `causeway ingress` with real clients. Needs OpenSSL 3, curl and h2load.

mod assigned;
mod bodies;
mod browser;
mod clients;
mod external_auth;
mod failover;
mod fixture;
mod like_nginx;
mod listeners;
mod nginx;
mod outages;
mod paths;
mod sessions;
mod slow_clients;
mod website;

use crate::company_ca::pki::{EC, RSA};
use causeway_test_mesh::{Process, SOON, Service, wait_until};
use fixture::{Edge, HTTP, WEB, assert_has, read_head, reflector, upgrade_request};
use std::io::{Read, Write};

/// Each way to ask for the host `a.test`, with the response's version and the scheme.
const CLIENTS: [(&str, &str, &str); 5] = [
    ("--http1.1 http://a.test:8080", "HTTP/1.1", "http"),
    ("--http2-prior-knowledge http://a.test:8080", "HTTP/2", "http"),
    ("--http1.1 https://a.test:8443", "HTTP/1.1", "https"),
    ("--http2 https://a.test:8443", "HTTP/2", "https"),
    ("--tls-max 1.2 https://a.test:8443", "HTTP/2", "https"),
];

#[test]
fn every_client_reaches_an_http1_server_and_none_can_claim_an_identity_or_address() {
    let Some(edge) = Edge::new("ingress-requests", "curl") else { return };
    let app = reflector();
    let _web = edge.serve(WEB, &app);
    edge.certify("a.test", EC);
    let ingress =
        edge.start(&["a.test"], &format!("--http a.test@IP:8080={WEB} --https IP:8443={WEB}"));
    let names = "x-forwarded-client-cert x_forwarded_client_cert x-forwarded-for x_forwarded_for \
        x-forwarded-host x-forwarded-proto x-real-ip forwarded causeway-connection";
    let forged: String = names.split(' ').flat_map(|name| ["-H ", name, ":forged "]).collect();
    let body: String = (0..400_000).map(|number| number.to_string()).collect();
    std::fs::write(edge.mesh.path("body"), &body).unwrap();
    for (client, version, scheme) in CLIENTS {
        let more = "-H causeway-deadline:1 -H connection:x-forwarded-for -H expect: -d @body";
        let seen = edge.curl(&format!("{forged} {more} --interface 127.0.0.9 {client}/x?y"));
        assert_has(&seen, &[&format!("{version} 200"), "POST /x?y HTTP/1.1", "host: a.test:8"]);
        assert_has(&seen, &["-for: 127.0.0.9\n", &format!("-proto: {scheme}\n"), "/sa/ingress\n"]);
        assert!(!seen.contains("forged") && seen.ends_with(&body), "{client}: {seen:.2000}");
    }
    assert_has(
        &edge.curl("-H cookie:a=1 -H cookie:b=2 https://a.test:8443"),
        &["cookie: a=1; b=2"],
    );
    assert_has(&edge.curl("http://b.test:8080"), &[" 404 ", "\n\nno-route\n"]);
    for raw in ["CONNECT a.test:80 HTTP/1.1\r\nhost: a.test\r\n\r\n", "\0not HTTP\r\n\r\n"] {
        let mut tcp = edge.connect(HTTP);
        tcp.write_all(raw.as_bytes()).unwrap();
        assert_has(&read_head(&mut tcp).unwrap(), &[" 400 "]);
    }
    wait_until(SOON, "the statistics show the ingress", || {
        edge.mesh.ok(&["edges", "--context", "iad"]).contains("ingress")
    });

    let rules = "[{ action: allow, from: [{ namespace: shop }] }]";
    edge.apply("AccessPolicy", &format!("{{ service: web.shop, rules: {rules} }}"));
    wait_until(SOON, "the policy applies", || edge.curl(CLIENTS[0].0).contains(" 403"));
    for (client, ..) in CLIENTS {
        for more in ["", "-I", "-H content-type:application/grpc"] {
            let seen = edge.curl(&format!("{more} {client}"));
            assert_has(&seen, &["causeway-reason: denied"]);
            assert!(!seen.contains("shop") && !seen.contains("curl:"), "{seen}");
        }
    }
    ingress.process.wait_access("the denial", |line| line["reason"] == "denied");
}

#[test]
fn routes_choose_backends_for_a_name_that_nothing_serves() {
    let Some(edge) = Edge::new("ingress-routes", "curl") else { return };
    let app = reflector();
    let _web = edge.serve(WEB, &app);
    let rules = "[{ matches: [{ path: { value: /web } }], backendRefs: [{ name: web.shop }] }, \
        { matches: [{ path: { value: /old } }], \
        filters: [{ requestRedirect: { hostname: b.test } }] }]";
    let parents = "parentRefs: [{ name: edge.shop }], hostnames: [a.test]";
    edge.apply("Route", &format!("{{ {parents}, rules: {rules} }}"));
    edge.certify("a.test", EC);
    let _ingress =
        edge.start(&["a.test"], "--http IP:8080=edge.shop:80 --https IP:8443=edge.shop:80");
    for (client, _, scheme) in CLIENTS {
        assert_has(&edge.curl(&format!("{client}/web/1")), &["GET /web/1 "]);
        assert_has(&edge.curl(&format!("-H host:A.test. {client}/web")), &["GET /web "]);
        assert_has(
            &edge.curl(&format!("{client}/old")),
            &[&format!("location: {scheme}://b.test")],
        );
        assert_has(&edge.curl(&format!("--path-as-is {client}/web/../admin")), &["no-route"]);
    }
    wait_until(SOON, "the route is known to have an effect", || {
        !edge.mesh.run(&["check", "--context", "iad"]).stdout.contains("no effect")
    });
}

#[test]
fn server_names_choose_certificates_and_a_reload_keeps_connections() {
    let Some(edge) = Edge::new("ingress-tls", "curl") else { return };
    let app = reflector();
    let other = Service::http("other");
    let [first, wildcard, own] = [("a.test", EC), ("*.b.test", RSA), ("own.b.test", EC)]
        .map(|(host, key)| edge.certify(host, key));
    let [chain, key] = ["crt", "key"].map(|extension| edge.pki.file("own.b.test", extension));
    let line = format!(
        "exec openssl s_server -www -accept {}:9443 -cert {chain} -cert_chain {chain} -key {key}",
        edge.ip
    );
    let _server = Process::shell(edge.mesh.dir(), "openssl", &line);
    wait_until(SOON, "OpenSSL listens", || edge.curl("https://own.b.test:9443").contains(" 200 "));
    let tls = edge.mesh.sidecar(&edge.iad, "tls").serve("tls.shop:443", (edge.ip, 9443).into());
    let _sidecars = [edge.serve(WEB, &app), edge.serve("other.shop:80", &other), tls.start()];
    let flags = "--https a.test@IP:8443=web.shop:80 --https *.b.test@IP:8443=other.shop:80 \
        --tls-passthrough own.b.test@IP:8443=tls.shop:443";
    let _ingress = edge.start(&["a.test", "*.b.test"], flags);
    assert!(edge.presents("x.b.test", &wildcard) && edge.presents("own.b.test", &own));
    assert_has(&edge.curl("https://x.b.test:8443"), &["\n\nother"]);
    assert_has(&edge.curl("https://own.b.test:8443"), &["s_server"]);
    assert_has(&edge.curl("-H host:own.b.test https://x.b.test:8443"), &[" 421"]);

    let mut socket = edge.connect_tls("a.test");
    socket.write_all(&upgrade_request("/")).unwrap();
    assert_has(&read_head(&mut socket).unwrap(), &[" 101 "]);
    std::fs::write(edge.pki.file("a.test", "key"), &own.key).unwrap();
    let is_reported =
        || edge.mesh.run(&["diagnose", "--context", "iad"]).stdout.contains("a.test.crt");
    wait_until(SOON, "the wrong key is reported", is_reported);
    assert!(edge.presents("a.test", &first));
    let second = edge.certify("a.test", RSA);
    wait_until(SOON, "the new certificate", || edge.presents("a.test", &second) && !is_reported());
    socket.write_all(b"still open").unwrap();
    socket.conn.send_close_notify();
    let mut echoed = String::new();
    socket.read_to_string(&mut echoed).unwrap();
    assert_eq!(echoed, "still open");
}

#[test]
fn only_listed_proxies_name_the_client_and_its_limit_follows_that_name() {
    let Some(edge) = Edge::new("ingress-proxies", "curl") else { return };
    let app = reflector();
    let _web = edge.serve(WEB, &app);
    edge.certify("a.test", EC);
    let flags = "--http IP:8080=web.shop:80 --https IP:8443=web.shop:80 --max-per-client 2 \
        --proxy-protocol-from 127.0.0.1/32 --trusted-proxy 127.0.0.8/32";
    let ingress = edge.start(&["a.test"], flags);
    assert_has(&edge.curl("--haproxy-protocol https://a.test:8443"), &["HTTP/2 200"]);
    assert_has(&edge.curl("http://a.test:8080"), &["curl: "]);
    ingress.process.wait_log("sent no valid header");
    assert_has(
        &edge.curl("--interface 127.0.0.9 --haproxy-protocol http://a.test:8080"),
        &[" 400 "],
    );

    let through_proxy =
        || edge.curl("--interface 127.0.0.8 -H x-forwarded-for:10.0.0.1,192.0.2.1 a.test:8080");
    assert_has(&through_proxy(), &["-for: 192.0.2.1, 127.0.0.8\n", "x-real-ip: 192.0.2.1\n"]);
    let open = |client: &str| {
        let mut tcp = edge.connect(HTTP);
        let header = format!("PROXY TCP4 {client} 192.0.2.9 5 80\r\n");
        tcp.write_all(&[header.into_bytes(), upgrade_request("/")].concat()).unwrap();
        read_head(&mut tcp).is_ok_and(|head| head.contains(" 101 ")).then_some(tcp)
    };
    let sockets = ["192.0.2.1", "192.0.2.1", "192.0.2.1", "192.0.2.2"].map(open);
    assert_eq!(sockets.each_ref().map(Option::is_some), [true, true, false, true]);
    assert_has(&through_proxy(), &[" 429 "]);
    drop(sockets);
    wait_until(SOON, "the client may connect again", || open("192.0.2.1").is_some());
}
