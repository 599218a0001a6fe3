//! Limits and collection of request bodies.

use super::fixture::{Edge, HTTP, WEB, assert_has, read_head};
use causeway_test_mesh::Service;
use std::io::{self, BufRead, BufReader, Write};
use std::sync::mpsc;

#[test]
fn a_body_above_the_limit_gets_413_with_or_without_a_stated_length() {
    let Some(edge) = Edge::new("ingress-body-limit", "curl") else { return };
    // responds after the line `end`
    let app = Service::tcp(|mut tcp| {
        for line in BufReader::new(tcp.try_clone()?).lines() {
            if line? == "end" {
                return tcp.write_all(b"HTTP/1.1 204 OK\r\nconnection: close\r\n\r\n");
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    });
    let _web = edge.serve(WEB, &app);
    edge.set_rule("{ maxBodyBytes: 100000 }");
    let _ingress = edge.start(&[], "--http IP:8080=web.shop:80");
    for (length, status) in [(100_000, " 204"), (100_001, " 413")] {
        std::fs::write(edge.mesh.path("body"), "x".repeat(length - 5) + "\nend\n").unwrap();
        for version in ["--http1.1", "--http2-prior-knowledge"] {
            for framing in ["", "-H transfer-encoding:chunked"] {
                let line = format!("{version} {framing} --data-binary @body a.test:8080");
                assert_has(&edge.curl(&line), &[status]);
            }
        }
    }
}

#[test]
fn a_small_body_is_complete_before_the_application_gets_the_request() {
    let Some(edge) = Edge::new("ingress-small-body", "curl") else { return };
    let (arrivals, arrived) = mpsc::channel();
    let app = Service::tcp(move |mut tcp| {
        let head = read_head(&mut tcp)?;
        arrivals.send(head.split(' ').nth(1).unwrap().to_owned()).unwrap();
        tcp.write_all(b"HTTP/1.1 204 OK\r\nconnection: close\r\n\r\n")
    });
    let _web = edge.serve(WEB, &app);
    let _ingress = edge.start(&[], "--http IP:8080=web.shop:80");
    let begin = |path: &str, length: usize| {
        let mut tcp = edge.connect(HTTP);
        write!(tcp, "POST {path} HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n1")
            .unwrap();
        tcp
    };
    let mut form = begin("/form", 2);
    let _upload = begin("/upload", 100_000);
    assert_eq!(arrived.recv().unwrap(), "/upload");
    edge.curl("a.test:8080/page");
    assert_eq!(arrived.recv().unwrap(), "/page");
    form.write_all(b"2").unwrap();
    assert_eq!(arrived.recv().unwrap(), "/form");
}

#[test]
fn a_client_that_is_still_uploading_gets_the_refusal() {
    let Some(edge) = Edge::new("ingress-early-refusal", "curl") else { return };
    let app = Service::http("app");
    let _web = edge.serve(WEB, &app);
    edge.set_rule("{ maxBodyBytes: 100 }");
    edge.certify("a.test", crate::company_ca::pki::EC);
    let _ingress = edge.start(&["a.test"], "--https IP:8443=web.shop:80");
    std::fs::write(edge.mesh.path("body"), vec![0; 5 << 20]).unwrap();
    assert_has(&edge.curl("--http2 --data-binary @body https://a.test:8443"), &["HTTP/2 413"]);
}
