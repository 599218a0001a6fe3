//! Open connections when trust bundles change.

use super::mesh::{
    Cluster, Forwarder, Node, Pair, SOON, Setup, WINDOW, application, ask, echo, pair,
};
use crate::metrics::TrafficDirection::{Inbound, Outbound};
use crate::peer::PeerTarget;
use causeway_identity::{ClusterCa, TrustBundle};
use causeway_model::WorkloadId;
use causeway_transport::close_reason_text;
use causeway_wire::CloseCode;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::{Duration, Instant, SystemTime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

/// Opens a connection through the mesh and returns its client and server ends.
async fn connected(listener: &TcpListener, listen: SocketAddr) -> (TcpStream, TcpStream) {
    let mut client = TcpStream::connect(listen).await.unwrap();
    client.write_all(b"x").await.unwrap();
    let (mut server, _) = timeout(SOON, listener.accept()).await.unwrap().unwrap();
    timeout(SOON, server.read_exact(&mut [0])).await.unwrap().unwrap();
    (client, server)
}

async fn is_reset(tcp: &mut TcpStream) {
    let error = timeout(SOON, tcp.read(&mut [0])).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
}

async fn still_carries(client: &mut TcpStream, server: &mut TcpStream) {
    client.write_all(b"y").await.unwrap();
    timeout(SOON, server.read_exact(&mut [0])).await.unwrap().unwrap();
}

fn target(pair: &Pair) -> PeerTarget {
    PeerTarget::Endpoint(pair.cluster.facts.id, WorkloadId(2))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_client_is_disconnected_at_once() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (mut client, mut server) = connected(&listener, pair.listen).await;
    // Revoking another identity has no effect.
    pair.server.bundles().set(pair.cluster.bundle(&[pair.cluster.id("other")])).unwrap();
    still_carries(&mut client, &mut server).await;
    let peer = pair.client.pool.up(target(&pair)).unwrap();

    let revoked = Instant::now();
    pair.server.bundles().set(pair.cluster.bundle(&[pair.cluster.id("web")])).unwrap();
    is_reset(&mut client).await;
    is_reset(&mut server).await;
    assert!(revoked.elapsed() < Duration::from_secs(1), "{:?}", revoked.elapsed());
    pair.server.ended(Inbound, CloseCode::Revoked.reason().as_str(), 1).await;
    pair.client.ended(Outbound, CloseCode::Revoked.reason().as_str(), 1).await;
    let told = close_reason_text(&timeout(SOON, peer.connection.closed()).await.unwrap());
    assert!(
        told.contains("revoked") && told.contains(&pair.cluster.id("web").to_string()),
        "{told}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_server_is_disconnected_at_once_and_not_reused() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (mut client, mut server) = connected(&listener, pair.listen).await;
    let peer = pair.client.pool.up(target(&pair)).unwrap();

    let revoked = Instant::now();
    pair.client.bundles().set(pair.cluster.bundle(&[pair.cluster.id("pay")])).unwrap();
    is_reset(&mut client).await;
    is_reset(&mut server).await;
    assert!(revoked.elapsed() < Duration::from_secs(1), "{:?}", revoked.elapsed());
    pair.client.ended(Outbound, CloseCode::Revoked.reason().as_str(), 1).await;
    pair.server.ended(Inbound, CloseCode::Revoked.reason().as_str(), 1).await;
    assert!(!peer.is_open() && pair.client.pool.up(target(&pair)).is_none());
    assert_eq!(ask(pair.listen, b"again").await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    pair.client.ended(Outbound, "tls-failed", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_sidecar_closes_its_own_connections() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (mut client, mut server) = connected(&listener, pair.listen).await;
    // The peer has not received the revocation yet, or its packets are lost.
    pair.server.bundles().set(pair.cluster.bundle(&[pair.cluster.id("pay")])).unwrap();
    is_reset(&mut server).await;
    is_reset(&mut client).await;
    pair.server.ended(Inbound, CloseCode::Revoked.reason().as_str(), 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_root_that_is_dropped_ends_no_connection() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (mut client, mut server) = connected(&listener, pair.listen).await;
    let next =
        ClusterCa::create(&pair.cluster.facts.trust_domain, SystemTime::now()).unwrap().bundle();
    for node in [&pair.client, &pair.server] {
        node.bundles().set(next.clone()).unwrap();
    }
    pair.server.trust().evaluate_all();
    pair.client.trust().evaluate_all();
    still_carries(&mut client, &mut server).await;
    assert!(pair.client.pool.up(target(&pair)).is_some());
}

/// A client in one cluster, and a server in another cluster that exports to it.
async fn linked(upstream: SocketAddr) -> (Cluster, Cluster, Node, Node, SocketAddr, Forwarder) {
    let iad = Cluster::new("iad", 1);
    let phx = Cluster::new("phx", 2);
    let forwarder = Forwarder::start(&[&iad, &phx]);
    let both = [&iad, &phx];
    let node = |cluster, instance, account, upstream| Setup {
        forwarder: &forwarder,
        cluster,
        instance,
        account,
        trusts: &both,
        upstream,
        direct: false,
        window: WINDOW,
    };
    let client = node(&iad, 1, "web", None).start().await;
    let server = node(&phx, 9, "pay", Some(upstream)).start().await;
    server.exports_to(&[&iad]);
    let mut offer = phx.offer("pay");
    offer.endpoints = vec![phx.endpoint(9)];
    client.learns(vec![offer]);
    let listen = client.listen();
    (iad, phx, client, server, listen, forwarder)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_that_is_removed_ends_its_connections_on_either_side() {
    let (listener, addr) = application().await;
    let (iad, phx, client, server, listen, _forwarder) = linked(addr).await;
    for (node, gone) in [(&server, &iad), (&client, &phx)] {
        let (mut near, mut far) = connected(&listener, listen).await;
        let removed = Instant::now();
        let bundle = node.bundles().get(&gone.facts.trust_domain).unwrap();
        assert!(node.bundles().remove(&gone.facts.trust_domain));
        is_reset(&mut near).await;
        is_reset(&mut far).await;
        assert!(removed.elapsed() < Duration::from_secs(1), "{:?}", removed.elapsed());
        node.bundles().set(TrustBundle::clone(&bundle)).unwrap();
    }
    server.ended(Inbound, CloseCode::NotLinked.reason().as_str(), 2).await;
    client.ended(Outbound, CloseCode::NotLinked.reason().as_str(), 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closed_connections_are_no_longer_monitored() {
    let pair = pair(echo(b"").await).await;
    assert_eq!(ask(pair.listen, b"hello").await.unwrap(), b"hello");
    assert_eq!((pair.client.trust().monitored(), pair.server.trust().monitored()), (1, 1));
    pair.client.crash();
    super::mesh::until("nobody is watched", || {
        pair.client.trust().monitored() + pair.server.trust().monitored() == 0
    })
    .await;
}
