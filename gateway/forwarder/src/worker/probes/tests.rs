use crate::{BoundForwarder, ForwarderConfig, LinkRoute, SourceLimits};
use causeway_model::{ClusterId, Epoch, NodeId, WorkloadId};
use causeway_runtime::Tasks;
use causeway_wire::probe::{PROBE_LEN, Probe, ProbeReply, ProbeScope, verify, workload_key};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::timeout;

const CLUSTER_KEY: [u8; 32] = [9; 32];

/// The next reply, unless it takes longer than a notice can be due.
async fn next_reply(socket: &UdpSocket, key: &[u8; 32]) -> Option<ProbeReply> {
    let mut bytes = [0; PROBE_LEN];
    let wait = Duration::from_millis(crate::probing::RECENT_USE_MS);
    timeout(wait, socket.recv(&mut bytes)).await.ok()?.unwrap();
    assert!(verify(&bytes, key));
    ProbeReply::decode(&bytes)
}

#[tokio::test]
async fn an_active_sidecar_learns_of_a_failover_without_another_probe() {
    let loopback = SocketAddr::from(([127, 0, 0, 1], 0));
    let config =
        ForwarderConfig { listen: vec![loopback], threads: 1, limits: SourceLimits::default() };
    let tasks = Tasks::new();
    let cluster = ClusterId::new(7).unwrap();
    let bound = BoundForwarder::bind(&config).unwrap();
    let socket = UdpSocket::bind(loopback).await.unwrap();
    socket.connect(bound.local_addrs()[0]).await.unwrap();
    let forwarder = bound.start(cluster, NodeId(1), [7; 32], &tasks).unwrap();
    forwarder.update(|inputs| inputs.probe_keys = vec![(Epoch(1), CLUSTER_KEY)]);

    let key = workload_key(&CLUSTER_KEY, WorkloadId(5));
    let mut probe = Probe {
        scope: ProbeScope::Workload,
        epoch_bits: Epoch(1).low_bits(),
        cluster,
        sender: 5,
        seq: 0,
        cookie: [0; 16],
        in_use: true,
        replies_lost: false,
        offers_return_path: false,
        wants_tunnel: false,
        has_udp: false,
        idle_interval_s: 0,
    };
    // a notice needs the published keys, and a probe that echoes the cookie
    let notified = async {
        loop {
            probe.seq += 1;
            socket.send(&probe.encode(&key)).await.unwrap();
            let Some(reply) = next_reply(&socket, &key).await else { continue };
            probe.cookie = reply.cookie;
            forwarder.shared.record_failover();
            let failovers = forwarder.shared.failovers.load(Relaxed);
            if next_reply(&socket, &key).await == Some(ProbeReply { failovers, ..reply }) {
                break;
            }
        }
    };
    timeout(Duration::from_secs(20), notified).await.expect("no reply was sent again");
    tasks.shutdown(Duration::from_secs(5)).await.unwrap();
}

#[tokio::test]
async fn a_tunnel_is_used_although_it_ends_at_another_gateway_than_the_dialed_one() {
    let listen = vec![SocketAddr::from(([127, 0, 0, 1], 0))];
    let config = ForwarderConfig { listen, threads: 1, limits: SourceLimits::default() };
    let tasks = Tasks::new();
    let [here, there] = [1, 2].map(|id| ClusterId::new(id).unwrap());
    let start = |cluster, node, peer, gateways| {
        let bound = BoundForwarder::bind(&config).unwrap();
        let forwarder = bound.start(cluster, NodeId(node), [7; 32], &tasks).unwrap();
        let link = LinkRoute { key: CLUSTER_KEY, gateways, nodes: (1..=3).map(NodeId).collect() };
        forwarder.update(|inputs| {
            (inputs.ready, inputs.populated) = (true, true);
            inputs.set_gateways([(peer, link)].into_iter().collect(), Default::default());
        });
        let listener = std::net::TcpListener::bind(config.listen[0]).unwrap();
        let addr = listener.local_addr().unwrap();
        listener.set_nonblocking(true).unwrap();
        forwarder.start_tcp_fallback(vec![listener], &tasks).unwrap();
        (forwarder, addr)
    };
    let (_reached, addr) = start(there, 2, here, Vec::new());
    let (dialer, _) = start(here, 1, there, vec![(NodeId(3), addr)]);
    let works = async {
        while !dialer.paths().iter().any(|path| path.node == NodeId(2) && path.ports_alive > 0) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(20), works).await.expect("the tunnel stays unused");
    tasks.shutdown(Duration::from_secs(5)).await.unwrap();
}
