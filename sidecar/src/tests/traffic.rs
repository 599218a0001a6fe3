//! TCP traffic: completeness, order, back-pressure and many streams.

use super::mesh::{SOON, Setup, WINDOW, application, ask, echo, pair, pair_of, pair_with, until};
use crate::metrics::TrafficDirection::{Inbound, Outbound};
use crate::peer::PeerTarget;
use causeway_model::WorkloadId;
use causeway_runtime::bind_tcp;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

fn pattern(length: usize) -> Vec<u8> {
    (0..length).map(|at| u8::try_from((at * 31 + at / 251) % 256).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bulk_arrives_whole_both_ways() {
    let pair = pair(echo(b"").await).await;
    let sent = pattern(16 << 20);
    let tcp = TcpStream::connect(pair.listen).await.unwrap();
    let (mut read, mut write) = tcp.into_split();
    let copy = sent.clone();
    let writer = tokio::spawn(async move {
        write.write_all(&copy).await.unwrap();
        write.shutdown().await.unwrap();
    });
    let mut got = Vec::new();
    timeout(SOON, read.read_to_end(&mut got)).await.unwrap().unwrap();
    writer.await.unwrap();
    assert!(got == sent, "{} bytes", got.len());
}

/// Nagle's algorithm delays the second part until the first is acknowledged.
#[tokio::test]
async fn an_application_may_start_to_write_its_messages_in_parts() {
    const WHOLE: u8 = 30;
    let (listener, addr) = application().await;
    tokio::spawn(async move {
        let (mut tcp, _) = listener.accept().await.unwrap();
        while let Ok(number) = tcp.read_u8().await {
            for part in b"headbody".chunks(if number < WHOLE { 8 } else { 4 }) {
                tcp.write_all(part).await.unwrap();
            }
        }
    });
    let pair = pair(addr).await;
    let mut client = TcpStream::connect(pair.listen).await.unwrap();
    let mut times = Vec::new();
    for number in 0..WHOLE + 50 {
        let began = std::time::Instant::now();
        client.write_u8(number).await.unwrap();
        timeout(SOON, client.read_u64()).await.unwrap().unwrap();
        times.push(began.elapsed());
    }
    // Delayed ACKs would add 40 ms to almost every one of them.
    let last = &times[usize::from(WHOLE)..];
    let fast = last.iter().filter(|time| **time < Duration::from_millis(35)).count();
    assert!(fast > 10, "{last:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_waits_for_an_application_that_starts_again() {
    let (listener, addr) = application().await;
    drop(listener);
    let pair = pair(addr).await;
    let asked = tokio::spawn(ask(pair.listen, b"hello"));
    pair.server.ended(Inbound, "upstream-refused", 1).await;
    let again = TcpListener::from_std(bind_tcp("test", "--test", addr).unwrap()).unwrap();
    let (mut tcp, _) = timeout(SOON, again.accept()).await.unwrap().unwrap();
    let mut heard = Vec::new();
    tcp.read_to_end(&mut heard).await.unwrap();
    tcp.write_all(&heard).await.unwrap();
    drop(tcp);
    assert_eq!(asked.await.unwrap().unwrap(), b"hello");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_count_for_their_source_and_destination() {
    let pair = pair(echo(b"").await).await;
    for _ in 0..2 {
        assert_eq!(ask(pair.listen, b"hello").await.unwrap(), b"hello");
    }
    for (node, direction) in [(&pair.client, "outbound"), (&pair.server, "inbound")] {
        let of = format!(
            "direction=\"{direction}\",source=\"spiffe://iad.mesh/ns/shop/sa/web\",\
            destination=\"pay.shop\""
        );
        for (name, value) in [
            ("outcomes_total{OF,reason=\"done\"}", 2),
            ("connections_total{OF}", 2),
            ("to_mesh_bytes_total{OF}", 10),
            ("from_mesh_bytes_total{OF}", 10),
            ("duration_seconds_count{OF}", 2),
            ("connect_seconds_count{OF}", 2),
        ] {
            let name = name.replace("OF", &of);
            node.shows(&format!("causeway_sidecar_service_{name} {value}")).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_reader_holds_up_the_writer() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let mut client = TcpStream::connect(pair.listen).await.unwrap();
    let chunk = pattern(64 << 10);
    let mut taken = 0;
    // A write that completes within a second means some buffer still has room.
    while let Ok(written) = timeout(Duration::from_secs(1), client.write(&chunk)).await {
        taken += written.unwrap();
        assert!(taken < 64 << 20, "the mesh holds {taken} bytes for a reader that reads nothing");
    }
    let (mut server, _) = timeout(SOON, listener.accept()).await.unwrap().unwrap();
    client.shutdown().await.unwrap();
    let mut count = 0;
    let mut buffer = vec![0; 1 << 20];
    loop {
        match timeout(SOON, server.read(&mut buffer)).await.unwrap().unwrap() {
            0 => break,
            read => count += read,
        }
    }
    assert_eq!(count, taken);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_streams_share_one_connection() {
    let pair = pair(echo(b"").await).await;
    let mut open = Vec::new();
    for number in 0..1000u32 {
        let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
        tcp.write_all(&number.to_be_bytes()).await.unwrap();
        open.push(tcp);
    }
    let mut echoes = JoinSet::new();
    for (number, mut tcp) in (0u32..).zip(open) {
        echoes.spawn(async move {
            let mut got = [0; 4];
            tcp.read_exact(&mut got).await.unwrap();
            assert_eq!(got, number.to_be_bytes());
            tcp
        });
    }
    let open = timeout(SOON, echoes.join_all()).await.unwrap();
    let target = PeerTarget::Endpoint(pair.cluster.facts.id, WorkloadId(2));
    assert_eq!(pair.client.pool.load(target), 1000);
    assert_eq!(
        (pair.client.endpoint.open_connections(), pair.server.endpoint.open_connections()),
        (1, 1)
    );
    // An idle stream holds little more than the relay's state, on both sides.
    let sizes = pair.client.task_sizes(target).await;
    assert!(sizes.0 < 2912 && sizes.1 < 4448, "{sizes:?}");
    drop(open);
    pair.client.ended(Outbound, "done", 1000).await;
    assert_eq!(pair.client.pool.load(target), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_of_a_cluster_use_the_direct_path() {
    let pair = pair_of(echo(b"").await, true).await;
    assert_eq!(ask(pair.listen, b"hello").await.unwrap(), b"hello");
    until("the direct way", || {
        pair.client.overlay.is_direct(WorkloadId(2)) && pair.server.overlay.is_direct(WorkloadId(1))
    })
    .await;
    assert_eq!(ask(pair.listen, b"again").await.unwrap(), b"again");
    pair.server.crash();
    until("its end", || !pair.client.overlay.is_direct(WorkloadId(2))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_spread_over_endpoints_and_move_when_one_ends() {
    let pair = pair(echo(b"2").await).await;
    let third = Setup {
        forwarder: &pair.forwarder,
        cluster: &pair.cluster,
        instance: 3,
        account: "pay",
        trusts: &[&pair.cluster],
        upstream: Some(echo(b"3").await),
        direct: false,
        window: WINDOW,
    }
    .start()
    .await;
    let mut offer = pair.cluster.offer("pay");
    offer.endpoints = vec![pair.cluster.endpoint(2), pair.cluster.endpoint(3)];
    pair.client.learns(vec![offer]);
    // The second connection starts to warm up the other endpoint.
    until_spread(pair.listen).await;
    third.crash();
    drop(third);
    for _ in 0..20 {
        let answer = ask(pair.listen, b"").await.unwrap();
        assert_eq!(answer, b"2");
    }
}

async fn until_spread(listen: std::net::SocketAddr) {
    let mut seen: BTreeMap<Vec<u8>, u32> = BTreeMap::new();
    let ask = async {
        while seen.len() < 2 {
            *seen.entry(ask(listen, b"").await.unwrap()).or_default() += 1;
        }
    };
    timeout(SOON, ask).await.unwrap();
}

/// The minimum window. The header plus the data sent before the reply exceed it.
const SMALL: u32 = 64 << 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_blocked_by_flow_control_is_sent_after_the_reply() {
    let pair = pair_with(echo(b"").await, false, SMALL).await;
    for length in [256 << 10, SMALL as usize, (SMALL as usize) - 8] {
        let sent = pattern(length);
        for _ in 0..3 {
            let got = ask(pair.listen, &sent).await.unwrap();
            assert!(got == sent, "{} of {length} bytes", got.len());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_attempt_replays_the_data_and_the_fin() {
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let pair = pair_with(closed, false, SMALL).await;
    let _third = Setup {
        forwarder: &pair.forwarder,
        cluster: &pair.cluster,
        instance: 3,
        account: "pay",
        trusts: &[&pair.cluster],
        upstream: Some(echo(b"").await),
        direct: false,
        window: SMALL,
    }
    .start()
    .await;
    let mut offer = pair.cluster.offer("pay");
    offer.endpoints = vec![pair.cluster.endpoint(2), pair.cluster.endpoint(3)];
    pair.client.learns(vec![offer]);
    let sent = pattern((SMALL as usize) - 8);
    for _ in 0..10 {
        let got = ask(pair.listen, &sent).await.unwrap();
        assert!(got == sent, "{} bytes", got.len());
    }
}
