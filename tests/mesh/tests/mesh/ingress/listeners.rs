//! Listeners that relay bytes, and the choice of a certificate.

use super::fixture::{Edge, HTTP, WEB, assert_has, read_head, reflector};
use crate::company_ca::pki::{EC, Issued, RSA};
use causeway_test_mesh::{Process, SOON, Service, wait_until};
use std::io::{self, Write};

#[test]
fn a_tcp_listener_relays_any_bytes_in_both_directions() {
    let Some(edge) = Edge::new("ingress-tcp", "curl") else { return };
    let app = reflector();
    let greeter = Service::tcp(|mut tcp| {
        tcp.write_all(b"220 hello\r\n\r\n")?;
        io::copy(&mut tcp.try_clone()?, &mut tcp).map(drop)
    });
    let _sidecars = [
        edge.serve("mail.shop:25", &greeter),
        edge.serve(WEB, &app),
        edge.serve("api.shop:80/http", &app),
    ];
    let flags = "--tcp IP:8080=mail.shop:25 --tcp IP:8081=web.shop:80 --tcp IP:8082=api.shop:80";
    let _ingress = edge.start(&[], flags);
    let mut tcp = edge.connect(HTTP);
    assert_has(&read_head(&mut tcp).unwrap(), &["220 hello"]);
    tcp.write_all(b"\0\x16\r\n\r\n").unwrap();
    tcp.shutdown(std::net::Shutdown::Write).unwrap();
    assert_eq!(io::read_to_string(tcp).unwrap(), "\0\x16\r\n\r\n");
    assert_has(&edge.curl("a.test:8081/a"), &["GET /a "]);
    assert!(!edge.curl("-H x-forwarded-client-cert:forged a.test:8082").contains("forged"));
}

#[test]
fn tls_1_0_passes_through() {
    let Some(edge) = Edge::new("ingress-old-tls", "curl") else { return };
    edge.certify("a.test", RSA);
    let [chain, key] = ["crt", "key"].map(|extension| edge.pki.file("a.test", extension));
    let line = format!(
        "exec openssl s_server -www -tls1 -cipher DEFAULT@SECLEVEL=0 -accept {}:9443 \
         -cert {chain} -cert_chain {chain} -key {key}",
        edge.ip
    );
    let _server = Process::shell(edge.mesh.dir(), "openssl", &line);
    let call = |port: u16| {
        let old = "--tlsv1.0 --tls-max 1.0 --ciphers DEFAULT@SECLEVEL=0";
        edge.curl(&format!("{old} https://a.test:{port}"))
    };
    wait_until(SOON, "OpenSSL listens", || call(9443).contains(" 200 "));
    let tls = edge.mesh.sidecar(&edge.iad, "tls").serve("tls.shop:443", (edge.ip, 9443).into());
    let _sidecars = [tls.start(), edge.start(&[], "--tls-passthrough a.test@IP:8443=tls.shop:443")];
    assert_has(&call(8443), &["Protocol  : TLSv1\n"]);
}

#[test]
fn a_valid_wildcard_is_preferred_to_an_expired_certificate_for_the_name() {
    let Some(edge) = Edge::new("ingress-expired", "curl") else { return };
    let key = rcgen::KeyPair::generate().unwrap();
    let mut expired = rcgen::CertificateParams::new(["a.b.test".to_owned()]).unwrap();
    expired.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let chain = expired.self_signed(&key).unwrap().pem();
    edge.pki.install("a.b.test", &Issued { chain, key: key.serialize_pem() });
    let wildcard = edge.certify("*.b.test", EC);
    let _ingress = edge.start(&["a.b.test", "*.b.test"], "--https IP:8443=web.shop:80");
    assert!(edge.presents("a.b.test", &wildcard));
}
