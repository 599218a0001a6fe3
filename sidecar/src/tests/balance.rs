//! Load balancing: even shares, ejection, and failover from an unresponsive cluster.

use super::mesh::{Cluster, Forwarder, Node, SOON, Setup, WINDOW, ask, echo, until};
use crate::peer::PeerTarget;
use causeway_model::{Health, WorkloadId};
use causeway_wire::addresses::BalancingRules;
use causeway_wire::view::{EndpointView, Offer};
use socket2::{Domain, Socket, Type};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const TAGS: [&[u8]; 4] = [b"0", b"1", b"2", b"3"];

/// A client, and servers with instance IDs from 10 up. Each server replies with its index.
struct ManyEndpoints {
    client: Node,
    servers: Vec<Node>,
    listen: SocketAddr,
    forwarder: Forwarder,
    clusters: Vec<Cluster>,
}

/// Starts a server in each cluster that `places` lists. Cluster 0 is the client's, and cluster 1 is
/// in the same region.
async fn many(places: &[usize], upstreams: &[SocketAddr]) -> ManyEndpoints {
    many_limited(places, upstreams, "").await
}

/// Like `many`, with `limits` as the first server's `[limits]` table.
async fn many_limited(places: &[usize], upstreams: &[SocketAddr], limits: &str) -> ManyEndpoints {
    let clusters: Vec<Cluster> = ["iad", "phx", "lhr"]
        .into_iter()
        .zip(1..)
        .map(|(name, id)| Cluster::new(name, id))
        .collect();
    let all: Vec<&Cluster> = clusters.iter().collect();
    let forwarder = Forwarder::start(&all);
    let node = |cluster, instance, account, upstream| Setup {
        forwarder: &forwarder,
        cluster,
        instance,
        account,
        trusts: &all,
        upstream,
        direct: false,
        window: WINDOW,
    };
    let client = node(&clusters[0], 1, "web", None).start().await;
    let mut servers = Vec::new();
    for ((place, upstream), instance) in places.iter().zip(upstreams).zip(10..) {
        let server = node(&clusters[*place], instance, "pay", Some(*upstream));
        let server = server.start_with(if servers.is_empty() { limits } else { "" }).await;
        server.exports_to(&[&clusters[0]]);
        servers.push(server);
    }
    let offers = clusters.iter().enumerate().map(|(at, cluster)| {
        let here = places.iter().zip(10..).filter(|(place, _)| **place == at);
        let mut endpoints: Vec<_> = here.map(|(_, instance)| cluster.endpoint(instance)).collect();
        if at == 1 {
            endpoints.iter_mut().for_each(|endpoint| endpoint.locality.region = "iad".into());
            endpoints.iter_mut().for_each(|endpoint| endpoint.locality.zone = "2".into());
        }
        Offer { endpoints, ..cluster.offer("pay") }
    });
    client.learns(offers.filter(|offer| !offer.endpoints.is_empty()).collect());
    let listen = client.listen();
    ManyEndpoints { client, servers, listen, forwarder, clusters }
}

async fn echoes() -> [SocketAddr; 4] {
    [echo(TAGS[0]).await, echo(TAGS[1]).await, echo(TAGS[2]).await, echo(TAGS[3]).await]
}

/// Makes one connection and returns the tag of the server that replied.
async fn whose(listen: SocketAddr) -> Option<u8> {
    ask(listen, b"").await.ok()?.first().copied()
}

/// Waits until the client is connected to all endpoints of `place`.
async fn connected(many: &ManyEndpoints, place: usize, instances: std::ops::Range<u64>) {
    let cluster = many.clusters[place].facts.id;
    let is_up = |id| many.client.pool.up(PeerTarget::Endpoint(cluster, WorkloadId(id))).is_some();
    assert!(whose(many.listen).await.is_some());
    // A call can end before its dial does. The first call after that dials the other endpoints.
    until("the first connection", || instances.clone().any(is_up)).await;
    assert!(whose(many.listen).await.is_some());
    until("connections to all", || instances.clone().all(is_up)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_endpoints_get_equal_shares() {
    let many = many(&[1, 1, 1, 1], &echoes().await).await;
    connected(&many, 1, 10..14).await;
    let mut counts: BTreeMap<u8, u32> = BTreeMap::new();
    let began = std::time::Instant::now();
    // Other tests share the CPU, and an endpoint gets less for a while after a slow response. The
    // simulation checks long-term evenness.
    let is_even = |counts: &BTreeMap<u8, u32>| {
        let least = counts.values().min().copied().unwrap_or(0);
        counts.len() == 4 && least >= 75 && counts.values().all(|count| *count <= 2 * least)
    };
    while !is_even(&counts) {
        assert!(began.elapsed() < SOON * 2, "{counts:?}");
        *counts.entry(whose(many.listen).await.unwrap()).or_default() += 1;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusing_endpoint_is_ejected_and_tried_again() {
    // it refuses connections, and no other test can get its port
    let gone = tokio::net::TcpSocket::new_v4().unwrap();
    gone.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let addr = gone.local_addr().unwrap();
    let [one, two, three, _] = echoes().await;
    let many = many(&[1, 1, 1, 1], &[one, two, three, addr]).await;
    connected(&many, 1, 10..14).await;
    let began = Instant::now();
    let mut count = 0;
    while began.elapsed() < Duration::from_secs(2) {
        assert!(whose(many.listen).await.is_some_and(|tag| tag != b'3'));
        count += 1;
    }
    assert!(count > 20, "{count}");
    many.client.shows("causeway_sidecar_balance_ejected{service=\"pay.shop\",port=\"80\"} 1").await;
    // Once at the start, again after 0.5 s, and again 1 s later.
    let ejections =
        many.client.value("causeway_sidecar_balance_ejections_total{reason=\"refused\"}");
    assert!((1..=4).contains(&ejections), "{ejections} ejections");
    let retries = many.client.value("causeway_sidecar_retries_total");
    assert!(retries <= ejections, "{retries} retries, {ejections} ejections");

    let listener = gone.listen(128).unwrap();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let _ = tcp.writable().await;
            let _ = tcp.try_write(TAGS[3]);
        }
    });
    let back = async { while whose(many.listen).await != Some(b'3') {} };
    timeout(SOON, back).await.unwrap();
    many.client.shows("causeway_sidecar_balance_ejected{service=\"pay.shop\",port=\"80\"} 0").await;
}

/// A hung application: its accept queue is full.
fn hung() -> (Socket, std::net::TcpStream) {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    socket.listen(0).unwrap();
    let first =
        std::net::TcpStream::connect(socket.local_addr().unwrap().as_socket().unwrap()).unwrap();
    (socket, first)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hanging_application_is_ejected_without_failed_connections() {
    let (socket, _first) = hung();
    let addr = socket.local_addr().unwrap().as_socket().unwrap();
    let many = many(&[1, 1], &[echo(TAGS[0]).await, addr]).await;
    let began = Instant::now();
    let mut took = Vec::new();
    while began.elapsed() < Duration::from_secs(4) {
        let asked = Instant::now();
        // The data never reached an application, so it is replayed to the other endpoint.
        assert_eq!(
            ask(many.listen, b"said").await.unwrap(),
            b"0said",
            "after {:?}",
            began.elapsed()
        );
        took.push(asked.elapsed());
    }
    // Once at the start, again after 0.5 s, and again 1 s later.
    let slow = took.iter().filter(|took| **took >= Duration::from_millis(900)).count();
    assert!((1..=3).contains(&slow) && took.len() > 3 * slow, "{slow} slow ones of {}", took.len());
    assert!(many.client.value("causeway_sidecar_balance_ejections_total{reason=\"silent\"}") >= 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endpoint_at_its_stream_limit_is_skipped_but_not_ejected() {
    let upstreams = [echo(TAGS[0]).await, echo(TAGS[1]).await];
    let many = many_limited(&[1, 1], &upstreams, "max-streams-per-peer = 2").await;
    connected(&many, 1, 10..12).await;
    let mut open = Vec::new();
    let mut tags = Vec::new();
    let mut connect = async || {
        let mut tcp = TcpStream::connect(many.listen).await.unwrap();
        tags.push(timeout(SOON, tcp.read_u8()).await.unwrap().unwrap());
        open.push(tcp);
    };
    // As load on the other endpoint grows, this one gets picked, however slow it was at first.
    let full = async {
        while !many.client.text().contains("retries_total{reason=\"overloaded\"}") {
            connect().await;
        }
    };
    timeout(SOON, full).await.unwrap();
    let began = Instant::now();
    for _ in 0..16 {
        connect().await;
    }
    // Only the first connection waits for a free stream.
    assert!(began.elapsed() < Duration::from_secs(3), "{:?}", began.elapsed());
    assert_eq!(tags.iter().filter(|tag| **tag == b'0').count(), 2, "{tags:?}");
    assert!(!many.client.text().contains("balance_ejections_total{"), "{}", many.client.text());
    drop(open);
    let again = async { while whose(many.listen).await != Some(b'0') {} };
    timeout(SOON, again).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn if_all_endpoints_are_unhealthy_only_the_first_connection_waits() {
    let many = many(&[0, 0], &echoes().await[..2]).await;
    let cluster = &many.clusters[0];
    let ill = |instance| EndpointView { health: Health::Unhealthy, ..cluster.endpoint(instance) };
    let offer =
        Offer { endpoints: vec![ill(10), ill(11)], healthy: 0, total: 2, ..cluster.offer("pay") };
    many.client.learns(vec![offer.clone()]);
    assert!(whose(many.listen).await.is_some());
    let began = Instant::now();
    for _ in 0..10 {
        assert!(whose(many.listen).await.is_some());
    }
    assert!(began.elapsed() < Duration::from_secs(10), "each waited: {:?}", began.elapsed());
    // A healthy endpoint gets all traffic.
    many.client.learns(vec![Offer {
        endpoints: vec![ill(10), cluster.endpoint(11)],
        healthy: 1,
        ..offer
    }]);
    for _ in 0..10 {
        assert_eq!(whose(many.listen).await, Some(b'1'));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreachable_cluster_fails_over_without_ejections() {
    let many = many(&[1, 1, 2, 2], &echoes().await).await;
    connected(&many, 1, 10..12).await;
    many.forwarder.cut_off(Some(&many.clusters[1]));
    let cut = Instant::now();
    let mut asked = JoinSet::new();
    let interval = Duration::from_millis(20);
    let mut longest_stall = Duration::ZERO;
    while cut.elapsed() < Duration::from_secs(4) {
        let listen = many.listen;
        let at = cut.elapsed();
        asked.spawn(async move { (at, whose(listen).await, cut.elapsed()) });
        sleep(interval).await;
        longest_stall = longest_stall.max(cut.elapsed() - at - interval);
    }
    // On a busy machine, each step of a connection may stall as long as this loop did.
    let slack = 10 * longest_stall;
    let answers = timeout(SOON, asked.join_all()).await.unwrap();
    for (began, tag, ended) in answers {
        assert!(
            matches!(tag, Some(b'2' | b'3')) || began < Duration::from_secs(1),
            "{began:?}: {tag:?}"
        );
        assert!(
            tag.is_some(),
            "it said nothing, so another cluster was tried: {began:?} {ended:?}"
        );
        let took = (ended - began).saturating_sub(slack);
        // The first connection may have reached the server before the cut. It then waits for one
        // attempt timeout there and one at the cluster's other endpoint.
        let most = if began < interval { 2500 } else { 1500 };
        assert!(took < Duration::from_millis(most), "{began:?} took {took:?}");
        assert!(
            began < Duration::from_secs(1) + slack || took < Duration::from_millis(600),
            "{began:?} took {took:?}"
        );
    }
    many.client.shows("causeway_sidecar_balance_suspected 1").await;
    many.forwarder.cut_off(None);
    let healed = Instant::now();
    let back = async { while !matches!(whose(many.listen).await, Some(b'0' | b'1')) {} };
    timeout(SOON, back).await.unwrap();
    assert!(healed.elapsed() < Duration::from_secs(10), "{:?}", healed.elapsed());
    many.client.shows("causeway_sidecar_balance_suspected 0").await;
    assert!(!many.client.text().contains("balance_ejections_total{"), "{}", many.client.text());
    drop(many.servers);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_transfer_is_classified_as_bulk_while_open() {
    let many = many(&[0], &[echo(b"").await]).await;
    let target = PeerTarget::Endpoint(many.clusters[0].facts.id, WorkloadId(10));
    let (mut read, mut write) = TcpStream::connect(many.listen).await.unwrap().into_split();
    let reads =
        tokio::spawn(async move { tokio::io::copy(&mut read, &mut tokio::io::sink()).await });
    for _ in 0..32 {
        write.write_all(&vec![7; 1 << 20]).await.unwrap();
    }
    // These connections stay open too.
    let mut open = Vec::new();
    let split = async {
        while !many.client.pool.is_split(target) {
            let mut tcp = TcpStream::connect(many.listen).await.unwrap();
            tcp.write_all(b"x").await.unwrap();
            assert_eq!(tcp.read_u8().await.unwrap(), b'x');
            open.push(tcp);
        }
    };
    timeout(SOON, split).await.unwrap();
    drop(write);
    assert_eq!(timeout(SOON, reads).await.unwrap().unwrap().unwrap(), 32 << 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bulk_traffic_gets_an_additional_connection() {
    let many = many(&[0], &[echo(b"").await]).await;
    let target = PeerTarget::Endpoint(many.clusters[0].facts.id, WorkloadId(10));
    assert_eq!(ask(many.listen, b"small").await.unwrap(), b"small");
    assert_eq!(many.client.endpoint.open_connections(), 1);
    let much = vec![7; 8 << 20];
    let split = async {
        while !many.client.pool.is_split(target) {
            assert_eq!(ask(many.listen, &much).await.unwrap().len(), much.len());
        }
    };
    timeout(SOON, split).await.unwrap();
    let small = many.client.pool.up(target).unwrap();
    assert_eq!(ask(many.listen, &much).await.unwrap().len(), much.len());
    assert_eq!(many.client.pool.peers().len(), 2);
    many.servers[0].shows("causeway_sidecar_peers_open{direction=\"inbound\"} 2").await;
    assert!(small.is_usable(), "the other is no duplicate of it");
    // Once transfers are small again, they use the original connection.
    for _ in 0..40 {
        assert_eq!(ask(many.listen, b"small").await.unwrap(), b"small");
    }
    let before = small.received();
    assert_eq!(ask(many.listen, b"small").await.unwrap(), b"small");
    assert!(small.received() > before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_affinity_moves_only_when_its_endpoint_leaves() {
    let many = many(&[0, 0, 0, 0], &echoes().await).await;
    connected(&many, 0, 10..14).await;
    let rules = BalancingRules { affinity_seconds: 600, ..BalancingRules::default() };
    many.client.platform.balancing.send_replace([(super::mesh::service(), rules)].into());
    let first = whose(many.listen).await.unwrap();
    let all = many.client.view.borrow().clone().unwrap();
    let mut others = all.offers.clone();
    others[0].endpoints.remove(usize::from(first - b'0'));
    many.client.learns(others);
    let second = whose(many.listen).await.unwrap();
    assert_ne!(first, second);
    many.client.learns(all.offers.clone());
    for _ in 0..20 {
        assert_eq!(whose(many.listen).await, Some(second));
    }
}
