//! Egress policies and exit proxies, against servers on another host.

use crate::accounts::{APPLICATION, Account, SIDECAR};
use crate::capture::Capture;
use crate::mesh::{Clusters, Sidecar};
use crate::network::{self, PLAIN, SERVER_OUTSIDE, WORLD, WORLD_OF_SERVER};
use causeway_test_mesh::{SOON, Service, wait_until, within};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

const DENIED: &str = "causeway-reason: egress-denied";

/// The host `client`, whose traffic is captured.
struct CapturedClient {
    sidecar: Sidecar,
    clusters: Clusters,
}

impl CapturedClient {
    fn start(name: &str) -> Option<Self> {
        let clusters = Clusters::start(name, network::or_skip(name, &["nft", "curl"])?);
        Capture::of(&clusters, "client")
            .install("--capture redirect --uid 64999 --unprivileged-ports");
        let flags = ["--capture redirect".to_owned()];
        Some(Self { sidecar: clusters.sidecar("client", Account::Raw(SIDECAR), &flags), clusters })
    }

    fn curl(&self, arguments: &str) -> String {
        let line = format!("curl -4sSi --max-time 10 {arguments}");
        let done = self.clusters.run("client", Account::User(APPLICATION), &line);
        done.stdout + &done.stderr
    }

    #[track_caller]
    fn gets(&self, arguments: &str, expected: &str) {
        let response = self.curl(arguments);
        assert!(response.contains(expected), "{arguments}: {response}");
    }

    fn connect(&self, ip: Ipv4Addr, port: u16) -> io::Result<TcpStream> {
        self.clusters.network.hosts.enter("client");
        let tcp = TcpStream::connect((ip, port))?;
        tcp.set_read_timeout(Some(SOON)).map(|()| tcp)
    }

    fn operate(&self, command: &str) -> String {
        self.clusters.network.hosts.enter("iad");
        let words: Vec<_> = command.split(' ').chain(["--context", "iad"]).collect();
        self.clusters.mesh.run(&words).stdout
    }

    fn apply(&self, documents: &str) {
        let file = self.clusters.mesh.path("policy.yaml");
        std::fs::write(&file, documents).unwrap();
        self.clusters.network.hosts.enter("iad");
        self.clusters.mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
    }

    fn set_policy(&self, name: &str, spec: &str) {
        let head = "apiVersion: causeway/v1\nkind: EgressPolicy";
        self.apply(&format!("{head}\nmetadata: {{ name: {name} }}\nspec: {{ {spec} }}\n"));
    }

    /// A server on another address of the host `world`, which has no name.
    fn unlisted_server(&self) -> Service {
        self.clusters.network.hosts.enter("world");
        Service::http_at((WORLD_OF_SERVER, 8000).into(), "unlisted")
    }
}

#[test]
fn observed_traffic_becomes_a_dry_run_and_then_an_allow_list() {
    let Some(client) = CapturedClient::start("egress-proposal") else { return };
    client.gets(PLAIN, "world");
    wait_until(SOON, "the host is listed", || client.operate("egress list").contains(PLAIN));
    assert!(client.operate("stat").contains(PLAIN));
    let proposal = client.operate("egress propose");
    let other = format!("{PLAIN}:8080");
    client.apply(&proposal);
    wait_until(SOON, "the dry run reports another port", || {
        client.gets(&other, "world");
        let list: serde_json::Value =
            serde_json::from_str(&client.operate("egress list -o json")).unwrap();
        list["destinations"][1]["would_refuse"].as_u64() > Some(0)
    });
    client.apply(&proposal.replace("dry-run", "enforce"));
    wait_until(SOON, "the policy is enforced", || client.curl(&other).contains(DENIED));
    client.gets(&other, "egress policy client.test does not allow port 8080 of plain.example");
    client.gets(PLAIN, "world");
    let line = client.sidecar.wait_access("the refusal", |line| line["reason"] == "egress-denied");
    assert_eq!(line["dst.host"], PLAIN, "{line}");
    wait_until(SOON, "the diagnosis has it", || {
        client.gets(&other, DENIED);
        client.operate("diagnose").contains("plain.example port 8080")
    });
    std::thread::scope(|scope| {
        let tap = scope.spawn(|| client.operate("tap --failed --count 1"));
        wait_until(SOON, "the tap has an event", || {
            client.gets(&other, DENIED);
            tap.is_finished()
        });
        let event = tap.join().unwrap();
        assert!(event.contains(PLAIN) && event.contains("egress-denied"), "{event}");
    });
    // A second proposal leaves the enforced policy alone, and adds to it once it is enforced too.
    let second = client.operate("egress propose");
    assert!(second.contains("client--1.test"), "{second}");
    client.apply(&second);
    assert!(!client.operate("get egresspolicy client.test -o yaml").contains("dry-run"));
    client.apply(&second.replace("dry-run", "enforce"));
    wait_until(SOON, "the port is allowed", || client.curl(&other).contains("world"));
    println!("{}\n{}", client.curl(&other), client.operate("egress list"));
}

#[test]
fn a_forged_name_opens_no_other_address() {
    let Some(client) = CapturedClient::start("egress-forgery") else { return };
    let server = client.unlisted_server();
    let addr = server.addr();
    let probe = WORLD_OF_SERVER.to_string();
    client.set_policy("hosts.test", "allow: [{ hosts: ['*.example'] }]");
    wait_until(SOON, "the policy is enforced", || client.curl(&probe).contains(DENIED));
    // The client has not looked the name up.
    client.gets(&format!("-H host:{PLAIN} {WORLD}"), "world");
    client.gets(&format!("-6 {PLAIN}"), "world");
    client.gets(&format!("-H host:other.test {PLAIN}"), DENIED);
    client.gets(&format!("-H host:{PLAIN} {addr}"), "DNS has not returned");
    client.gets(&format!("--connect-to ::{addr} https://{PLAIN}"), "curl: (35)");
    assert_eq!(server.taken(), 0);
    // This client states its name only after the sidecar has connected.
    client.clusters.network.hosts.enter("world");
    let listed = Service::http_at((WORLD, 8001).into(), "listed");
    let mut late = client.connect(WORLD, 8001).unwrap();
    wait_until(SOON, "the sidecar connects", || listed.taken() == 1);
    late.write_all(b"GET / HTTP/1.1\r\nhost: other.test\r\n\r\n").unwrap();
    assert_eq!(BufReader::new(late).lines().next().unwrap().unwrap(), "HTTP/1.1 403 Forbidden");

    let network = format!("allow: [{{ cidrs: [{WORLD_OF_SERVER}/32], ports: [8000] }}]");
    let everything = "allow: [{ cidrs: [0.0.0.0/0] }]";
    client.set_policy("all.other", everything);
    client.set_policy("all.test", &format!("serviceAccounts: [other], {everything}"));
    client.set_policy("wide.other", &format!("allNamespaces: true, {network}"));
    wait_until(SOON, "the network is allowed", || {
        client.curl(&addr.to_string()).contains("unlisted")
    });
    client.gets(&probe, DENIED);

    let mut open = client.connect(WORLD_OF_SERVER, 8000).unwrap();
    open.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    open.read_exact(&mut [0; 12]).unwrap();
    client.set_policy("wide.other", "allNamespaces: true");
    let end = open.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
    assert_eq!(end, Err(io::ErrorKind::ConnectionReset));
}

#[test]
fn a_database_is_reached_through_the_exits_of_another_cluster() {
    let Some(client) = CapturedClient::start("egress-exits") else { return };
    let clusters = &client.clusters;
    clusters.network.hosts.enter("world");
    // Like MySQL, it speaks first. It names the address that it sees.
    let _database =
        Service::tcp_at((WORLD, 3306).into(), |tcp| writeln!(&tcp, "{}", tcp.peer_addr()?.ip()));
    let flags = ["--serve".to_owned(), format!("db.partner:3306={PLAIN}:3306")];
    let mut exits =
        [0, 1].map(|nth| clusters.nth_sidecar(nth, "server", Account::User(SIDECAR), &flags));
    clusters.network.hosts.enter("iad");
    clusters.mesh.ok(&["export", "db.partner", "--to", "iad", "--context", "phx"]);
    clusters.mesh.wait_offer("iad", "db.partner", "phx", 2);
    let source =
        || BufReader::new(client.connect(WORLD, 3306).unwrap()).lines().next().unwrap().unwrap();
    assert_ne!(source(), SERVER_OUTSIDE[0]);
    client.set_policy("db.test", &format!("allow: [{{ hosts: [{PLAIN}], via: db.partner }}]"));
    wait_until(SOON, "both exits are used", || {
        source() == SERVER_OUTSIDE[0] && exits.iter().all(|exit| !exit.process.access().is_empty())
    });
    client.gets("telnet://db.partner.mesh:3306 </dev/null", SERVER_OUTSIDE[0]);

    exits[0].process.kill();
    let timed = |_| {
        let began = Instant::now();
        assert_eq!(source(), SERVER_OUTSIDE[0]);
        began.elapsed()
    };
    let slowest = (0..20).map(timed).max().unwrap();
    println!(
        "after an exit was killed, 20 of 20 connections succeeded; the slowest took {slowest:?}"
    );
    assert!(slowest < within(Duration::from_secs(2)));
}
