//! Long transfers in large packets, through gateways that forward single datagrams of 1,452 bytes.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on must fail")]

mod support;

use causeway_transport::{
    DataRecvStream, FlowControl, LargePackets, ReadError, TransportSettings, VarInt, WindowBudget,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use support::numbers::{OffsetWriter, verify};
use support::{FakeGateway, Pair, until};

const MIB: usize = 1 << 20;
const CODE: VarInt = VarInt::from_u32(9);

/// A stream from the client to the server.
struct Upload {
    pair: Pair,
    numbers: OffsetWriter,
    recv: DataRecvStream,
    read: usize,
    /// How often the client has started to set up a stripe connection.
    setups: Arc<AtomicUsize>,
    client: Arc<FlowControl>,
    server: Arc<FlowControl>,
}

impl Upload {
    /// The client dials stripe connections as `account`. The server may not support them.
    async fn start(account: &str, is_supported: bool) -> Self {
        let pair = Pair::with_max_datagram(1452).await;
        // a small window keeps the gateways' socket buffers from overflowing
        let settings =
            TransportSettings { send_window: 128 << 10, bulk_window: 0, ..Default::default() };
        pair.client.set_send_window(settings.send_window.into());
        let setups = Arc::<AtomicUsize>::default();
        let sides = [(&pair.a, &pair.client, true), (&pair.b, &pair.server, is_supported)];
        let [client, server] = sides.map(|(sidecar, connection, is_on)| {
            let endpoint = sidecar.endpoint.clone();
            let tls = pair.identities.client(account, "b");
            let setups = Arc::clone(&setups);
            let large = LargePackets::new(&endpoint, move || {
                setups.fetch_add(1, Relaxed);
                Ok(Arc::clone(&tls))
            });
            let budget = WindowBudget::new(&settings, None);
            let protocol = causeway_wire::data::own_version().protocol;
            let main = FlowControl::new(connection.clone(), &settings, &budget, protocol);
            let large = if is_on { large } else { None };
            tokio::spawn(Arc::clone(&main).run(large));
            tokio::spawn(async move { endpoint.accept().await });
            main
        });
        let send = client.wrap(pair.client.open_bi().await.unwrap()).0;
        let mut numbers = OffsetWriter { send, written: 0 };
        numbers.write(8).await.unwrap();
        let recv = server.wrap(pair.server.accept_bi().await.unwrap()).1;
        Self { pair, numbers, recv, read: 0, setups, client, server }
    }

    async fn in_large_packets() -> Self {
        let mut upload = Self::start("a", true).await;
        upload.advance_until(true).await;
        upload
    }

    /// Transfers a MiB, and returns whether it bypassed the main connection.
    async fn advance(&mut self) -> bool {
        let end = self.read + MIB;
        let before = self.pair.server.stats().udp_rx.bytes;
        let both = tokio::join!(self.numbers.write(end), verify(&mut self.recv, self.read, end));
        assert_eq!(both, (Ok(()), Ok(end)));
        self.read = end;
        self.pair.server.stats().udp_rx.bytes - before < 100_000
    }

    async fn advance_until(&mut self, is_large: bool) {
        while self.advance().await != is_large {
            assert!(self.read < 1000 * MIB, "{:?}", self.pair.client.stats());
        }
    }
}

#[tokio::test]
async fn loss_or_a_smaller_mtu_brings_normal_packets_back() {
    let faults: [fn(&FakeGateway); 3] = [
        |gateway| gateway.loses_every.store(101, Relaxed),
        |gateway| gateway.loses_every.store(13, Relaxed),
        |gateway| gateway.max_datagram.store(1200, Relaxed),
    ];
    for fault in faults {
        let mut upload = Upload::in_large_packets().await;
        upload.pair.gateways.iter().for_each(|gateway| fault(gateway));
        upload.advance_until(false).await;
        assert!(!upload.advance().await && !upload.advance().await);
        assert!(upload.pair.a.overlay.metrics().large_packet_fallbacks.get() > 0);
        until("the stripe connection closes", || upload.pair.b.endpoint.open_connections() == 1)
            .await;
    }
}

#[tokio::test]
async fn a_transfer_survives_either_gateway_and_is_complete_after_its_writer_is_dropped() {
    for stopped in 0..2 {
        let Upload { pair, mut numbers, mut recv, read, .. } = Upload::in_large_packets().await;
        pair.gateways[stopped].stopped.store(true, Relaxed);
        let end = read + 3 * MIB + 8;
        let write = async move { numbers.write(end).await };
        assert_eq!(tokio::join!(write, verify(&mut recv, read, usize::MAX)), (Ok(()), Ok(end)));
    }
}

#[tokio::test]
async fn an_idle_transfer_releases_the_stripe_connection_and_continues_later() {
    let mut upload = Upload::in_large_packets().await;
    // unread data must outlast the connection
    upload.numbers.write(upload.read + 80_000).await.unwrap();
    for side in [&upload.pair.a, &upload.pair.b] {
        until("the stripe connection closes", || side.endpoint.open_connections() == 1).await;
    }
    assert!(!upload.advance().await);
    upload.advance_until(true).await;
}

#[tokio::test]
async fn wire_bytes_match_the_socket_during_and_after_large_packets() {
    let compare = |upload: &Upload| {
        let socket = upload.pair.a.overlay.metrics();
        let expected = socket.sent_bytes.get() + 28 * socket.sent_datagrams.get();
        let sent = upload.client.wire_bytes().sent;
        assert!(sent.abs_diff(expected) < expected / 100, "{sent} for {expected}");
        let received = upload.server.wire_bytes().received;
        assert!(received > upload.read as u64, "{received} for {}", upload.read);
    };
    let mut upload = Upload::in_large_packets().await;
    for _ in 0..4 {
        upload.advance().await;
    }
    compare(&upload);
    upload.pair.gateways.iter().for_each(|gateway| gateway.loses_every.store(101, Relaxed));
    upload.advance_until(false).await;
    until("the stripe connection closes", || upload.pair.a.endpoint.open_connections() == 1).await;
    compare(&upload);
}

#[tokio::test]
async fn small_writes_stay_on_the_main_connection() {
    let Upload { pair, mut numbers, mut recv, read, .. } = Upload::in_large_packets().await;
    let before = pair.server.stats().udp_rx.bytes;
    let end = read + 3 * MIB;
    let write = async {
        while numbers.written < end {
            numbers.write(numbers.written + 2048).await.unwrap();
        }
    };
    assert_eq!(tokio::join!(write, verify(&mut recv, read, end)).1, Ok(end));
    assert!(pair.server.stats().udp_rx.bytes - before > MIB as u64);
}

#[tokio::test]
async fn closing_the_main_connection_ends_the_stripes_with_its_reason() {
    let Upload { pair, mut numbers, mut recv, read, .. } = Upload::in_large_packets().await;
    pair.server.close(CODE, b"revoked");
    let reason = pair.client.closed().await;
    assert_eq!(numbers.write(usize::MAX).await, Err(reason.into()));
    let lost = verify(&mut recv, read, usize::MAX).await;
    assert!(matches!(lost, Err(ReadError::ConnectionLost(_))), "{lost:?}");
    until("both connections close", || pair.b.endpoint.open_connections() == 0).await;
}

#[tokio::test]
async fn another_identity_or_an_unwilling_peer_gets_normal_packets() {
    for (account, is_supported) in [("other", true), ("a", false)] {
        let mut upload = Upload::start(account, is_supported).await;
        for _ in 0..24 {
            assert!(!upload.advance().await, "{account}");
        }
        assert_eq!(upload.setups.load(Relaxed) > 0, is_supported, "{account}");
    }
}

#[tokio::test]
async fn a_failed_setup_logs_its_cause() {
    let file = tempfile::NamedTempFile::new().unwrap();
    // global, because call sites that other tests reach first would ignore a local one
    tracing_subscriber::fmt()
        .with_env_filter("causeway_transport::flow_control=debug")
        .with_writer(Arc::new(file.reopen().unwrap()))
        .init();
    let is_logged = |cause| std::fs::read_to_string(file.path()).unwrap().contains(cause);
    let mut upload = Upload::start("other", true).await;
    while upload.setups.load(Relaxed) == 0 {
        upload.advance().await;
        assert!(upload.read < 1000 * MIB, "no setup has started");
    }
    until("the reader logs why", || is_logged("not the peer of the main connection")).await;
    until("the writer logs why", || is_logged("the setup did not finish")).await;
}
