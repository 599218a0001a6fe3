//! Tests of the overlay socket through the interface that quinn uses.

use super::*;
use causeway_model::{Epoch, ServiceHandle};
use causeway_wire::Cid;
use quinn_udp::Transmit;
use std::io::Write;
use std::net::UdpSocket;

fn overlay(size: u16) -> Overlay {
    let settings = TransportSettings { datagram_size: size, ..TransportSettings::default() };
    Overlay::bind("127.0.0.1:0".parse().unwrap(), &settings).unwrap()
}

fn transmit(contents: &[u8], segment_size: Option<usize>) -> Transmit<'_> {
    Transmit { destination: virtual_addr(), ecn: None, contents, segment_size, src_ip: None }
}

fn packet(size: usize) -> Vec<u8> {
    let mut packet = vec![0x40; size];
    let cid = Cid::service(ClusterId::new(2).unwrap(), ServiceHandle(1), 9);
    packet[1..21].copy_from_slice(&cid.0);
    packet
}

#[tokio::test]
async fn a_batch_of_more_than_64_kib_is_split() {
    let receiver = UdpSocket::bind("127.0.0.1:0").unwrap();
    receiver.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    let overlay = overlay(8900);
    overlay.set_gateways(vec![OverlayGateway {
        node: NodeId(1),
        addrs: vec![receiver.local_addr().unwrap()],
    }]);
    let mut batch = packet(8900).repeat(10);
    batch.extend(packet(500));
    let socket = overlay.socket();
    socket.try_send(&transmit(&batch, Some(8900))).unwrap();
    let mut sizes = vec![];
    let mut buffer = [0; 10_000];
    for _ in 0..11 {
        sizes.push(receiver.recv(&mut buffer).unwrap());
    }
    assert_eq!((sizes[..10].to_vec(), sizes[10]), (vec![8900; 10], 500));
    let metrics = overlay.metrics();
    assert_eq!((metrics.send_split.get(), metrics.sent_datagrams.get()), (1, 11));
    assert!(socket.max_transmit_segments() <= 7);
    assert!(!socket.may_fragment());
}

#[tokio::test]
async fn full_transmits_are_joined_whether_or_not_the_host_has_jumbo_frames() {
    for limit in [1452, 8900] {
        let receiver = UdpSocket::bind("127.0.0.1:0").unwrap();
        receiver.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let gro = quinn_udp::UdpSocketState::new((&receiver).into()).unwrap();
        receiver.set_nonblocking(false).unwrap();
        let overlay = overlay(limit);
        let addrs = vec![receiver.local_addr().unwrap()];
        overlay.set_gateways(vec![OverlayGateway { node: NodeId(1), addrs }]);
        let socket = overlay.socket();
        if gro.gro_segments() == 1 || socket.max_transmit_segments() == 1 {
            return writeln!(std::io::stderr(), "SKIPPED batches: this kernel does not batch UDP")
                .unwrap();
        }
        let full = packet(1452).repeat(socket.max_transmit_segments().min(10));
        for contents in [&full, &full, &packet(1452)] {
            socket.try_send(&transmit(contents, Some(1452))).unwrap();
        }
        assert_eq!(receiver.recv(&mut [0; 65_536]).unwrap(), 2 * full.len() + 1452, "{limit}");
    }
}

#[tokio::test]
async fn unroutable_packets_are_counted_without_an_error() {
    let overlay = overlay(1452);
    let socket = overlay.socket();
    socket.try_send(&transmit(&packet(1200), None)).unwrap();
    overlay.set_gateways(vec![OverlayGateway {
        node: NodeId(1),
        addrs: vec!["127.0.0.1:9".parse().unwrap()],
    }]);
    // A stateless reset has random bytes in place of the destination connection ID.
    socket.try_send(&transmit(&[0x50; 43], None)).unwrap();
    socket.try_send(&transmit(&[], None)).unwrap();
    assert_eq!(overlay.metrics().unrouted.get(), 2);
}

#[tokio::test]
async fn connection_ids_are_minted_under_the_newest_key() {
    let overlay = overlay(1452);
    assert_eq!(overlay.mint(), None);
    let cluster = ClusterId::new(1).unwrap();
    for epoch in [3, 4] {
        let keys = (3..=epoch).map(|epoch| (Epoch(epoch), [u8::try_from(epoch).unwrap(); 16]));
        overlay.attach(OverlayAttachment {
            cluster,
            workload: WorkloadId(6),
            cid_keys: CidKeys::new(cluster, keys),
            probe_key: [0; 32],
            probe_epoch_bits: 0,
        });
        let cid = overlay.mint().unwrap();
        assert_eq!(u64::from(cid.epoch_bits()), epoch);
        assert_eq!(overlay.attachment().unwrap().cid_keys.decode(&cid), Some(WorkloadId(6)));
    }
    assert_ne!(overlay.mint(), overlay.mint());
    let shown = format!("{:?} {overlay:?}", overlay.attachment().unwrap());
    assert!(!shown.contains("[0, 0"), "{shown}");
}

#[test]
fn a_bind_error_keeps_its_kind_and_omits_the_address() {
    let taken = UdpSocket::bind("127.0.0.1:0").unwrap();
    let addr = taken.local_addr().unwrap();
    let error = Overlay::bind(addr, &TransportSettings::default()).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    assert!(!error.to_string().contains(&addr.to_string()), "{error}");
}

#[tokio::test]
async fn a_short_batch_ends_the_readiness_and_the_next_packet_wakes_again() {
    let overlay = overlay(1452);
    let socket = overlay.socket();
    let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut buffers = vec![vec![0; 65_536]; quinn_udp::BATCH_SIZE];
    for _ in 0..3 {
        sender.send_to(&packet(1200), overlay.local_addr()).unwrap();
        let received = std::future::poll_fn(|cx| {
            let mut slices: Vec<_> =
                buffers.iter_mut().map(|buffer| io::IoSliceMut::new(buffer)).collect();
            let mut meta = vec![quinn_udp::RecvMeta::default(); slices.len()];
            socket.poll_recv(cx, &mut slices, &mut meta)
        });
        let received =
            tokio::time::timeout(Duration::from_secs(10), received).await.unwrap().unwrap();
        assert_eq!(received, 1);
        let mut called = false;
        let call = |_: &UdpSocket| {
            called = true;
            Ok(())
        };
        let again = overlay.inner.io.receive(call);
        assert!(again.is_err() && !called, "the socket is still taken for readable");
    }
}

#[tokio::test]
async fn a_burst_after_an_idle_period_is_fully_received() {
    let overlay = overlay(1452);
    let socket = overlay.socket();
    let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut buffers = vec![vec![0; 65_536]; quinn_udp::BATCH_SIZE];
    let mut calls = vec![];
    for burst in [1, 20, 1] {
        for _ in 0..burst {
            sender.send_to(&packet(1200), overlay.local_addr()).unwrap();
        }
        let mut left = burst;
        while left > 0 {
            let received = std::future::poll_fn(|cx| {
                let mut slices: Vec<_> =
                    buffers.iter_mut().map(|buffer| io::IoSliceMut::new(buffer)).collect();
                let mut meta = vec![quinn_udp::RecvMeta::default(); slices.len()];
                socket.poll_recv(cx, &mut slices, &mut meta)
            });
            let count =
                tokio::time::timeout(Duration::from_secs(10), received).await.unwrap().unwrap();
            calls.push(count);
            left -= count;
        }
    }
    assert_eq!(calls, [1, 4, 8, 8, 1], "room is made by what came before");
}
