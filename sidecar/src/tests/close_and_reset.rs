//! Propagation of closes and resets, and draining.

use super::mesh::{Pair, SOON, application, ask, pair, until};
use crate::access_log::AccessLogEntry;
use crate::metrics::SidecarMetrics;
use crate::metrics::TrafficDirection::{Inbound, Outbound};
use crate::peer::{PeerConnection, PeerTarget};
use crate::quic_stream::{RelayEnd, RelayStream};
use crate::relay::{RelayContext, RelayPrelude, relay};
use causeway_model::WorkloadId;
use causeway_wire::CloseCode;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

/// Opens a connection through the mesh and returns its client and server ends.
async fn connected(listener: &TcpListener, listen: std::net::SocketAddr) -> (TcpStream, TcpStream) {
    let mut client = TcpStream::connect(listen).await.unwrap();
    client.write_all(b"first").await.unwrap();
    let (mut server, _) = timeout(SOON, listener.accept()).await.unwrap().unwrap();
    let mut first = [0; 5];
    timeout(SOON, server.read_exact(&mut first)).await.unwrap().unwrap();
    assert_eq!(&first, b"first");
    (client, server)
}

async fn is_reset(tcp: &mut TcpStream) {
    let mut rest = Vec::new();
    let error = timeout(SOON, tcp.read_to_end(&mut rest)).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn either_side_may_finish_first() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (mut client, mut server) = connected(&listener, pair.listen).await;
    client.shutdown().await.unwrap();
    let mut got = Vec::new();
    timeout(SOON, server.read_to_end(&mut got)).await.unwrap().unwrap();
    // the other direction still works
    server.write_all(b"answer").await.unwrap();
    server.shutdown().await.unwrap();
    timeout(SOON, client.read_to_end(&mut got)).await.unwrap().unwrap();
    assert_eq!(got, b"answer");

    let (mut client, mut server) = connected(&listener, pair.listen).await;
    server.write_all(b"bye").await.unwrap();
    server.shutdown().await.unwrap();
    let mut got = Vec::new();
    timeout(SOON, client.read_to_end(&mut got)).await.unwrap().unwrap();
    assert_eq!(got, b"bye");
    client.write_all(b"late").await.unwrap();
    client.shutdown().await.unwrap();
    got.clear();
    timeout(SOON, server.read_to_end(&mut got)).await.unwrap().unwrap();
    assert_eq!(got, b"late");
    pair.client.ended(Outbound, "done", 2).await;
    pair.server.ended(Inbound, "done", 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_crosses_the_mesh_both_ways() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (client, mut server) = connected(&listener, pair.listen).await;
    client.set_zero_linger().unwrap();
    drop(client);
    is_reset(&mut server).await;

    let (mut client, server) = connected(&listener, pair.listen).await;
    server.set_zero_linger().unwrap();
    drop(server);
    is_reset(&mut client).await;

    // The reset also propagates after a half-close, when the relay no longer reads that socket.
    let (mut client, mut server) = connected(&listener, pair.listen).await;
    client.shutdown().await.unwrap();
    let mut rest = Vec::new();
    timeout(SOON, server.read_to_end(&mut rest)).await.unwrap().unwrap();
    client.set_zero_linger().unwrap();
    drop(client);
    let write = async { while server.write_all(b"x").await.is_ok() {} };
    pair.client.ended(Outbound, "tcp-reset", 3).await;
    timeout(SOON, write).await.unwrap();
    pair.client.ended(Outbound, "tcp-reset", 3).await;
    pair.server.ended(Inbound, "tcp-reset", 3).await;
}

/// Closes `tcp` with unread data, which causes a reset.
async fn close_unread(tcp: TcpStream) {
    timeout(SOON, tcp.peek(&mut [0])).await.unwrap().unwrap();
    drop(tcp);
}

/// Reads the data that arrives before a reset.
async fn last_words(tcp: &mut TcpStream) -> Vec<u8> {
    let mut words = Vec::new();
    let error = timeout(SOON, tcp.read_to_end(&mut words)).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    words
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_sent_before_a_reset_arrives_first() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    for words in [b"last words".to_vec(), vec![7; 60_000]] {
        for _ in 0..10 {
            let (mut client, mut server) = connected(&listener, pair.listen).await;
            server.write_all(b"unread").await.unwrap();
            client.write_all(&words).await.unwrap();
            close_unread(client).await;
            assert!(last_words(&mut server).await == words);

            let (mut client, mut server) = connected(&listener, pair.listen).await;
            client.write_all(b"unread").await.unwrap();
            server.write_all(&words).await.unwrap();
            close_unread(server).await;
            assert!(last_words(&mut client).await == words);
        }
    }
    pair.client.ended(Outbound, "tcp-reset", 40).await;
    pair.server.ended(Inbound, "tcp-reset", 40).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_sent_before_a_reset_waits_for_a_late_reader() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (mut client, mut server) = connected(&listener, pair.listen).await;
    // The client sends all its data, then causes a reset by closing with unread data.
    server.write_all(b"unread").await.unwrap();
    let words = vec![7; 3 << 20];
    client.write_all(&words).await.unwrap();
    let carried = words.len() + b"first".len();
    pair.client
        .shows(&format!("causeway_sidecar_to_mesh_bytes_total{{direction=\"outbound\"}} {carried}"))
        .await;
    close_unread(client).await;
    pair.client.ended(Outbound, "tcp-reset", 1).await;
    assert!(last_words(&mut server).await == words);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_sent_before_a_reset_arrives_after_a_half_close() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (mut client, mut server) = connected(&listener, pair.listen).await;
    client.write_all(b"unread").await.unwrap();
    client.shutdown().await.unwrap();
    server.write_all(&vec![7; 60_000]).await.unwrap();
    close_unread(server).await;
    assert_eq!(last_words(&mut client).await.len(), 60_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_that_crosses_a_half_close_is_no_normal_end() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (mut client, mut server) = connected(&listener, pair.listen).await;
    // The rest of the data needs a round trip, in which the client's FIN is acknowledged.
    fill(&mut server).await;
    pair.forwarder.delay(Duration::from_millis(20));
    client.shutdown().await.unwrap();
    server.set_zero_linger().unwrap();
    drop(server);
    is_reset(&mut client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_of_a_client_that_left_early_is_delivered() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    for _ in 0..20 {
        let mut client = TcpStream::connect(pair.listen).await.unwrap();
        client.write_all(b"fire and forget").await.unwrap();
        client.set_zero_linger().unwrap();
        drop(client);
        let (mut server, _) = timeout(SOON, listener.accept()).await.unwrap().unwrap();
        assert_eq!(last_words(&mut server).await, b"fire and forget");
    }
}

/// Writes until back-pressure blocks.
async fn fill(tcp: &mut TcpStream) {
    let chunk = vec![7; 256 << 10];
    while timeout(Duration::from_millis(500), tcp.write(&chunk)).await.is_ok() {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_after_a_fin_reaches_an_idle_peer() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (mut client, mut server) = connected(&listener, pair.listen).await;
    server.shutdown().await.unwrap();
    timeout(SOON, client.read_to_end(&mut Vec::new())).await.unwrap().unwrap();
    server.set_zero_linger().unwrap();
    drop(server);
    pair.server.ended(Inbound, "tcp-reset", 1).await;
    pair.client.ended(Outbound, "tcp-reset", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_close_is_noticed_while_the_other_application_is_not_reading() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (mut client, _server) = connected(&listener, pair.listen).await;
    fill(&mut client).await;
    client.set_zero_linger().unwrap();
    drop(client);
    pair.client.ended(Outbound, "tcp-reset", 1).await;
    pair.server.ended(Inbound, "tcp-reset", 1).await;

    let (_client, mut server) = connected(&listener, pair.listen).await;
    fill(&mut server).await;
    pair.server.crash();
    pair.client.ended(Outbound, "going-away", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_behind_unread_data_is_noticed() {
    let (listener, addr) = application().await;
    let mut pair = pair(addr).await;
    let _streams = connected(&listener, pair.listen).await;
    let (peer, _unused) = opened(&pair).await;
    // The test owns both ends of this stream, so it can finish the stream when the window is full.
    let endpoint = pair.server.endpoint.clone();
    let _inbound = pair.server.stop_accepting().await;
    let accepted = async { endpoint.accept().await.unwrap().accept().unwrap().await.unwrap() };
    let (client, server) =
        tokio::join!(pair.client.connect_without_hello(&pair.cluster, 2), accepted);
    let mut sender =
        RelayStream::new(peer.readers.flow_control().wrap(client.open_bi().await.unwrap()));
    let sent = async {
        let chunk = bytes::Bytes::from(vec![7; 256 << 10]);
        let send = sender.halves().0;
        while timeout(Duration::from_millis(500), send.write_chunk(chunk.clone())).await.is_ok() {}
        sender.stop_and_finish(CloseCode::TcpReset);
    };
    let relayed = async {
        let mut stream =
            RelayStream::new(peer.readers.flow_control().wrap(server.accept_bi().await.unwrap()));
        let never_read = TcpStream::connect(addr).await.unwrap();
        let metrics = SidecarMetrics::default();
        let guard = pair.client.drain().guard();
        let access = AccessLogEntry::for_connection(Inbound, &metrics, guard);
        let context = RelayContext { meter: &access.meter, readers: Some(&peer.readers) };
        timeout(SOON, relay(&never_read, &mut stream, None, context, Duration::ZERO)).await
    };
    let ((), end) = tokio::join!(sent, relayed);
    assert_eq!(end.map(|end| end.reason().as_str()), Ok("tcp-reset"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fully_received_data_outlives_the_peer_connection() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (mut client, mut server) = connected(&listener, pair.listen).await;
    client.shutdown().await.unwrap();
    let sent = vec![9; 6 << 20];
    let count = sent.len();
    let writer = tokio::spawn(async move { server.write_all(&sent).await });
    let mut got = Vec::new();
    let slowly = async {
        let mut part = vec![0; 64 << 10];
        loop {
            let read = client.read(&mut part).await.unwrap();
            got.extend_from_slice(&part[..read]);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    // The remaining data is then in socket buffers and the stream's window.
    tokio::select! {
        () = pair.server.ended(Inbound, "done", 1) => {}
        () = slowly => {}
    }
    writer.await.unwrap().unwrap();
    pair.server.crash();
    timeout(SOON, client.read_to_end(&mut got)).await.unwrap().unwrap();
    assert_eq!(got.len(), count);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_of_an_instance_that_is_gone_are_reset() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (mut client, mut server) = connected(&listener, pair.listen).await;
    let began = std::time::Instant::now();
    pair.client.gone.report_gone(&pair.cluster, 2);
    is_reset(&mut client).await;
    is_reset(&mut server).await;
    assert!(began.elapsed() < Duration::from_secs(2));
    pair.server.ended(Inbound, "instance-gone", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_of_a_connection_that_ends_are_reset() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (mut client, mut server) = connected(&listener, pair.listen).await;
    pair.server.crash();
    is_reset(&mut client).await;
    is_reset(&mut server).await;
    pair.client.ended(Outbound, "going-away", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_refuses_new_connections_and_lets_open_ones_finish() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (mut client, mut server) = connected(&listener, pair.listen).await;
    let drain = pair.server.drain();
    let draining = tokio::spawn(async move {
        let outcome = pair.server.trigger.drain(SOON).await;
        (pair, outcome)
    });
    until("the drain", || drain.is_draining()).await;
    // The only endpoint refuses.
    let refused = ask(client.peer_addr().unwrap(), b"late").await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConnectionReset);
    server.write_all(b"still here").await.unwrap();
    server.shutdown().await.unwrap();
    client.shutdown().await.unwrap();
    let mut got = Vec::new();
    timeout(SOON, client.read_to_end(&mut got)).await.unwrap().unwrap();
    assert_eq!(got, b"still here");
    drop((client, server));
    let (pair, outcome) = timeout(SOON, draining).await.unwrap().unwrap();
    assert!(outcome.finished, "{outcome:?}");
    drop(pair);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_missed_the_drain_are_served_until_it_closes() {
    let pair = pair(super::mesh::echo(b"").await).await;
    pair.server.trigger.begin();
    assert_eq!(ask(pair.listen, b"one").await.unwrap(), b"one");
    assert!(pair.server.trigger.drain(SOON).await.finished);
    let refused = ask(pair.listen, b"two").await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConnectionReset);
    pair.client.ended(Outbound, "draining", 1).await;
}

/// Opens an empty stream on the existing connection to the server of `pair`.
async fn opened(pair: &Pair) -> (Arc<PeerConnection>, RelayStream) {
    let target = PeerTarget::Endpoint(pair.cluster.facts.id, WorkloadId(2));
    let peer = pair.client.pool.up(target).unwrap();
    let halves = peer.readers.flow_control().wrap(peer.connection.open_bi().await.unwrap());
    (peer, RelayStream::new(halves))
}

#[tokio::test]
async fn a_delayed_acceptance_is_sent_with_the_first_data_or_soon_after() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (_client, _server) = connected(&listener, pair.listen).await;
    let metrics = SidecarMetrics::default();
    let mut frames = Vec::new();
    // Repeat, because a busy machine may miss the delay window.
    for speaks in [true; 20].into_iter().chain([false]) {
        let (peer, mut stream) = opened(&pair).await;
        let tcp = TcpStream::connect(addr).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        let access =
            AccessLogEntry::for_connection(Outbound, &metrics, pair.client.drain().guard());
        let sent = || peer.connection.stats().frame_tx.stream;
        let before = sent();
        // The peer treats this as the start of a header and waits for the rest.
        let begun = RelayPrelude {
            rest: vec![100u32.to_be_bytes().to_vec().into()],
            may_delay: true,
            ..RelayPrelude::default()
        };
        let relayed = relay(
            &tcp,
            &mut stream,
            Some(Box::new(begun)),
            RelayContext { meter: &access.meter, readers: Some(&peer.readers) },
            SOON,
        );
        let word = async {
            // Let the QUIC connection run first.
            tokio::task::yield_now().await;
            tokio::task::yield_now().await;
            if speaks {
                server.write_all(b"word").await.unwrap();
                until("the word", || access.meter.bytes().0 == 4).await;
            }
            until("a frame", || sent() > before).await;
        };
        tokio::select! {
            end = relayed => panic!("{end:?}"), () = word => frames.push(sent() - before)
        }
    }
    assert!(frames[..20].contains(&1), "{frames:?}");
    assert_eq!(frames[20], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_connection_is_reset() {
    const LIMIT: Duration = Duration::from_millis(400);
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (_client, _server) = connected(&listener, pair.listen).await;
    let (peer, mut stream) = opened(&pair).await;
    let mut client = TcpStream::connect(addr).await.unwrap();
    let (tcp, _) = listener.accept().await.unwrap();
    let metrics = SidecarMetrics::default();
    let access = AccessLogEntry::for_connection(Outbound, &metrics, pair.client.drain().guard());
    let busy = async {
        // Traffic resets the idle timer.
        for _ in 0..3 {
            tokio::time::sleep(LIMIT / 2).await;
            client.write_all(b"x").await.unwrap();
        }
        std::time::Instant::now()
    };
    let relayed = relay(
        &tcp,
        &mut stream,
        None,
        RelayContext { meter: &access.meter, readers: Some(&peer.readers) },
        LIMIT,
    );
    let (end, last) = timeout(SOON, async { tokio::join!(relayed, busy) }).await.unwrap();
    assert_eq!((end, end.reason().as_str()), (RelayEnd::Idle, "idle-timeout"));
    assert!(last.elapsed() + Duration::from_millis(20) >= LIMIT, "{:?}", last.elapsed());
    drop(tcp);
    is_reset(&mut client).await;
}
