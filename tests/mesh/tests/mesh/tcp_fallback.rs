//! Traffic uses TCP while a firewall drops UDP. Needs root and `nft`.

mod http_proxy;

use causeway_test_mesh::{
    Cluster, Hosts, Mesh, SOON, Scrape, Service, Sidecar, get, loopback, skip, wait_until, within,
};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

pub(crate) const SERVICE: &str = "peer.test:80";
const MAX_PAUSE: Duration = Duration::from_secs(3);
const BACK_ON_UDP: Duration = Duration::from_secs(35);
const TUNNELS: &str = "causeway_tcp_fallback_connections";

/// A network namespace that this thread has entered, with a filter for incoming packets.
pub(crate) struct Firewall {
    hosts: Hosts,
}

impl Firewall {
    /// Returns `None` if `test` is skipped.
    pub(crate) fn new(test: &str) -> Option<Self> {
        let start = || -> Result<Self, String> {
            let hosts = Hosts::new(&["host"])?;
            hosts.enter("host");
            nft("add table ip test; add chain ip test in { type filter hook input priority 0; }")?;
            Ok(Self { hosts })
        };
        start().map_err(|why| skip(&format!("tcp_fallback::{test}"), &why)).ok()
    }

    pub(crate) fn drop_packets(&self, matching: &str) {
        nft(&format!("add rule ip test in {matching} drop")).unwrap();
    }

    fn drop_udp_between(&self, a: Ipv4Addr, b: Ipv4Addr) {
        self.drop_packets(&format!(
            "ip saddr {{ {a}, {b} }} ip daddr {{ {a}, {b} }} meta l4proto udp"
        ));
    }

    pub(crate) fn open(&self) {
        nft("flush chain ip test in").unwrap();
    }
}

pub(crate) fn nft(script: &str) -> Result<(), String> {
    let output =
        Command::new("nft").arg(script).output().map_err(|error| format!("nft: {error}"))?;
    output.status.success().then_some(()).ok_or(String::from_utf8_lossy(&output.stderr).into())
}

/// One connection that sends numbered blocks to an echo service and checks what returns.
pub(crate) struct Transfer {
    blocks: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    longest_pause: JoinHandle<Duration>,
}

impl Transfer {
    pub(crate) fn start(addr: SocketAddr) -> Self {
        let mut stream = TcpStream::connect(addr).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        let blocks = Arc::<AtomicU64>::default();
        let stop = Arc::<AtomicBool>::default();
        let count = blocks.clone();
        let stopped = stop.clone();
        let longest_pause = std::thread::spawn(move || {
            let mut longest = Duration::ZERO;
            while !stopped.load(Relaxed) {
                let block = count.load(Relaxed).to_be_bytes().repeat(2048);
                let sent = Instant::now();
                let mut echo = vec![0; block.len()];
                stream.write_all(&block).unwrap();
                stream.read_exact(&mut echo).unwrap();
                assert!(echo == block, "the data changed");
                if count.fetch_add(1, Relaxed) > 0 {
                    longest = longest.max(sent.elapsed());
                }
            }
            longest
        });
        let transfer = Self { blocks, stop, longest_pause };
        transfer.wait_progress();
        transfer
    }

    pub(crate) fn wait_progress(&self) {
        let wanted = self.blocks.load(Relaxed) + 20;
        wait_until(SOON, "the transfer makes progress", || self.blocks.load(Relaxed) >= wanted);
    }

    pub(crate) fn finish(self) {
        self.wait_progress();
        self.stop.store(true, Relaxed);
        let pause = self.longest_pause.join().unwrap();
        println!("longest pause: {pause:?}");
        assert!(pause < within(MAX_PAUSE), "{pause:?}");
    }
}

/// Starts a server's sidecar in `phx` and a client's in `iad`, and returns them in that order.
pub(crate) fn sidecars(
    mesh: &Mesh,
    iad: &Cluster,
    phx: &Cluster,
    service: &Service,
) -> (Sidecar, Sidecar) {
    let server = mesh.sidecar(phx, "server").serve(SERVICE, service.addr()).start();
    let client = mesh.sidecar(iad, "client").listen(SERVICE).start();
    mesh.ok(&["export", "peer.test", "--context", "phx"]);
    mesh.wait_offer("iad", "peer.test", "phx", 1);
    (server, client)
}

pub(crate) fn wait_transport(mesh: &Mesh, limit: Duration, transport: &str) {
    wait_until(limit, &format!("both sides show the link on {transport}"), || {
        [("iad", "phx"), ("phx", "iad")].iter().all(|(at, to)| {
            let link = mesh.json(&["link", "show", to, "--context", at]);
            let uses = |gateway: &Value| gateway["transport"] == transport;
            link["state"] == "up" && link["gateways"].as_array().unwrap().iter().all(uses)
        })
    });
}

fn wait_check(mesh: &Mesh, text: &str) {
    wait_until(SOON, &format!("check reports: {text}"), || {
        mesh.run(&["check", "--context", "iad"]).stdout.contains(text)
    });
}

fn wait_no_tunnels(scrape: impl Fn() -> Scrape) {
    wait_until(BACK_ON_UDP, "the tunnels are closed", || scrape().sum(TUNNELS, "") < 1.0);
}

#[test]
fn a_transfer_survives_blocked_udp_between_gateways() {
    let Some(firewall) = Firewall::new("between_gateways") else { return };
    let mesh = Mesh::new("tcp-link");
    let service = Service::echo();
    let (iad, phx) = mesh.pair(1);
    let (_server, client) = sidecars(&mesh, &iad, &phx, &service);
    wait_transport(&mesh, SOON, "udp");
    let transfer = Transfer::start(client.addr(SERVICE));

    firewall.drop_udp_between(iad.gateways[0].ip, phx.gateways[0].ip);
    wait_transport(&mesh, SOON, "tcp");
    transfer.wait_progress();
    assert!(mesh.ok(&["link", "show", "phx", "--context", "iad"]).contains(":7443 (TCP)"));
    wait_check(&mesh, "traffic uses the TCP fallback");
    iad.gateways[0].process.wait_log("UDP does not reach a gateway, so traffic uses TCP");
    assert!(iad.gateways[0].scrape().sum(TUNNELS, "") >= 1.0);
    // the registry's updates cross as well
    let _second = mesh.sidecar(&phx, "second").serve(SERVICE, service.addr()).start();
    mesh.wait_offer("iad", "peer.test", "phx", 2);

    firewall.open();
    wait_transport(&mesh, BACK_ON_UDP, "udp");
    transfer.finish();
    wait_no_tunnels(|| iad.gateways[0].scrape());
}

#[test]
fn a_transfer_survives_blocked_udp_at_either_sidecar() {
    let Some(firewall) = Firewall::new("at_either_sidecar") else { return };
    let mesh = Mesh::new("tcp-sidecar");
    let service = Service::echo();
    let (iad, phx) = mesh.pair(1);
    let (server, client) = sidecars(&mesh, &iad, &phx, &service);
    let transfer = Transfer::start(client.addr(SERVICE));

    for (sidecar, cluster) in [(&client, &iad), (&server, &phx)] {
        firewall.drop_udp_between(sidecar.ip, cluster.gateways[0].ip);
        wait_until(SOON, "the sidecar has a tunnel", || sidecar.scrape().sum(TUNNELS, "") >= 1.0);
        transfer.wait_progress();
    }
    wait_check(&mesh, "1 connected over TCP");
    Transfer::start(client.addr(SERVICE)).finish();

    firewall.open();
    transfer.finish();
    for sidecar in [&client, &server] {
        wait_no_tunnels(|| sidecar.scrape());
    }
    Transfer::start(client.addr(SERVICE)).finish();
}

#[test]
fn a_mesh_forms_where_udp_never_works() {
    let Some(firewall) = Firewall::new("never_works") else { return };
    firewall.drop_packets("meta l4proto udp");
    let mesh = Mesh::new("tcp-only");
    let service = Service::http("peer");
    let iad = mesh.cluster("iad").gateways(2).start();
    let phx = mesh.cluster("phx").start();
    mesh.link(&iad, &phx);
    let (_server, client) = sidecars(&mesh, &iad, &phx, &service);
    let neighbor = mesh.sidecar(&phx, "neighbor").listen(SERVICE).start();
    for sidecar in [&client, &neighbor] {
        let response = get(sidecar.addr(SERVICE), "/bytes/3000000").unwrap();
        assert_eq!((response.status, response.body.len()), (200, 3_000_000));
    }
    wait_transport(&mesh, SOON, "tcp");
    // connections that began before their tunnel was verified must not wait for a timeout
    for gateway in iad.gateways.iter().chain(&phx.gateways) {
        assert!(!gateway.process.log().contains("did not answer in time"));
    }
}

#[test]
fn control_connections_stay_on_udp_while_a_tunnel_gets_no_response() {
    let Some(firewall) = Firewall::new("stay_on_udp") else { return };
    let mesh = Mesh::new("tcp-unanswered");
    let iad = mesh.cluster("iad").gateways(2).start();
    let [first, second] = [0, 1].map(|at| iad.gateways[at].ip);
    let between = format!("ip saddr {{ {first}, {second} }} ip daddr {{ {first}, {second} }}");
    // Like a gateway that is still joining, neither answers probes over UDP or through a tunnel:
    // this drops their datagrams, and the TLS records that have one as their only frame.
    std::fs::write("/proc/sys/net/ipv4/tcp_retrans_collapse", "0").unwrap();
    firewall.drop_packets(&format!("{between} udp length 72"));
    firewall.drop_packets(&format!("{between} meta l4proto tcp ip length 142"));
    let tunnels = || iad.gateways[0].scrape().sum(TUNNELS, "");
    wait_until(SOON, "a tunnel opens", || tunnels() >= 1.0);
    let opened = Instant::now();
    // longer than the idle timeout of a control connection
    while opened.elapsed() < Duration::from_secs(6) {
        mesh.ok(&["token", "create", "--account", "web", "--context", &iad.gateways[1].context]);
    }
    assert!(!iad.gateways[0].process.log().contains("lost the connection"));
}

#[test]
fn a_cluster_that_can_only_connect_out_to_port_443_is_reachable() {
    let Some(firewall) = Firewall::new("port_443") else { return };
    let [open, closed] = [loopback(), loopback()];
    firewall.drop_udp_between(open, closed);
    firewall.drop_packets(&format!("ip saddr {open} ip daddr {closed} tcp flags syn / syn,ack"));
    firewall.drop_packets(&format!("ip saddr {closed} ip daddr {open} tcp dport != 443"));
    let mesh = Mesh::new("tcp-outgoing");
    let service = Service::http("peer");
    let iad = mesh.cluster("iad").at(&[open]).flag("--tcp-listen", &format!("{open}:443")).start();
    let phx = mesh.cluster("phx").at(&[closed]).start();
    mesh.link(&iad, &phx);
    let (_server, client) = sidecars(&mesh, &iad, &phx, &service);
    assert_eq!(get(client.addr(SERVICE), "/").unwrap().text(), "peer");
    wait_transport(&mesh, SOON, "tcp");
}
