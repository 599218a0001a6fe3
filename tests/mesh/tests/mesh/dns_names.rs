//! DNS names and virtual addresses: equal within a cluster, stable across restarts, and fast.

use crate::upstream_resolver::Upstream;
use causeway_test_mesh::{
    Gateway, Mesh, SOON, Service, Sidecar, SidecarBuilder, is_measured, loopback, uninterrupted,
    wait_for, wait_until,
};
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How many services there are.
const SERVICES: usize = 12;
/// The latency limit for a known name.
const KNOWN: Duration = Duration::from_millis(1);

/// A sidecar that serves DNS.
pub(crate) struct DnsSidecar {
    pub(crate) sidecar: Sidecar,
    socket: UdpSocket,
    _upstream: Upstream,
}

impl DnsSidecar {
    #[track_caller]
    pub(crate) fn start(builder: SidecarBuilder) -> Self {
        let server = SocketAddr::from((loopback(), 5300));
        let upstream = Upstream::start();
        let sidecar = builder.names(server, upstream.addr()).start();
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.connect(server).unwrap();
        socket.set_read_timeout(Some(SOON)).unwrap();
        Self { sidecar, socket, _upstream: upstream }
    }

    /// Sends a query as soon as the server listens.
    #[track_caller]
    fn ask(&self, name: &str, kind: RecordType) -> (ResponseCode, Vec<IpAddr>) {
        // The query fails while the port is closed.
        wait_for(SOON, "the server listens", || ask(&self.socket, name, kind).ok()).0
    }

    /// The addresses of `name`, which the first query must return.
    #[track_caller]
    pub(crate) fn vip(&self, name: &str) -> [IpAddr; 2] {
        [RecordType::A, RecordType::AAAA].map(|kind| {
            let (code, found) = self.ask(name, kind);
            let [ip] = found[..] else { panic!("{}: {name}: {code}", self.sidecar.process.name()) };
            ip
        })
    }

    /// The addresses of all services, queried in order starting at `first`.
    #[track_caller]
    fn vips(&self, first: usize) -> Vec<[IpAddr; 2]> {
        let mut vips: Vec<_> = (0..SERVICES)
            .map(|n| (first + n) % SERVICES)
            .map(|n| (n, self.vip(&format!("s{n}.shop.mesh."))))
            .collect();
        vips.sort_by_key(|&(n, _)| n);
        vips.into_iter().map(|(_, vip)| vip).collect()
    }

    /// The number of open outbound peer connections.
    fn peers(&self) -> f64 {
        self.sidecar.scrape().sum("causeway_sidecar_peers_open", "direction=\"outbound\"")
    }
}

/// Sends one query. Returns the response code and the addresses.
fn ask(
    socket: &UdpSocket,
    name: &str,
    kind: RecordType,
) -> io::Result<(ResponseCode, Vec<IpAddr>)> {
    let mut question = Message::new(7, MessageType::Query, OpCode::Query);
    question.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    socket.send(&question.to_vec().unwrap())?;
    let mut packet = [0; 1500];
    let len = uninterrupted(|| socket.recv(&mut packet))?;
    let answer = Message::from_vec(&packet[..len]).unwrap();
    let address = |data: &RData| match data {
        RData::A(a) => Some(IpAddr::from(a.0)),
        RData::AAAA(aaaa) => Some(IpAddr::from(aaaa.0)),
        _ => None,
    };
    let found = answer.answers.iter().filter_map(|record| address(&record.data));
    Ok((answer.response_code, found.collect()))
}

#[test]
fn a_remote_service_has_the_same_vip_across_sidecars_and_restarts() {
    let mesh = Mesh::new("names");
    let mut iad = mesh.cluster("iad").gateways(2).start();
    let phx = mesh.cluster("phx").start();
    mesh.link(&iad, &phx);
    let service = Service::echo();
    let serve = (0..SERVICES).fold(mesh.sidecar(&phx, "shop"), |serve, n| {
        serve.serve(&format!("s{n}.shop:80"), service.addr())
    });
    let mut shop = serve.spawn();
    let [mut one, two] = ["one", "two"].map(|name| DnsSidecar::start(mesh.sidecar(&iad, name)));
    shop.wait_ready();
    for n in 0..SERVICES {
        mesh.ok(&["export", &format!("s{n}.shop"), "--context", "phx"]);
    }
    mesh.wait_offer("iad", &format!("s{}.shop", SERVICES - 1), "phx", 1);

    // The first query opens the peer connection, before any application connects.
    assert_eq!(one.peers(), 0.0);
    let (s0, _) = wait_for(SOON, "s0.shop has a name", || {
        one.ask("s0.shop.mesh.", RecordType::A).1.first().copied()
    });
    wait_until(SOON, "the connection is made", || one.peers() > 0.0);
    let connected = shop.scrape().sum("causeway_sidecar_peers_open", "direction=\"inbound\"");
    assert!(connected > 0.0 && shop.scrape().sum("causeway_sidecar_connections_total", "") == 0.0);

    // Both sidecars query concurrently, in different orders.
    let (first, second) = std::thread::scope(|scope| {
        let other = scope.spawn(|| two.vips(SERVICES / 2));
        (one.vips(0), other.join().unwrap())
    });
    assert_eq!(first, second);
    assert_eq!(
        (first[0][0], first.iter().flatten().collect::<BTreeSet<_>>().len()),
        (s0, 2 * SERVICES)
    );
    // A name pinned to a cluster has its own address. The local cluster does not have the service.
    let pinned = two.vip("s0.shop.at.phx.mesh.");
    assert!(!first.contains(&pinned));
    for name in ["s0.shop.at.iad.mesh.", "s0.shop.at.fra.mesh.", "nobody.shop.mesh."] {
        assert_eq!(one.ask(name, RecordType::A), (ResponseCode::NXDomain, Vec::new()), "{name}");
    }
    assert_eq!(one.vip("s0.shop.at.phx.mesh."), pinned);

    // Restart the sidecar, then all gateways.
    one.sidecar.restart();
    one.sidecar.wait_ready();
    assert_eq!(one.vips(3), first);
    iad.gateways.iter_mut().for_each(|gateway| gateway.process.kill());
    assert_eq!(two.vips(5), first, "what is in use is answered without gateways");

    // Without a gateway the sidecar cannot join. Names outside the mesh resolve, and mesh names get
    // SERVFAIL, not NXDOMAIN.
    one.sidecar.restart();
    assert_eq!(
        one.ask("a.example.", RecordType::A),
        (ResponseCode::NoError, vec!["192.0.2.1".parse().unwrap()])
    );
    assert_eq!(one.ask("s0.shop.mesh.", RecordType::A), (ResponseCode::ServFail, Vec::new()));
    iad.gateways.iter_mut().for_each(Gateway::restart);
    iad.gateways.iter_mut().for_each(|gateway| gateway.wait_ready());
    one.sidecar.wait_ready();
    let three = DnsSidecar::start(mesh.sidecar(&iad, "three"));
    // Reverse lookup of an address that only other sidecars have resolved.
    let [IpAddr::V4(known), _] = first[4] else { panic!("{:?}", first[4]) };
    let [a, b, c, d] = known.octets();
    for (name, code) in [(d, ResponseCode::NoError), (255, ResponseCode::NXDomain)]
        .map(|(d, code)| (format!("{d}.{c}.{b}.{a}.in-addr.arpa."), code))
    {
        assert_eq!(three.ask(&name, RecordType::PTR).0, code, "{name}");
    }
    for asked in [&one, &two, &three] {
        let what = "the clusters have met again";
        wait_until(SOON, what, || {
            asked.ask("s11.shop.mesh.", RecordType::A).0 == ResponseCode::NoError
        });
        assert_eq!((asked.vips(9), asked.vip("s0.shop.at.phx.mesh.")), (first.clone(), pinned));
    }
}

#[test]
fn a_negative_answer_does_not_delay_a_new_service() {
    let mesh = Mesh::new("new-names");
    let iad = mesh.cluster("iad").start();
    let client = DnsSidecar::start(mesh.sidecar(&iad, "client").flag("--dns-negative-ttl", "1h"));
    wait_until(SOON, "the name does not exist", || {
        client.ask("late.shop.mesh.", RecordType::A).0 == ResponseCode::NXDomain
    });

    let service = Service::echo();
    let _late = mesh.sidecar(&iad, "late").serve("late.shop:80", service.addr()).start();
    wait_until(SOON, "the name resolves", || {
        !client.ask("late.shop.mesh.", RecordType::A).1.is_empty()
    });
}

#[test]
fn a_known_name_is_answered_in_less_than_a_millisecond() {
    let mesh = Mesh::new("known-names");
    let iad = mesh.cluster("iad").start();
    let service = Service::echo();
    let pay = mesh.sidecar(&iad, "pay").serve("pay.shop:80", service.addr()).start();
    let web = DnsSidecar::start(mesh.sidecar(&iad, "web"));
    wait_until(SOON, "pay.shop has a name", || {
        !web.ask("pay.shop.mesh.", RecordType::A).1.is_empty()
    });
    let mut times: Vec<Duration> = (0..1_000)
        .map(|_| {
            let began = Instant::now();
            assert_eq!(web.ask("pay.shop.mesh.", RecordType::A).1.len(), 1);
            began.elapsed()
        })
        .collect();
    times.sort();
    // Other tests can occupy the cores for long periods.
    println!("p50 {:?}, p99 {:?}", times[500], times[990]);
    assert!(times[500] < if is_measured() { KNOWN } else { 10 * KNOWN }, "{:?}", times[500]);
    let seconds = web.sidecar.scrape();
    let count = seconds.sum("causeway_dns_seconds_count", "zone=\"mesh\"");
    let quick = seconds.sum("causeway_dns_seconds_bucket", "zone=\"mesh\",le=\"0.001024\"");
    assert!(
        !is_measured()
            || quick.max(seconds.sum("causeway_dns_seconds_bucket", "le=\"0.001024\""))
                > 0.99 * (count - 1.0),
        "{}",
        seconds.text()
    );
    drop(pay);
}

#[test]
fn a_hot_restart_loses_no_dns_query() {
    let mesh = Mesh::new("names-succession");
    let iad = mesh.cluster("iad").start();
    let service = Service::echo();
    let mut pay = mesh.sidecar(&iad, "pay");
    for name in ["pay.shop:80", "late.shop:80"] {
        pay = pay.serve(name, service.addr());
    }
    let pay = pay.start();
    let mut web = DnsSidecar::start(mesh.sidecar(&iad, "web"));
    let name = ["pay.shop.mesh.", "a.example."];
    wait_until(SOON, "pay.shop has a name", || !web.ask(name[0], RecordType::A).1.is_empty());
    let asking = AtomicBool::new(true);
    let server = web.socket.peer_addr().unwrap();
    std::thread::scope(|scope| {
        let asker = scope.spawn(|| {
            let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
            socket.connect(server).unwrap();
            socket.set_read_timeout(Some(SOON)).unwrap();
            let mut count = 0;
            let mut slowest = Duration::ZERO;
            while asking.load(Ordering::Relaxed) {
                let began = Instant::now();
                let (code, found) = ask(&socket, name[count % 2], RecordType::A).unwrap();
                assert_eq!((code, found.len()), (ResponseCode::NoError, 1), "question {count}");
                slowest = slowest.max(began.elapsed());
                count += 1;
            }
            println!("{count} questions, the slowest took {slowest:?}");
        });
        let mut old = web.sidecar.hot_restart();
        // Only the new process can have resolved this name.
        web.vip("late.shop.mesh.");
        assert_eq!(old.wait_exit(SOON).code(), Some(0), "{}", old.tail());
        asking.store(false, Ordering::Relaxed);
        asker.join().unwrap();
    });
    assert!(web.sidecar.scrape().sum("causeway_dns_questions_total", "") > 0.0);
    drop(pay);
}
