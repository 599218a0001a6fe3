//! Datagrams between sidecars: their maximum size, and the buffering of unread ones.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on must fail")]

mod support;

use bytes::Bytes;
use causeway_transport::{Side, TransportSettings};
use causeway_wire::datagram::{FLOW_PREFIX, FlowId};
use std::time::Duration;
use support::{Pair, until};

/// A typical payload size for an application that leaves room for tunnel headers in an Ethernet
/// frame.
const USUAL: usize = 1400;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_payload_of_1400_bytes_fits_after_mtu_discovery() {
    let pair = Pair::with_max_datagram(1472).await;
    assert_eq!((pair.client.side(), pair.server.side()), (Side::Client, Side::Server));
    // Until path MTU discovery finishes, a payload of this size has to use a stream.
    assert!(pair.client.max_datagram_size().is_some_and(|size| size > 1100));
    for connection in [&pair.client, &pair.server] {
        let room = || connection.max_datagram_size().unwrap();
        until("1,400 bytes fit", || room() >= FLOW_PREFIX + USUAL).await;
        // An exact fit: 1,452 bytes minus the short header, packet number, tag and maximum frame
        // header.
        assert_eq!(room(), FLOW_PREFIX + USUAL);
    }
    let flow = FlowId(0xffff);
    for (from, to) in [(&pair.client, &pair.server), (&pair.server, &pair.client)] {
        for length in [0, 1, USUAL] {
            let payload = vec![7; length];
            from.send_datagram([&flow.prefix()[..], &payload].concat().into()).unwrap();
            let got = tokio::time::timeout(Duration::from_secs(10), to.read_datagram())
                .await
                .unwrap()
                .unwrap();
            assert_eq!(FlowId::split(got), Some((flow, Bytes::from(payload))));
        }
        assert!(from.send_datagram(vec![0; FLOW_PREFIX + USUAL + 1].into()).is_err());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_datagrams_are_bounded_and_the_newest_stay() {
    let pair = Pair::connected().await;
    let most = TransportSettings::default().datagram_receive_buffer as usize;
    let received = || usize::try_from(pair.server.stats().frame_rx.datagram).unwrap();
    let mut sent = 0_usize;
    // Some datagrams may be dropped by the socket buffer.
    while received() < 2 * most / 1000 {
        let mut datagram = vec![0; 1000];
        datagram[..8].copy_from_slice(&sent.to_be_bytes());
        until("there is room for another", || pair.client.datagram_send_buffer_space() >= 1000)
            .await;
        pair.client.send_datagram(datagram.into()).unwrap();
        sent += 1;
        assert!(sent < 100 * most / 1000, "of {sent} only {} arrived", received());
    }
    until("all are sent", || pair.client.stats().frame_tx.datagram == sent as u64).await;
    let mut before = (0, std::time::Instant::now());
    until("no more arrive", || {
        if received() != before.0 {
            before = (received(), std::time::Instant::now());
        }
        before.1.elapsed() > Duration::from_millis(100)
    })
    .await;
    let mut kept = Vec::new();
    while let Ok(got) =
        tokio::time::timeout(Duration::from_millis(200), pair.server.read_datagram()).await
    {
        kept.push(usize::from_be_bytes(*got.unwrap().first_chunk().unwrap()));
    }
    assert!(!kept.is_empty() && kept.len() * 1000 <= most, "{} were kept", kept.len());
    // The oldest datagrams were the ones dropped.
    let thrown = received() - kept.len();
    assert!(
        kept.is_sorted() && kept[0] >= thrown,
        "{thrown} were thrown away, and these kept: {kept:?}"
    );
}
