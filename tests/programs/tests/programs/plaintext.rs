//! Callers without a sidecar are captured, reported, and then held to the access policy.

use crate::accounts::{APPLICATION, Account, SIDECAR};
use crate::mesh::{Clusters, Sidecar};
use crate::network::{self, SERVER_OUTSIDE};
use causeway_test_mesh::{SOON, wait_until};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::{fs, thread};

/// The addresses from which `world` calls the server.
const CALLERS: [&str; 2] = ["10.232.4.2", "fd82:4::2"];

/// Starts an application that responds with the address of its caller.
fn application(addr: &str) {
    let listener = TcpListener::bind(addr).unwrap();
    thread::spawn(move || {
        while let Ok((mut tcp, from)) = listener.accept() {
            BufReader::new(&tcp).lines().map_while(Result::ok).find(String::is_empty);
            let _ = write!(tcp, "HTTP/1.0 200 OK\r\n\r\n{}", from.ip().to_canonical());
        }
    });
}

fn sidecar(clusters: &Clusters, mode: &str) -> Sidecar {
    let flags = format!(
        "--serve web.shop:80=127.0.0.1:8000 --serve twin.shop:80=127.0.0.1:8000 \
         --inbound.plaintext {mode}"
    );
    let flags: Vec<String> = flags.split(' ').map(str::to_owned).collect();
    clusters.sidecar("server", Account::User(SIDECAR), &flags)
}

/// The responses to a request for `target` over IPv4 and over IPv6.
fn call(clusters: &Clusters, target: &str) -> [String; 2] {
    SERVER_OUTSIDE.map(|host| {
        let line = format!("curl --silent --max-time 10 --globoff http://{host}:{target}");
        clusters.run("world", Account::User(APPLICATION), &line).stdout
    })
}

/// Runs a command against the server's cluster.
fn operate(clusters: &Clusters, args: &[&str]) -> String {
    clusters.network.hosts.enter("iad");
    clusters.mesh.ok(&[args, &["--context", "phx"]].concat())
}

fn set_rules(clusters: &Clusters, rules: &str) {
    let file = clusters.mesh.path("policy.yaml");
    let spec = format!("{{ service: web.shop, rules: [{rules}] }}");
    let head = "apiVersion: causeway/v1\nkind: AccessPolicy\nmetadata: { name: web.shop }";
    fs::write(&file, format!("{head}\nspec: {spec}\n")).unwrap();
    operate(clusters, &["apply", "-f", file.to_str().unwrap()]);
}

#[test]
fn plaintext_is_reported_and_then_enforced() {
    let Some(network) = network::or_skip("programs::plaintext", &["nft", "curl"]) else { return };
    let clusters = Clusters::start("plaintext", network);
    let init = "sidecar init --capture redirect --capture-udp=false --inbound redirect";
    clusters.root("server", &format!("{init} --uid {SIDECAR} --served-port 8000-8001")).ok();
    clusters.network.hosts.enter("server");
    ["[::]:8000", "127.0.0.1:8001", "[::1]:8001"].into_iter().for_each(application);
    set_rules(&clusters, "{ action: allow }");

    let mut first = sidecar(&clusters, "dry-run");
    wait_until(SOON, "both callers are reported", || {
        assert_eq!(call(&clusters, "8000"), CALLERS);
        let report = operate(&clusters, &["policy", "report"]);
        CALLERS.iter().all(|caller| report.contains(&format!(" {caller} ")))
    });
    let found = operate(&clusters, &["check", "-o", "json"]);
    assert!(found.contains("also reached as twin.shop"), "{found}");
    assert_eq!([call(&clusters, "8001"), call(&clusters, "15006")], [["", ""]; 2]);

    let _second = sidecar(&clusters, "enforce");
    assert!(first.process.wait_exit(SOON).success(), "it hands its listener over");
    let is_denied = |target| call(&clusters, target).iter().all(|text| text.starts_with("denied"));
    assert!(is_denied("8000/public"));
    let from = "[{ cidr: 10.232.4.0/30 }, { cidr: 'fd82:4::/64' }]";
    set_rules(
        &clusters,
        &format!("{{ action: allow, from: {from}, to: [{{ paths: [/public] }}] }}"),
    );
    wait_until(SOON, "the networks are allowed", || call(&clusters, "8000/public") == CALLERS);
    assert!(is_denied("8000/admin"));
}
