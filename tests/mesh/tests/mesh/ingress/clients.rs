//! The addresses and certificates of clients.

use super::fixture::{Edge, WEB, assert_has, reflector};
use crate::company_ca::pki::EC;
use causeway_test_mesh::{SOON, wait_until};

#[test]
fn rules_for_a_clients_address_decide_as_policy_test_says() {
    let Some(mut edge) = Edge::new("ingress-addresses", "curl") else { return };
    crate::defaults::restart_with(&mut edge.iad.gateways[0], Some("0.3"));
    let app = reflector();
    let _web = edge.serve(WEB, &app);
    let rules = "[{ action: allow, \
        from: [{ namespace: test, serviceAccount: ingress, cidr: 127.0.1.0/24 }] }, \
        { action: deny, from: [{ cidr: 127.0.1.128/25 }] }]";
    edge.apply("AccessPolicy", &format!("{{ service: web.shop, rules: {rules} }}"));
    let flags = "--http IP:8080=web.shop:80 --tcp IP:8081=web.shop:80 --trusted-proxy 127.0.2.1/32";
    let _ingress = edge.start(&[], flags);
    // twice, because the ingress's connections to the service are shared
    let clients = [("127.0.1.1", true), ("127.0.1.129", false), ("127.0.3.1", false)];
    for (client, is_allowed) in clients.repeat(2) {
        let test = format!("policy test --from test/ingress --client {client} --to {WEB}");
        let test = edge.mesh.run(&Vec::from_iter(test.split(' ').chain(["--context", "iad"])));
        assert_eq!(test.stdout.contains("allowed by"), is_allowed, "{}", test.stdout);
        for way in [
            format!("--interface {client} -H x-forwarded-for:127.0.1.1 a.test:8080"),
            format!("--interface {client} --http2-prior-knowledge a.test:8080"),
            format!("--interface 127.0.2.1 -H x-forwarded-for:{client} a.test:8080"),
            format!("--interface {client} a.test:8081"),
        ] {
            assert_eq!(edge.curl(&way).contains("GET / "), is_allowed, "{way}");
        }
    }
}

#[test]
fn only_clients_with_a_certificate_of_the_ca_are_named_to_the_application() {
    let Some(edge) = Edge::new("ingress-client-ca", "curl") else { return };
    let app = reflector();
    let _web = edge.serve(WEB, &app);
    let stranger = edge.certify("a.test", EC);
    let authority = edge.pki.sign(&edge.pki.issuing, EC, 9, crate::company_ca::pki::CA);
    let first_certificate = |chain: &str| {
        chain.split_inclusive("-----END CERTIFICATE-----\n").next().unwrap().to_owned()
    };
    let file = edge.pki.file("clients", "crt");
    std::fs::write(&file, first_certificate(&authority.chain)).unwrap();
    edge.pki.install("ann", &edge.pki.sign(&authority, EC, 9, "extendedKeyUsage=clientAuth"));
    edge.pki.install("stranger", &stranger);
    let unsupported = "extendedKeyUsage=clientAuth\ncertificatePolicies=critical,1.2.3.4";
    edge.pki.install("unsupported", &edge.pki.sign(&authority, EC, 9, unsupported));
    let call = |name: Option<&str>| {
        let certificate = name.map(|name| format!("--cert {name}.crt --key {name}.key"));
        let forged = "-H client-cert:forged -H x-forwarded-client-subject:forged";
        edge.curl(&format!("{} {forged} https://a.test:8443", certificate.unwrap_or_default()))
    };
    for is_optional in [false, true] {
        let flags = format!("--client-ca {file} --client-certificate-optional {is_optional}");
        let ingress = edge.start(&["a.test"], &format!("--https IP:8443={WEB} {flags}"));
        let seen = call(Some("ann"));
        assert_has(&seen, &["client-cert: :MII", "x-forwarded-client-subject: CN=Level2\n"]);
        for name in [None, Some("stranger"), Some("unsupported")] {
            let seen = call(name);
            assert_eq!(seen.contains("GET / "), is_optional, "{seen}");
            assert!(!seen.contains("forged") && !seen.contains("subject:"), "{seen}");
        }
        if is_optional {
            std::fs::write(&file, first_certificate(&edge.pki.issuing.chain)).unwrap();
            let is_named = || call(Some("stranger")).contains("subject: CN=Level1");
            wait_until(SOON, "the new CA applies", is_named);
        } else {
            let is_explained = || ingress.process.tail().contains("such as certificatePolicies");
            wait_until(SOON, "the log explains the refusal", is_explained);
        }
    }
}

#[test]
fn a_load_balancer_can_check_readiness_with_or_without_a_proxy_header() {
    let Some(edge) = Edge::new("ingress-readiness", "curl") else { return };
    let flags = "--http IP:8080=web.shop:80 --proxy-protocol-from 127.0.0.1/32";
    let ingress = edge.start(&[], flags);
    for header in ["", "--haproxy-protocol"] {
        let telemetry = ingress.telemetry();
        let mut curl = std::process::Command::new("curl");
        curl.args(["-fs", "--noproxy", "*", &format!("{telemetry}/ready")]);
        assert!(curl.args(header.split_whitespace()).output().unwrap().status.success());
    }
}
