//! `causeway diagnose` reports an ingress that serves none of its clients.

use super::fixture::{Edge, WEB, reflector};
use crate::company_ca::pki::EC;
use causeway_test_mesh::{SOON, wait_until};

#[test]
fn a_wrong_certificate_a_missing_proxy_header_and_a_dead_ingress_are_reported() {
    let Some(edge) = Edge::new("ingress-outages", "curl") else { return };
    let app = reflector();
    let _web = edge.serve(WEB, &app);
    edge.certify("a.test", EC);
    let flags = format!("--https a.test@IP:8443={WEB} --proxy-protocol-from 127.0.0.0/8");
    let mut ingress = edge.start(&["a.test"], &flags);
    let reports = |text: &str| {
        edge.mesh.run(&["diagnose", "-o", "json", "--context", "iad"]).stdout.contains(text)
    };
    assert!(edge.curl("--haproxy-protocol https://a.test:8443").contains(" 200"));
    assert!(!reports("ingress-handshakes"));

    wait_until(SOON, "the refused connections", || {
        edge.curl("https://a.test:8443");
        reports("connections to port 8443 were refused")
    });
    edge.pki.install("a.test", &edge.certify("b.test", EC));
    wait_until(SOON, "the certificate", || reports("no certificate is valid for the host a.test"));
    ingress.process.kill();
    wait_until(SOON, "the dead ingress", || reports("lost-sidecar"));
}
