//! Round trips before the first request reaches another cluster. The forwarder drops replies, so a
//! request only arrives if it did not wait for them.

use super::mesh::{RemotePair, SOON, application, ask, echo, remote_pair, until};
use crate::peer::{PeerConnection, PeerTarget};
use causeway_balance::TrafficClass;
use causeway_model::{Defaults, WorkloadId};
use causeway_transport::close;
use causeway_wire::CloseCode;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const LAZY: &str = "preconnect = false";
const GET: &[u8] = b"GET / HTTP/1.1\r\nhost: pay\r\n\r\n";
const POST: &[u8] = b"POST / HTTP/1.1\r\nhost: pay\r\ncontent-length: 0\r\n\r\n";
const OPAQUE: &[u8] = b"\0 opaque";
const RESUMED: &str = "peers_resumed_total";

fn connection(pair: &RemotePair) -> Option<Arc<PeerConnection>> {
    pair.client.pool.up(PeerTarget::Endpoint(pair.phx.facts.id, WorkloadId(2)))
}

/// Connects and disconnects, which leaves the client with a ticket.
async fn known_endpoint(server_settings: &str) -> (RemotePair, TcpListener) {
    let (listener, addr) = application().await;
    let pair = remote_pair(addr, [LAZY, server_settings]).await;
    let _client = send(&pair, OPAQUE).await;
    received(&listener, OPAQUE).await;
    disconnect(&pair).await;
    (pair, listener)
}

async fn disconnect(pair: &RemotePair) {
    // A resumed dial ends a round trip before the next ticket, which comes with HANDSHAKE_DONE.
    until("the client has a ticket", || {
        connection(pair).is_some_and(|peer| peer.connection.stats().frame_rx.handshake_done > 0)
    })
    .await;
    close(&connection(pair).unwrap().connection, CloseCode::Done, "idle");
    until("both sides disconnect", || {
        pair.client.trust().monitored() + pair.server.trust().monitored() == 0
    })
    .await;
}

async fn send(pair: &RemotePair, bytes: &[u8]) -> TcpStream {
    let mut client = TcpStream::connect(pair.listen).await.unwrap();
    client.write_all(bytes).await.unwrap();
    client
}

/// Accepts the next connection, which must start like `bytes`.
async fn received(listener: &TcpListener, bytes: &[u8]) -> TcpStream {
    let (mut server, _) = timeout(SOON, listener.accept()).await.unwrap().unwrap();
    let mut start = [0; 4];
    timeout(SOON, server.read_exact(&mut start)).await.unwrap().unwrap();
    assert_eq!(start, bytes[..4]);
    server
}

async fn succeeds(client: &mut TcpStream, server: &mut TcpStream) {
    server.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    let mut status = [0; 12];
    timeout(SOON, client.read_exact(&mut status)).await.unwrap().unwrap();
    assert_eq!(&status, b"HTTP/1.1 204");
}

#[tokio::test]
async fn a_request_to_a_new_endpoint_waits_only_for_the_handshake() {
    for request in [POST, OPAQUE] {
        let (listener, addr) = application().await;
        let pair = remote_pair(addr, [LAZY, ""]).await;
        pair.forwarder.block_replies_after_handshake(&pair.iad);
        let mut client = send(&pair, request).await;
        let mut server = received(&listener, request).await;
        assert!(connection(&pair).is_none(), "the reply to the hello got through");
        pair.forwarder.block_replies(None);
        succeeds(&mut client, &mut server).await;
    }
}

#[tokio::test]
async fn a_first_request_survives_an_outage_that_ends_its_dial() {
    let (listener, addr) = application().await;
    let pair = remote_pair(addr, [LAZY, ""]).await;
    pair.client.defaults.send_replace(Defaults::V0_3);
    pair.forwarder.block_replies_after_handshake(&pair.iad);
    let mut client = send(&pair, POST).await;
    let mut server = received(&listener, POST).await;
    let target = PeerTarget::Endpoint(pair.phx.facts.id, WorkloadId(2));
    until("the dial fails", || !pair.client.pool.has(target, TrafficClass::Small)).await;
    pair.forwarder.block_replies(None);
    succeeds(&mut client, &mut server).await;
    until("the client closes the connection", || pair.server.trust().monitored() == 0).await;
}

#[tokio::test]
async fn a_first_request_needs_no_retransmission_if_one_copy_of_each_packet_is_lost() {
    let (listener, addr) = application().await;
    let new = (remote_pair(addr, [LAZY, ""]).await, listener);
    for (pair, listener) in [new, known_endpoint("").await] {
        pair.forwarder.drop_first_copies();
        let mut client = send(&pair, GET).await;
        succeeds(&mut client, &mut received(&listener, GET).await).await;
        // The request is served once.
        let again = listener.into_std().unwrap().accept();
        assert_eq!(again.unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    }
}

#[tokio::test]
async fn only_safe_requests_to_a_known_endpoint_skip_the_handshake() {
    let (pair, listener) = known_endpoint("").await;
    pair.forwarder.block_replies(Some(&pair.iad));
    let mut post = send(&pair, POST).await;
    until("the dial begins", || pair.client.trust().monitored() == 1).await;
    let mut get = send(&pair, GET).await;
    let mut server = received(&listener, GET).await;
    pair.forwarder.block_replies(None);
    let mut later = received(&listener, POST).await;
    succeeds(&mut get, &mut server).await;
    succeeds(&mut post, &mut later).await;
    assert_eq!(pair.client.metric(RESUMED), 1);
}

#[tokio::test]
async fn a_server_can_allow_all_early_data_and_issues_a_new_ticket_each_time() {
    let (pair, listener) = known_endpoint("early-data = \"all\"").await;
    for count in 1..=2 {
        pair.forwarder.block_replies(Some(&pair.iad));
        let mut client = send(&pair, OPAQUE).await;
        let mut server = received(&listener, OPAQUE).await;
        pair.forwarder.block_replies(None);
        succeeds(&mut client, &mut server).await;
        disconnect(&pair).await;
        assert_eq!(pair.client.metric(RESUMED), count);
    }
}

#[tokio::test]
async fn a_server_is_described_after_an_early_hello_and_after_resumption() {
    let (pair, listener) = known_endpoint("workload-owner = \"pay-canary\"").await;
    // The first connection is resumed, and the second falls back to a full handshake.
    for _ in 0..2 {
        let mut client = send(&pair, GET).await;
        succeeds(&mut client, &mut received(&listener, GET).await).await;
        until("the dial ends", || connection(&pair).is_some()).await;
        assert_eq!(connection(&pair).unwrap().description.get().unwrap().owner, "pay-canary");
        assert_eq!(pair.client.metric(RESUMED), 1);
        disconnect(&pair).await;
        pair.server.forget_tickets();
    }
}

#[tokio::test]
async fn a_request_survives_a_ticket_that_the_server_has_forgotten() {
    let (pair, listener) = known_endpoint("").await;
    pair.server.forget_tickets();
    let mut client = send(&pair, GET).await;
    succeeds(&mut client, &mut received(&listener, GET).await).await;
    assert_eq!(pair.client.metric(RESUMED), 0);
}

#[tokio::test]
async fn a_ticket_does_not_outlast_a_revocation() {
    for revoked_is_client in [true, false] {
        let (pair, listener) = known_endpoint("").await;
        if revoked_is_client {
            pair.server.bundles().set(pair.iad.bundle(&[pair.iad.id("web")])).unwrap();
        } else {
            pair.client.bundles().set(pair.phx.bundle(&[pair.phx.id("pay")])).unwrap();
        }
        let mut status = [0; 10];
        timeout(SOON, send(&pair, GET).await.read_exact(&mut status)).await.unwrap().unwrap();
        assert_eq!(&status, b"HTTP/1.1 5");
        let accepted = listener.into_std().unwrap().accept();
        assert_eq!(accepted.unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    }
}

#[tokio::test]
async fn a_renewed_certificate_is_presented_in_a_full_handshake() {
    let (pair, listener) = known_endpoint("").await;
    pair.client.renew(pair.iad.certificate("web", SystemTime::now()));
    let mut client = send(&pair, GET).await;
    succeeds(&mut client, &mut received(&listener, GET).await).await;
    assert_eq!(pair.client.metric(RESUMED), 0);
}

#[tokio::test]
async fn a_service_with_a_listener_is_connected_before_its_first_use() {
    let pair = remote_pair(echo(b"").await, ["", ""]).await;
    until("the client connects", || connection(&pair).is_some()).await;
    let first = connection(&pair).unwrap();
    assert_eq!(ask(pair.listen, OPAQUE).await.unwrap(), OPAQUE);
    assert!(Arc::ptr_eq(&first, &connection(&pair).unwrap()));
}
