//! A client or a server that has lost its gateways, while the other still has them.

use super::mesh::{Pair, SOON, WINDOW, ask, echo, pair_limited, until};
use crate::metrics::TrafficDirection::Inbound;
use crate::peer::{PeerConnection, PeerTarget};
use causeway_model::{Health, WorkloadId};
use causeway_wire::view::EndpointView;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A pair with a direct path and an open stream.
async fn connected() -> (Pair, TcpStream) {
    let pair = pair_limited(echo(b"=").await, true, WINDOW, "peer-idle-timeout = \"1s\"").await;
    let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
    assert_eq!(timeout(SOON, tcp.read_u8()).await.unwrap().unwrap(), b'=');
    until("the direct path", || {
        pair.client.overlay.is_direct(WorkloadId(2)) && pair.server.overlay.is_direct(WorkloadId(1))
    })
    .await;
    (pair, tcp)
}

async fn lose_gateways(pair: &Pair) {
    pair.forwarder.lose(pair.client.overlay.local_addr());
    until("the loss", || !pair.client.overlay.has_live_gateway()).await;
    pair.server.gone.report_gone(&pair.cluster, 1);
}

fn peer(pair: &Pair) -> Arc<PeerConnection> {
    pair.client.pool.up(PeerTarget::Endpoint(pair.cluster.facts.id, WorkloadId(2))).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_continue_after_the_idle_timeout_and_avoid_unconnected_endpoints() {
    let (pair, tcp) = connected().await;
    lose_gateways(&pair).await;
    drop(tcp);
    let closed = timeout(Duration::from_secs(4), peer(&pair).connection.closed()).await;
    assert!(closed.is_err(), "{closed:?}");
    // The endpoints that it cannot reach are nearer.
    let mut offer = pair.cluster.offer("pay");
    offer.endpoints = (2..8).map(|instance| pair.cluster.endpoint(instance)).collect();
    offer.endpoints[0].locality.zone = "another".into();
    pair.client.learns(vec![offer]);
    for _ in 0..10 {
        assert_eq!(ask(pair.listen, b"one").await.unwrap(), b"=one");
    }
    assert_eq!(pair.client.endpoint.open_connections(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_is_replaced_over_its_direct_path() {
    let (pair, tcp) = connected().await;
    lose_gateways(&pair).await;
    drop(tcp);
    let first = peer(&pair);
    let replaced = async {
        while first.is_open() {
            first.set_suspect(true);
            assert_eq!(ask(pair.listen, b"one").await.unwrap(), b"=one");
        }
    };
    timeout(SOON, replaced).await.unwrap();
    assert_eq!(ask(pair.listen, b"two").await.unwrap(), b"=two");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revocation_still_ends_its_calls() {
    let (pair, mut tcp) = connected().await;
    lose_gateways(&pair).await;
    assert_eq!(ask(pair.listen, b"one").await.unwrap(), b"=one");
    let bundle = pair.cluster.bundle(&[pair.cluster.id("web")]);
    pair.server.bundles().replace_all(vec![bundle]).unwrap();
    pair.server.ended(Inbound, "revoked", 1).await;
    assert!(timeout(SOON / 3, tcp.read_u8()).await.unwrap().is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_does_not_respond_directly_is_gone() {
    let (pair, _tcp) = connected().await;
    pair.client.overlay.remove_direct(WorkloadId(2));
    lose_gateways(&pair).await;
    pair.server.ended(Inbound, "instance-gone", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_without_a_lease_is_preferred_to_an_unhealthy_one_while_it_is_listed() {
    let (pair, _tcp) = connected().await;
    pair.forwarder.lose(pair.server.overlay.local_addr());
    let mut offer = pair.cluster.offer("pay");
    (offer.healthy, offer.total) = (0, 0);
    pair.client.learns(vec![offer.clone()]);
    assert!(ask(pair.listen, b"one").await.is_err());

    offer.endpoints = vec![EndpointView { health: Health::Unhealthy, ..pair.cluster.endpoint(9) }];
    // the client has no connection to the others
    offer.listing.silent_sidecars = (2..8).map(|id| pair.cluster.endpoint(id)).collect();
    pair.client.learns(vec![offer]);
    // the wait for a healthy endpoint is skipped after two seconds
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(3) {
        assert_eq!(ask(pair.listen, b"two").await.unwrap(), b"=two");
    }
    assert_eq!(pair.client.endpoint.open_connections(), 1);
}
