//! Where connections go while a region is partitioned, and afterward. Needs root.

use crate::open_loop::{Call, OpenLoopLoad, between, counts, failures};
use causeway_test_mesh::{Cluster, Endpoint, Hosts, Mesh, SOON, Sidecar, skip, wait_until, within};
use causeway_wan::{Impairment, Relay};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

const IAD: Ipv4Addr = Ipv4Addr::new(10, 233, 0, 1);
const PHX: Ipv4Addr = Ipv4Addr::new(10, 233, 1, 2);
const FRA: Ipv4Addr = Ipv4Addr::new(10, 233, 2, 2);
/// The address of the relay that delays traffic to `fra`.
const FRA_FAR: Ipv4Addr = Ipv4Addr::new(10, 233, 2, 6);
/// One-way delay to `fra`, which makes `phx` the nearer region. Sidecars compare measured round
/// trips, so it must exceed the scheduling delays of a busy machine.
const FAR: Duration = Duration::from_millis(50);

const SERVICE: &str = "pool.test";
const PORT: &str = "pool.test:80";
const ENDPOINTS: usize = 3;
const CLIENTS: usize = 4;
/// Interval between the connections of one client.
const EVERY: Duration = Duration::from_millis(40);
/// Time limit for new connections to fail over to the next region.
const AWAY: Duration = Duration::from_secs(1);
/// Time limit for traffic to return after the partition heals.
const BACK: Duration = Duration::from_secs(10);
/// How long a connection that was in flight at the partition may wait. The attempt timeout is 5 s.
const PATIENCE: Duration = Duration::from_secs(7);
/// Duration of the partition.
const CUT: Duration = Duration::from_secs(8);
/// Maximum QUIC connections from a client to an endpoint: one for light traffic and one for bulk
/// traffic.
const CONNECTIONS: usize = 2;
/// The interval over which the regions' shares are measured.
const PART: Duration = Duration::from_millis(500);
/// Maximum share of the healed region in the first interval in which it gets traffic.
const FIRST_SHARE: f64 = 0.5;

/// `phx` and `fra` each have a veth link to `iad`, and none to each other.
fn cables() -> Result<Hosts, String> {
    let hosts = Hosts::new(&["iad", "phx", "fra"])?;
    for (end, near, far) in [("phx", "10.233.1.1", PHX), ("fra", "10.233.2.1", FRA)] {
        hosts.ip("iad", &format!("link add {end} type veth peer name iad netns @{end}"))?;
        hosts.ip("iad", &format!("addr add {near}/29 dev {end}"))?;
        hosts.ip("iad", &format!("link set {end} up"))?;
        hosts.ip(end, &format!("addr add {far}/29 dev iad"))?;
        hosts.ip(end, "link set iad up")?;
        hosts.ip(end, &format!("route add {IAD}/32 via {near}"))?;
    }
    hosts.ip("iad", &format!("addr add {IAD}/32 dev lo"))?;
    hosts.ip("fra", &format!("addr add {FRA_FAR}/29 dev iad"))?;
    Ok(hosts)
}

/// The service in two regions, and its clients in a third one.
struct Regions {
    phx: Vec<Endpoint>,
    clients: Vec<Sidecar>,
    _fra: Vec<Endpoint>,
    _clusters: [Cluster; 3],
    _late: Relay,
    _mesh: Mesh,
    // Dropped last, after the processes that run in it are killed.
    hosts: Hosts,
}

impl Regions {
    #[track_caller]
    fn start(hosts: Hosts) -> Self {
        let mesh = Mesh::new("regions");
        hosts.enter("fra");
        let listen = (FRA_FAR, 7443).into();
        let late = Impairment::CLEAR.with_delay(FAR);
        let relay = Relay::start(listen, (FRA, 7443).into(), late, late, 1).unwrap();
        let start = |name, ip: Ipv4Addr, link: Ipv4Addr| {
            hosts.enter(name);
            let [far, near] = [format!("link={link}:7443"), format!("cluster={ip}:7443")];
            mesh.cluster(name)
                .at(&[ip])
                .flag("--advertise", &far)
                .flag("--advertise", &near)
                // otherwise path selection finds a shorter way to fra than the relay
                .flag("--prefer-network", &format!("{FRA_FAR}/32"))
                .start()
        };
        let clusters = [start("phx", PHX, PHX), start("fra", FRA, FRA_FAR), start("iad", IAD, IAD)];
        let [phx, fra, iad] = &clusters;
        mesh.link(iad, phx);
        mesh.link(iad, fra);
        let endpoints = [phx, fra].map(|cluster| {
            hosts.enter(cluster.name());
            Endpoint::start(&mesh, cluster, PORT, ENDPOINTS, |builder| builder)
        });
        hosts.enter("iad");
        for cluster in [phx, fra] {
            mesh.ok(&["export", SERVICE, "--context", cluster.name()]);
            mesh.wait_offer("iad", SERVICE, cluster.name(), ENDPOINTS as u64);
        }
        let clients = (0..CLIENTS)
            .map(|number| mesh.sidecar(iad, &format!("client-{number}")).listen(PORT).start());
        let clients = clients.collect();
        let [phx, fra] = endpoints;
        Self { phx, clients, _fra: fra, _clusters: clusters, _late: relay, _mesh: mesh, hosts }
    }

    /// Silently drops all traffic between `iad` and `phx`.
    #[track_caller]
    fn cut(&self) {
        for (host, to, cable) in
            [("iad", PHX.to_string(), "phx"), ("phx", "10.233.1.1".to_owned(), "iad")]
        {
            let nobody =
                format!("neigh replace {to} lladdr 02:00:00:00:00:99 dev {cable} nud permanent");
            self.hosts.ip(host, &nobody).unwrap();
        }
    }

    #[track_caller]
    fn heal(&self) {
        for (host, to, cable) in
            [("iad", PHX.to_string(), "phx"), ("phx", "10.233.1.1".to_owned(), "iad")]
        {
            self.hosts.ip(host, &format!("neigh del {to} dev {cable}")).unwrap();
        }
    }

    /// The number of QUIC connections that each client has opened so far.
    #[track_caller]
    fn connections(&self) -> Vec<usize> {
        let made =
            |client: &Sidecar| client.scrape().sum("causeway_sidecar_connect_seconds_count", "");
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a count")]
        self.clients.iter().map(|client| made(client) as usize).collect()
    }
}

/// How many of `calls` were served by `phx` and by `fra`.
fn shares(calls: &[&Call]) -> (usize, usize) {
    let at = |region: &str| {
        let all = counts(calls.iter().copied());
        all.iter().filter(|(name, _)| name.starts_with(region)).map(|(_, count)| count).sum()
    };
    (at("phx"), at("fra"))
}

/// Whether the last 100 calls all started after `from` and were served by `region`.
fn all_at(calls: &[Call], region: &str, from: Instant) -> bool {
    let last = &calls[calls.len().saturating_sub(100)..];
    let there = |call: &Call| call.answer.as_ref().is_ok_and(|name| name.starts_with(region));
    last.len() == 100 && last.iter().all(|call| call.began > from && there(call))
}

/// Prints the shares per interval, and returns those of `phx`.
fn parts(calls: &[Call], from: Instant, what: &str) -> Vec<f64> {
    let mut all = Vec::new();
    for part in 0..40 {
        let began = from + PART * part;
        let these = between(calls, began, began + PART);
        if these.is_empty() {
            break;
        }
        let (phx, fra) = shares(&these);
        let slowest = these.iter().map(|call| call.took).max().unwrap();
        println!(
            "{:?} after {what}: phx {phx}, fra {fra} of {}; the slowest took {slowest:?}",
            PART * part,
            these.len()
        );
        all.push(phx as f64 / these.len() as f64);
    }
    all
}

#[test]
fn a_region_that_is_cut_off_is_left_within_a_second_and_gets_its_load_back_bit_by_bit() {
    let name = "region_failover::\
        a_region_that_is_cut_off_is_left_within_a_second_and_gets_its_load_back_bit_by_bit";
    let hosts = match cables() {
        Ok(hosts) => hosts,
        Err(why) => return skip(name, &why),
    };
    let regions = Regions::start(hosts);
    let addrs: Vec<_> = regions.clients.iter().map(|client| client.addr(PORT)).collect();
    let arrivals = OpenLoopLoad::start(&addrs, EVERY);
    let began = Instant::now();
    wait_until(SOON, "all goes to the nearest region", || all_at(&arrivals.so_far(), "phx", began));

    regions.cut();
    let cut = Instant::now();
    std::thread::sleep(CUT);
    let before = regions.connections();
    let taken: u64 = regions.phx.iter().map(|endpoint| endpoint.application.taken()).sum();
    let healed = Instant::now();
    regions.heal();
    let took = wait_until(SOON, "all goes to the nearest region again", || {
        all_at(&arrivals.so_far(), "phx", healed)
    });
    let after = regions.connections();
    let calls = arrivals.end();
    println!(
        "{taken} connections at phx until it was healed; all of its load was back after {took:?}"
    );

    parts(&calls, cut, "the cut");
    let away = within(AWAY);
    let while_cut = between(&calls, cut + away, healed);
    assert_eq!(failures(while_cut.iter().copied(), cut), Vec::<String>::new());
    let (phx, fra) = shares(&while_cut);
    assert!(phx == 0 && fra > 100, "{phx} at phx, {fra} at fra, from {away:?} after the cut on");
    let slowest = while_cut.iter().map(|call| call.took).max().unwrap();
    assert!(slowest < away, "a connection took {slowest:?} when the cut was known");
    let first = between(&calls, cut, cut + away);
    // Data sent to an unresponsive peer is not replayed to another one. The connection waits and
    // then fails.
    let failed = failures(first.iter().copied(), cut);
    println!(
        "of {} in the first second {} failed, the last {:?}",
        first.len(),
        failed.len(),
        failed.last()
    );
    let slowest = first.iter().map(|call| call.took).max().unwrap();
    assert!(slowest < within(PATIENCE), "a connection of the first second took {slowest:?}");

    let back = parts(&calls, healed, "it was healed");
    assert_eq!(failures(between(&calls, healed, Instant::now()), healed), Vec::<String>::new());
    assert!(took < within(BACK), "it took {took:?}");
    let ramp: Vec<f64> = back.iter().copied().skip_while(|share| *share == 0.0).collect();
    assert!(ramp[0] <= FIRST_SHARE, "all at once: {ramp:?}");
    let made: Vec<usize> =
        after.iter().zip(&before).map(|(after, before)| after - before).collect();
    println!("the clients made {made:?} connections to {ENDPOINTS} endpoints");
    assert!(before.iter().all(|made| *made >= 2 * ENDPOINTS), "none is counted: {before:?}");
    assert!(made.iter().all(|made| *made <= ENDPOINTS * CONNECTIONS), "a herd: {made:?}");
}
