//! Load balancing across zones, and endpoint subsets.

use crate::open_loop::{counts, failures, in_turn};
use causeway_test_mesh::{
    Behavior, Cluster, Endpoint, Mesh, SOON, Sidecar, is_measured, wait_until,
};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

const SERVICE: &str = "pool.test";
const PORT: &str = "pool.test:80";
/// Endpoints per zone.
const IN_ZONE: usize = 2;
/// More endpoints than the subset of 16 that a sidecar receives.
const MANY: usize = 18;
/// Maximum client starts until every endpoint has responded. Each start gets a different subset.
const STARTS: usize = 10;

/// A client outside the gateway's zone. The first endpoints are in the client's zone, the others in
/// the gateway's.
struct Zones {
    endpoints: Vec<Endpoint>,
    client: Sidecar,
    _cluster: Cluster,
    // Dropped last, because its directory holds the logs.
    mesh: Mesh,
}

impl Zones {
    /// `balance` is the content of the client's `[balance]` table.
    #[track_caller]
    fn start(name: &str, balance: &str) -> Self {
        let mesh = Mesh::new(name);
        let iad = mesh.cluster("iad").start();
        let started = Cell::new(0);
        let endpoints = Endpoint::start(&mesh, &iad, PORT, 2 * IN_ZONE, |builder| {
            let zone = if started.replace(started.get() + 1) < IN_ZONE { "AD-2" } else { "AD-1" };
            builder.flag("--region", "us-ashburn-1").flag("--zone", zone)
        });
        let config = mesh.path("client.toml");
        fs::write(
            &config,
            format!("region = \"us-ashburn-1\"\nzone = \"AD-2\"\n[balance]\n{balance}\n"),
        )
        .unwrap();
        let client = mesh.sidecar(&iad, "client").listen(PORT);
        let client = client.flag("--config", config.to_str().unwrap()).start();
        mesh.wait_offer("iad", SERVICE, "iad", 2 * IN_ZONE as u64);
        Self { endpoints, client, _cluster: iad, mesh }
    }

    fn addr(&self) -> SocketAddr {
        self.client.addr(PORT)
    }

    /// Sends `calls` requests and returns the share served by the client's zone. Panics if one
    /// fails.
    #[track_caller]
    fn near(&self, calls: usize) -> f64 {
        let began = Instant::now();
        let calls = in_turn(self.addr(), calls);
        assert_eq!(failures(&calls, began), Vec::<String>::new());
        let counts = counts(&calls);
        let near =
            (0..IN_ZONE).filter_map(|number| counts.get(&format!("iad-{number}"))).sum::<usize>();
        near as f64 / calls.len() as f64
    }

    /// How many connections the endpoints in the gateway's zone have accepted.
    fn far(&self) -> u64 {
        self.endpoints[IN_ZONE..].iter().map(|endpoint| endpoint.application.taken()).sum()
    }
}

#[test]
fn local_zone_is_preferred_and_spills_over_when_unhealthy() {
    let mut zones = Zones::start("zones", "return-time = \"1s\"");
    assert!(zones.near(100).eq(&1.0));
    // 50% healthy is below the default `healthy-share` of 70%, so 5/7 of the traffic stays local.
    zones.endpoints[0].application.is(Behavior::Refuses);
    assert!(zones.near(20) > 0.0);
    zones.mesh.wait_offer("iad", SERVICE, "iad", 2 * IN_ZONE as u64 - 1);
    let near = zones.near(400);
    println!("with half of its endpoints the own zone gets {near:.3}");
    assert!((0.55..=0.85).contains(&near), "{near:.3}");
    zones.endpoints[1].application.is(Behavior::Refuses);
    zones.near(20);
    zones.mesh.wait_offer("iad", SERVICE, "iad", 2 * IN_ZONE as u64 - 2);
    wait_until(SOON, "the client has heard of it", || zones.near(20).eq(&0.0));
    zones.endpoints.iter_mut().for_each(|endpoint| endpoint.application.is(Behavior::HEALTHY));
    let took = wait_until(SOON, "the own zone has all again", || zones.near(50).eq(&1.0));
    println!("the own zone had all again after {took:?}");
}

#[test]
fn saturated_zone_spills_over_new_connections() {
    let zones = Zones::start("saturated", "spill-in-flight = 5\nreturn-time = \"1s\"");
    assert!(zones.near(20).eq(&1.0));
    let mut open = Vec::new();
    let taken = |zones: &Zones| {
        zones.endpoints.iter().map(|endpoint| endpoint.application.taken()).sum::<u64>()
    };
    let before = taken(&zones);
    for _ in 0..5 * IN_ZONE {
        open.push(TcpStream::connect(zones.addr()).unwrap());
    }
    wait_until(SOON, "all of them are delivered", || taken(&zones) == before + open.len() as u64);
    // A slow attempt may be abandoned for another endpoint.
    let most = if is_measured() { 0 } else { IN_ZONE as u64 };
    assert!(zones.far() <= most, "there was room: {}", zones.far());
    wait_until(SOON, "others are delivered in the next zone", || {
        open.push(TcpStream::connect(zones.addr()).unwrap());
        zones.far() > most
    });
    println!("{} connections were open when the next zone got one", open.len());
    drop(open);
    wait_until(SOON, "the own zone has all again", || zones.near(50).eq(&1.0));
}

#[test]
fn endpoint_subsets_cover_all_endpoints() {
    let mesh = Mesh::new("many");
    let (iad, phx) = mesh.pair(1);
    let _endpoints = Endpoint::start(&mesh, &phx, PORT, MANY, |builder| builder);
    mesh.ok(&["export", SERVICE, "--context", "phx"]);
    mesh.wait_offer("iad", SERVICE, "phx", MANY as u64);
    for cluster in [&phx, &iad] {
        let mut client = mesh.sidecar(cluster, "client").listen(PORT).start();
        let mut seen = BTreeSet::new();
        let mut starts = 1;
        loop {
            seen.extend(counts(&in_turn(client.addr(PORT), 150)).into_keys());
            if seen.len() == MANY {
                break;
            }
            assert!(starts < STARTS, "{} in {}: {seen:?}", seen.len(), cluster.name());
            starts += 1;
            client.restart();
            client.wait_ready();
        }
        println!("{starts} clients in {} were served by all {MANY} endpoints", cluster.name());
    }
}
