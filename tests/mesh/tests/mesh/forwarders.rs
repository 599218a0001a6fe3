//! A forwarder relays traffic, holds no signing key, and is listed with its role.

use causeway_test_mesh::{Cluster, Mesh, SOON, Service, wait_until};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

const SERVICE: &str = "echo.test:80";
/// Longer than the other gateways of a cluster keep the sidecars of a dead gateway.
const ORPHANED: Duration = Duration::from_secs(7);
/// Errors that must not appear in any gateway's log.
const REFUSALS: [&str; 6] = [
    "wrong-role",
    "wrong-identity",
    "not-a-member",
    "gateway-unknown",
    "connection refused:",
    "panicked",
];

/// One connection through the mesh to an echo server.
struct Echo {
    stream: TcpStream,
    said: u32,
}

impl Echo {
    fn new(addr: std::net::SocketAddr) -> Self {
        let stream = TcpStream::connect(addr).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        stream.set_write_timeout(Some(SOON)).unwrap();
        Self { stream, said: 0 }
    }

    /// Sends a counter and verifies the echo.
    fn speak(&mut self) {
        self.said += 1;
        let mut heard = [0; 4];
        self.stream.write_all(&self.said.to_be_bytes()).unwrap();
        self.stream.read_exact(&mut heard).unwrap();
        assert_eq!(heard, self.said.to_be_bytes());
    }

    fn speak_for(&mut self, time: Duration) {
        let began = Instant::now();
        while began.elapsed() < time {
            self.speak();
        }
    }
}

/// The forwarder's row in the gateway list of the cluster's first gateway.
fn forwarder_row(mesh: &Mesh, cluster: &Cluster) -> Value {
    let gateways = mesh.json(&["gateways", "--context", cluster.name()]);
    let mut rows = gateways.as_array().unwrap().iter().filter(|row| row["role"] == "forwarder");
    rows.next().unwrap_or_else(|| panic!("no forwarder in {gateways}")).clone()
}

fn forwarded(cluster: &Cluster, index: usize) -> f64 {
    cluster.gateways[index].scrape().sum("causeway_forwarder_packets_forwarded_total", "")
}

#[test]
fn stream_continues_over_the_forwarder_when_the_gateway_dies() {
    let mesh = Mesh::new("forwarder");
    let mut iad = mesh.cluster("iad").start();
    iad.add_forwarder();
    let phx = mesh.cluster("phx").start();
    mesh.link(&iad, &phx);
    wait_until(SOON, "the forwarder is alive and follows the registry", || {
        let row = forwarder_row(&mesh, &iad);
        row["alive"] == true && row["registry"] == "learner"
    });
    let table = mesh.ok(&["gateways", "--context", "iad"]);
    assert!(
        table.lines().any(|row| row.contains("forwarder") && row.contains("learner")),
        "{table}"
    );

    let service = Service::echo();
    let _server = mesh.sidecar(&phx, "server").serve(SERVICE, service.addr()).start();
    let client = mesh.sidecar(&iad, "client").listen(SERVICE).start();
    mesh.ok(&["export", "echo.test", "--context", "phx"]);
    mesh.wait_offer("iad", "echo.test", "phx", 1);
    let mut echo = Echo::new(client.addr(SERVICE));
    echo.speak_for(Duration::from_millis(500));

    // Kill the only signing gateway, which leaves only the forwarder.
    iad.gateways[0].process.kill();
    let before = forwarded(&iad, 1);
    echo.speak_for(ORPHANED);
    assert!(forwarded(&iad, 1) > before, "the forwarder carried nothing");
    Echo::new(client.addr(SERVICE)).speak();

    // The gateway restarts with its registry and key. Then the forwarder is killed and restarts
    // with its SVID.
    iad.gateways[0].restart();
    iad.gateways[0].wait_ready();
    wait_until(SOON, "the forwarder is seen again", || forwarder_row(&mesh, &iad)["alive"] == true);
    echo.speak();
    iad.gateways[1].process.kill();
    echo.speak_for(Duration::from_secs(1));
    iad.gateways[1].restart();
    iad.gateways[1].wait_ready();
    wait_until(SOON, "the forwarder that came back is alive", || {
        forwarder_row(&mesh, &iad)["alive"] == true
    });
    echo.speak();
    assert_eq!(service.taken(), 2);

    for gateway in iad.gateways.iter().chain(&phx.gateways) {
        let log = gateway.process.log();
        for refusal in REFUSALS {
            assert!(!log.contains(refusal), "{refusal}: {}", gateway.process.tail());
        }
    }
}
