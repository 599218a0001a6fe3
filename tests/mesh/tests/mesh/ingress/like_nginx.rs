//! Sends generated requests through nginx and through the ingress, and compares what the backend
//! and the client receive.

mod backend;
mod differences;
mod generate;
mod message;

use super::fixture::{Edge, WEB};
use crate::company_ca::pki::EC;
use backend::Backend;
use causeway_test_mesh::loopback;
use differences::{Observed, RULES};
use generate::Exchange;
use message::Message;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

const BATCHES: usize = 40;
const BATCH_SIZE: usize = 250;
const END_OF_RESPONSE: &str = "<end-of-response>";

#[test]
fn ten_thousand_ordinary_requests_differ_only_as_documented() {
    let Some(mut edge) = Edge::new("ingress-like-nginx", "nginx") else { return };
    crate::defaults::restart_with(&mut edge.iad.gateways[0], Some("0.3"));
    let backend = Backend::start();
    let _web = edge.serve(WEB, &backend.service);
    edge.set_rule("{ matches: [{ path: { value: /api } }] }, {}");
    edge.certify("a.test", EC);
    let _ingress = edge.start(&["a.test"], &format!("--http IP:8080={WEB} --https IP:8443={WEB}"));
    let control = loopback();
    let _nginx = super::nginx::start(&edge, control, backend.service.addr(), "");

    let mut random = crate::changes::seeded();
    let mut explained = BTreeMap::new();
    let mut unexplained = BTreeMap::new();
    for _ in 0..BATCHES {
        let batch: Vec<_> = (0..BATCH_SIZE).map(|id| Exchange::generate(&mut random, id)).collect();
        let [by_nginx, by_ingress] = [control, edge.ip].map(|ip| send(&edge, ip, &backend, &batch));
        for (mut nginx, mut ingress) in by_nginx.into_iter().zip(by_ingress) {
            for rule in RULES {
                let count: &mut usize = explained.entry(rule.row).or_default();
                *count += usize::from(rule.explains(&mut nginx, &mut ingress));
            }
            for kind in nginx.differences(&ingress) {
                unexplained.entry(kind).or_insert_with(|| format!("{nginx:?}\n{ingress:?}"));
            }
        }
    }
    for (kind, example) in &unexplained {
        println!("{kind}:\n{example}\n");
    }
    assert!(unexplained.is_empty(), "{:#?}", unexplained.keys());
    println!("{} requests differ only in: {explained:#?}", BATCHES * BATCH_SIZE);
    assert!(explained.values().all(|count| *count > 0));
    assert_eq!(documented_rows(), RULES.iter().map(|rule| rule.row).collect::<Vec<_>>());
}

/// The first cell of each row in the manual's table.
fn documented_rows() -> Vec<&'static str> {
    let page = include_str!("../../../../../docs/ingress-nginx.md");
    let section = page.split_once("## What differs").unwrap().1;
    let rows = section.lines().filter_map(|line| line.strip_prefix("| ")?.split_once(" |"));
    rows.skip(2).map(|(first, _)| first).collect()
}

/// Sends the requests with one curl, which reuses its connections.
fn send(edge: &Edge, proxy: Ipv4Addr, backend: &Backend, batch: &[Exchange]) -> Vec<Observed> {
    backend.expect(batch);
    let common = format!(
        "silent\ninclude\ngloboff\npath-as-is\nmax-time 20\nexpect100-timeout 0.002\n\
         noproxy *\ninterface 127.0.0.9\n\
         cacert {}\nconnect-to \"::{proxy}:\"\nwrite-out {END_OF_RESPONSE}%{{exitcode}}\n",
        edge.pki.file("root", "crt")
    );
    let transfers: Vec<_> =
        batch.iter().map(|exchange| exchange.curl_options(edge.mesh.dir()) + &common).collect();
    std::fs::write(edge.mesh.path("transfers"), transfers.join("next\n")).unwrap();
    let mut curl = std::process::Command::new("curl");
    let output = curl.args(["-q", "-K", "transfers"]).current_dir(edge.mesh.dir()).output();
    let output = String::from_utf8(output.unwrap().stdout).unwrap();
    let responses: Vec<_> = output.split_terminator(&format!("{END_OF_RESPONSE}0")).collect();
    for (exchange, response) in batch.iter().zip(&responses) {
        let is_complete = !response.contains(END_OF_RESPONSE);
        assert!(is_complete, "at {proxy}, not {}: {response:.1000}\n{exchange:?}", edge.ip);
    }
    assert_eq!(responses.len(), batch.len());
    let pairs = backend.take_requests().into_iter().zip(responses);
    pairs.map(|(requests, text)| Observed::new(requests, Message::from_curl(text))).collect()
}
