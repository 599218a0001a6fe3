//! Two clusters have unrelated databases of one name. Each database counts its own connections.

use crate::admin;
use crate::dns_names::DnsSidecar;
use crate::traffic::echoes;
use causeway_test_mesh::{Cluster, Mesh, SOON, Service, Sidecar, wait_until};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rustix::process::Signal;
use serde_json::json;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

const DB: &str = "db.shop:5432";

/// Only `phx` exports its database. The client is in `iad`.
struct TwoDatabases {
    web: Sidecar,
    local_sidecar: Sidecar,
    _remote_sidecar: Sidecar,
    local: Service,
    remote: Service,
    iad: Cluster,
    _phx: Cluster,
    mesh: Mesh,
}

impl TwoDatabases {
    fn start(name: &str, defaults: &str) -> Self {
        let mesh = Mesh::new(name);
        let iad = mesh.cluster("iad").flag("--defaults", defaults).start();
        let phx = mesh.cluster("phx").start();
        mesh.link(&iad, &phx);
        let local = Service::echo();
        let remote = Service::echo();
        let local_sidecar = mesh
            .sidecar(&iad, "near")
            .flag("--limits.max-connections", "32")
            .serve(DB, local.addr())
            .start();
        let _remote_sidecar = mesh.sidecar(&phx, "far").serve(DB, remote.addr()).start();
        mesh.ok(&["export", "db.shop", "--context", "phx"]);
        mesh.wait_offer("iad", "db.shop", "phx", 1);
        let web = mesh.sidecar(&iad, "web").listen(DB).start();
        wait_until(SOON, "the first connection", || echoes(web.addr(DB)));
        Self { web, local_sidecar, _remote_sidecar, local, remote, iad, _phx: phx, mesh }
    }

    fn output(&self, command: &str) -> String {
        let arguments: Vec<_> = command.split(' ').chain(["--context", "iad"]).collect();
        self.mesh.run(&arguments).stdout.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn set_failover(&self, failover: bool) {
        self.apply("Service", &json!({ "ports": ["5432"], "failover": failover }));
    }

    fn apply(&self, kind: &str, spec: &serde_json::Value) {
        let file = self.mesh.path("document.json");
        let document = json!({
            "apiVersion": "causeway/v1", "kind": kind, "metadata": { "name": "db.shop" },
            "spec": spec
        });
        std::fs::write(&file, document.to_string()).unwrap();
        self.mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
    }

    /// Whether a write is acknowledged. Waits longer than a lease lasts.
    fn write(&self) -> bool {
        self.open_session().is_some()
    }

    fn open_session(&self) -> Option<TcpStream> {
        let mut tcp = TcpStream::connect(self.web.addr(DB)).unwrap();
        tcp.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
        tcp.write_all(b"\0").and_then(|()| tcp.read_exact(&mut [0])).ok().map(|()| tcp)
    }

    fn write_twice(&self) {
        println!("acknowledged: {:?}", [self.write(), self.write()]);
    }
}

#[test]
fn no_sequence_of_faults_reaches_the_other_database_without_failover() {
    let mut test = TwoDatabases::start("local-names", "0.3");
    let preview = test.output("evacuate --cluster iad --dry-run");
    assert!(preview.contains("because failover is not set"), "{preview}");
    let seed = std::env::var("CAUSEWAY_SEED")
        .map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    let mut faults = ["pause", "crash", "gateway", "client", "overload", "evacuate", "export"];
    faults.shuffle(&mut StdRng::seed_from_u64(seed));
    println!("seed {seed}: {faults:?}");
    for fault in faults {
        match fault {
            "pause" => {
                test.local_sidecar.process.signal(Signal::STOP);
                test.write_twice();
                test.local_sidecar.process.signal(Signal::CONT);
            }
            "crash" => {
                test.local_sidecar.process.kill();
                test.write_twice();
                test.local_sidecar.restart();
            }
            "gateway" => {
                test.iad.gateways[0].process.kill();
                test.iad.gateways[0].restart();
                test.iad.gateways[0].wait_ready();
            }
            "client" => {
                test.web.process.kill();
                test.web.restart();
                test.web.wait_ready();
            }
            "overload" => {
                let held: Vec<_> = (0..64).map_while(|_| test.open_session()).collect();
                assert!(held.len() <= 32, "{} sessions are more than the limit", held.len());
                test.write_twice();
            }
            "evacuate" => {
                _ = test.mesh.ok(&[
                    "evacuate",
                    "--cluster",
                    "iad",
                    "--ramp",
                    "0s",
                    "--context",
                    "iad",
                ])
            }
            _ => _ = test.mesh.ok(&["export", "db.shop", "--context", "iad"]),
        }
        wait_until(SOON, "the local database answers", || test.write());
        assert_eq!(test.remote.taken(), 0, "after {fault}");
    }

    test.local_sidecar.process.kill();
    test.set_failover(true);
    wait_until(SOON, "the other database answers", || test.write());
    test.set_failover(false);
    wait_until(SOON, "it no longer does", || !test.write());
}

#[test]
fn a_route_can_lead_the_local_name_to_the_exported_service() {
    let test = TwoDatabases::start("clusterset-backend", "0.3");
    let rule = json!({ "backendRefs": [{ "name": "db.shop", "clusterset": true }] });
    test.apply("Route", &json!({ "parentRefs": [{ "name": "db.shop" }], "rules": [rule] }));
    wait_until(SOON, "the other database answers", || test.write() && test.remote.taken() > 0);
    let before = test.local.taken();
    assert!((0..20).all(|_| test.write()));
    assert_eq!(test.local.taken(), before);
}

#[test]
fn the_clusterset_name_covers_exactly_what_is_exported() {
    if !admin::has_curl() {
        return causeway_test_mesh::skip(
            "local_names::the_clusterset_name_covers_exactly_what_is_exported",
            "there is no curl",
        );
    }
    let test = TwoDatabases::start("clusterset-name", "0.3");
    let proxy =
        DnsSidecar::start(test.mesh.sidecar(&test.iad, "proxy").flag("--instance", "proxy"));
    assert_ne!(proxy.vip("db.shop.svc.clusterset.local."), proxy.vip("db.shop.mesh."));
    let addr = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let listener = json!({ "listen": addr.port(), "service": "db.shop", "port": 5432 });
    let body = json!({
        "revision": 1, "instances": { "proxy": [] }, "listeners": { "proxy": [listener] }
    });
    admin::admin_request(&test.mesh, "iad", &test.iad, "PUT", "/v1/assignments", &body);
    let before = test.local.taken();
    wait_until(SOON, "the exported database answers", || echoes(addr));
    assert_eq!(test.local.taken(), before);

    test.mesh.ok(&["export", "db.shop", "--context", "iad"]);
    wait_until(SOON, "the nearer one answers", || echoes(addr) && test.local.taken() > before);
}

#[test]
fn with_older_defaults_check_and_diagnose_name_the_service() {
    let mut test = TwoDatabases::start("same-name", "0.2");
    let check = test.output("check");
    assert!(check.contains("local names would affect db.shop"), "{check}");
    test.local_sidecar.process.terminate(SOON);
    let is_reported = || test.output("diagnose -o json").contains("implicit-failover");
    wait_until(SOON, "it is reported", || test.write() && is_reported());
    test.set_failover(true);
    wait_until(SOON, "neither names it", || {
        test.write() && !is_reported() && !test.output("check").contains("would affect db.shop")
    });
}
