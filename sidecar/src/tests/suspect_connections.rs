//! Peer connections that receive nothing although gateways are reachable.

use super::mesh::{Pair, SOON, ask, echo, pair, until};
use crate::metrics::TrafficDirection::{Inbound, Outbound};
use crate::peer::{PeerConnection, PeerTarget};
use causeway_model::{Defaults, WorkloadId};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

fn target(pair: &Pair) -> PeerTarget {
    PeerTarget::Endpoint(pair.cluster.facts.id, WorkloadId(2))
}

fn up(pair: &Pair) -> Option<Arc<PeerConnection>> {
    pair.client.pool.up(target(pair))
}

async fn read_one(tcp: &mut TcpStream) -> u8 {
    timeout(SOON, tcp.read_u8()).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_the_peer_forgot_is_replaced() {
    tokio::join!(replace_forgotten(Defaults::default()), replace_forgotten(Defaults::V0_3));
}

async fn replace_forgotten(defaults: Defaults) {
    let pair = pair(echo(b"=").await).await;
    pair.client.defaults.send_replace(defaults);
    assert_eq!(ask(pair.listen, b"one").await.unwrap(), b"=one");
    let first = up(&pair).unwrap();
    pair.forwarder.cut(true);
    // The server drops its connection state, and its close message is lost.
    pair.server.gone.report_gone(&pair.cluster, 1);
    until("the server's end of the connection", || pair.server.endpoint.open_connections() == 0)
        .await;
    pair.server.gone.back(&pair.cluster, 1);
    let began = Instant::now();
    let mut waits = TcpStream::connect(pair.listen).await.unwrap();
    until("the doubt", || up(&pair).is_none()).await;
    assert!(first.connection.close_reason().is_none(), "QUIC knows nothing of it");
    pair.forwarder.cut(false);
    // A stream that sent no data moves to a new connection, and new streams avoid the old one.
    assert_eq!(read_one(&mut waits).await, b'=');
    assert!(began.elapsed() < Duration::from_secs(5), "within its deadline: {:?}", began.elapsed());
    assert_eq!(ask(pair.listen, b"two").await.unwrap(), b"=two");
    assert!(!Arc::ptr_eq(&first, &up(&pair).unwrap()));
    drop(waits);
    until("the end of the old one", || first.connection.close_reason().is_some()).await;
    until("its memory too", || pair.client.endpoint.open_connections() == 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_of_a_suspect_connection_continue_when_it_recovers() {
    let pair = pair(echo(b"=").await).await;
    let mut old = TcpStream::connect(pair.listen).await.unwrap();
    assert_eq!(read_one(&mut old).await, b'=');
    let first = up(&pair).unwrap();
    pair.forwarder.cut(true);
    let mut waits = TcpStream::connect(pair.listen).await.unwrap();
    until("the doubt", || up(&pair).is_none()).await;
    old.write_all(b"1").await.unwrap();
    pair.forwarder.cut(false);
    assert_eq!(read_one(&mut waits).await, b'=');
    assert_eq!(read_one(&mut old).await, b'1');
    until("no doubt", || first.is_usable()).await;
    old.write_all(b"2").await.unwrap();
    assert_eq!(read_one(&mut old).await, b'2');
    drop((old, waits));
    pair.client.ended(Outbound, "done", 2).await;
    // Only one of the old and new connections remains.
    until("the end of one", || pair.client.endpoint.open_connections() == 1).await;
    assert_eq!(ask(pair.listen, b"two").await.unwrap(), b"=two");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_stall_replaces_no_connection() {
    let pair = pair(echo(b"=").await).await;
    assert_eq!(ask(pair.listen, b"one").await.unwrap(), b"=one");
    let first = up(&pair).unwrap();
    pair.forwarder.cut(true);
    let mut waits = TcpStream::connect(pair.listen).await.unwrap();
    tokio::time::sleep(Duration::from_millis(300)).await;
    pair.forwarder.cut(false);
    assert_eq!(read_one(&mut waits).await, b'=');
    assert!(Arc::ptr_eq(&first, &up(&pair).unwrap()));
    drop(waits);
    pair.server.ended(Inbound, "done", 2).await;
    assert_eq!(pair.client.endpoint.open_connections(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_close_that_an_outage_has_lost_is_repeated() {
    let pair = pair(echo(b"=").await).await;
    let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
    assert_eq!(read_one(&mut tcp).await, b'=');
    pair.forwarder.cut(true);
    let bundle = pair.cluster.bundle(&[pair.cluster.id("web")]);
    pair.server.bundles().replace_all(vec![bundle]).unwrap();
    until("the server forgets the connection", || pair.server.endpoint.open_connections() == 0)
        .await;
    pair.forwarder.cut(false);
    pair.client.ended(Outbound, "revoked", 1).await;
}

#[tokio::test]
async fn a_stream_waits_for_the_rest_of_its_header() {
    let pair = pair(echo(b"=").await).await;
    assert_eq!(ask(pair.listen, b"one").await.unwrap(), b"=one");
    let (mut send, mut recv) = up(&pair).unwrap().connection.open_bi().await.unwrap();
    send.write_all(&[0]).await.unwrap();
    let ended = timeout(Duration::from_secs(6), recv.read_u8()).await;
    assert!(ended.is_err(), "{ended:?}");
}
