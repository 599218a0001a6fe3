//! Long transfers over a path with delay and loss.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on must fail")]

mod support;

use bytes::Bytes;
use causeway_transport::{
    DataRecvStream, FlowControl, ReadError, TransportSettings, VarInt, WindowBudget, WriteError,
    close_reason,
};
use causeway_wire::Message;
use causeway_wire::data::{DataMessage, STREAM_CREDIT, StripeStart};
use std::sync::Arc;
use std::time::Duration;
use support::numbers::{OffsetWriter, verify};
use support::{FakeGateway, Identities, Sidecar, until};

const MIB: usize = 1 << 20;
/// Long enough that even an unoptimized build on a busy machine fills the stream window.
const ONE_WAY: Duration = Duration::from_millis(100);
const CODE: VarInt = VarInt::from_u32(9);

/// A connection whose client writes and whose server reads.
struct LongPath {
    client: Arc<FlowControl>,
    server: Arc<FlowControl>,
    budget: WindowBudget,
    gateway: Arc<FakeGateway>,
    _sidecars: [Sidecar; 2],
}

impl LongPath {
    async fn new(bulk_window: u32, protocol: u16) -> Self {
        let identities = Identities::new();
        let gateway = FakeGateway::start(1).await;
        *gateway.delay.lock().unwrap() = ONE_WAY;
        let a = Sidecar::start(10, None).with_gateways(&[&gateway]).await;
        let b = Sidecar::start(11, Some(identities.server("b"))).with_gateways(&[&gateway]).await;
        let connections: [_; 2] = a.connect(&b, identities.client("a", "b")).await.into();
        let settings = TransportSettings { bulk_window, ..TransportSettings::default() };
        let budget = WindowBudget::new(&settings, None);
        let [client, server] = connections.map(|connection| {
            let flow_control = FlowControl::new(connection, &settings, &budget, protocol);
            tokio::spawn(Arc::clone(&flow_control).run(None));
            flow_control
        });
        Self { client, server, budget, gateway, _sidecars: [a, b] }
    }

    async fn transfer(&self) -> (OffsetWriter, DataRecvStream) {
        let (send, _) = self.client.wrap(self.client.connection().open_bi().await.unwrap());
        let mut numbers = OffsetWriter { send, written: 0 };
        numbers.write(8).await.unwrap();
        (numbers, self.server.wrap(self.server.connection().accept_bi().await.unwrap()).1)
    }

    /// Transfers data until it uses stripes, and returns the reader's offset.
    async fn stripe(&self, numbers: &mut OffsetWriter, recv: &mut DataRecvStream) -> usize {
        let mut offset = 0;
        while self.stripes() == 0 {
            assert!(offset < 100 * MIB, "no stripes after {offset} bytes");
            let end = offset + 8 * MIB;
            let (written, read) = tokio::join!(
                numbers.write(offset + 8 * MIB),
                verify(recv, offset, offset + 8 * MIB)
            );
            assert_eq!((written, read), (Ok(()), Ok(end)));
            offset = end;
        }
        offset
    }

    /// Nonzero once the reader has allowed further streams.
    fn stripes(&self) -> u64 {
        self.server.connection().stats().frame_tx.max_streams_uni
    }

    async fn budget_is_returned(&self) {
        until("the budget is returned", || self.budget.sending() + self.budget.receiving() == 0)
            .await;
    }
}

#[tokio::test]
async fn data_is_complete_and_in_order_under_loss() {
    let path = LongPath::new(256 << 20, STREAM_CREDIT).await;
    let (mut numbers, mut recv) = path.transfer().await;
    let offset = path.stripe(&mut numbers, &mut recv).await;
    path.gateway.loses_every.store(47, std::sync::atomic::Ordering::Relaxed);
    let end = offset + 12 * MIB + 8;
    let write = async {
        numbers.write(end).await.unwrap();
        numbers.send.finish().unwrap();
        numbers.send.stopped().await.unwrap()
    };
    assert_eq!(tokio::join!(write, verify(&mut recv, offset, usize::MAX)), (None, Ok(end)));
    path.budget_is_returned().await;
}

#[tokio::test]
async fn a_stream_may_end_where_the_first_stripe_could_start() {
    let path = LongPath::new(256 << 20, STREAM_CREDIT).await;
    // The first transfer opens the congestion window. The writer of the second has finished when
    // the grant arrives.
    let (mut numbers, mut recv) = path.transfer().await;
    path.stripe(&mut numbers, &mut recv).await;
    drop((numbers, recv));
    for length in [2 * MIB, 3 * MIB, 4 * MIB] {
        let (mut numbers, mut recv) = path.transfer().await;
        let write = async { numbers.write(length).await.map(|()| numbers.send.finish().unwrap()) };
        assert_eq!(tokio::join!(write, verify(&mut recv, 0, usize::MAX)), (Ok(()), Ok(length)));
    }
    path.budget_is_returned().await;
}

#[tokio::test]
async fn acknowledged_stripes_outlive_the_connection() {
    let path = LongPath::new(256 << 20, STREAM_CREDIT).await;
    let (mut numbers, mut recv) = path.transfer().await;
    let offset = path.stripe(&mut numbers, &mut recv).await;
    numbers.write(offset + MIB).await.unwrap();
    numbers.send.finish().unwrap();
    assert_eq!(numbers.send.stopped().await, Ok(None));
    path.client.connection().close(CODE, b"");
    path.server.connection().closed().await;
    assert_eq!(verify(&mut recv, offset, usize::MAX).await, Ok(offset + MIB));
}

#[tokio::test]
async fn a_reset_or_a_lost_connection_is_never_taken_for_the_end() {
    let path = LongPath::new(256 << 20, STREAM_CREDIT).await;
    let (mut numbers, mut recv) = path.transfer().await;
    let offset = path.stripe(&mut numbers, &mut recv).await;
    numbers.write(offset + MIB).await.unwrap();
    numbers.send.reset(CODE).unwrap();
    for _ in 0..2 {
        assert_eq!(verify(&mut recv, offset, usize::MAX).await, Err(ReadError::Reset(CODE)));
    }
    drop(recv);
    path.budget_is_returned().await;

    let (mut numbers, mut recv) = path.transfer().await;
    let (written, read) = tokio::join!(numbers.write(16 * MIB), verify(&mut recv, 0, 16 * MIB));
    assert_eq!((written, read), (Ok(()), Ok(16 * MIB)));
    numbers.write(17 * MIB).await.unwrap();
    numbers.send.finish().unwrap();
    path.server.connection().close(CODE, b"");
    let lost = verify(&mut recv, 16 * MIB, usize::MAX).await;
    assert!(matches!(lost, Err(ReadError::ConnectionLost(_))), "{lost:?}");
}

#[tokio::test]
async fn a_stalled_reader_bounds_the_writer_and_its_stop_reaches_it() {
    let path = LongPath::new(16 << 20, STREAM_CREDIT).await;
    let (mut numbers, mut recv) = path.transfer().await;
    let offset = path.stripe(&mut numbers, &mut recv).await;
    let stop = async {
        until("the unused window is withdrawn", || path.budget.sending() == 0).await;
        recv.stop(CODE).unwrap();
    };
    assert_eq!(tokio::join!(numbers.write(usize::MAX), stop).0, Err(WriteError::Stopped(CODE)));
    // Half of the budget, and the stream's own window.
    assert!(numbers.written <= offset + 10 * MIB, "{} after {offset}", numbers.written);
    path.budget_is_returned().await;
}

#[tokio::test]
async fn no_stripes_are_used_without_a_budget_or_with_an_older_peer() {
    for (budget, protocol) in [(0, STREAM_CREDIT), (256 << 20, 2)] {
        let path = LongPath::new(budget, protocol).await;
        let (mut numbers, mut recv) = path.transfer().await;
        let write =
            async { numbers.write(10 * MIB).await.map(|()| numbers.send.finish().unwrap()) };
        assert_eq!(tokio::join!(write, verify(&mut recv, 0, usize::MAX)), (Ok(()), Ok(10 * MIB)));
        let next = path.client.connection().open_uni().await.unwrap();
        assert_eq!(next.id().index(), 0, "the writer has opened no stream for stripes");
    }
}

#[tokio::test]
async fn a_flood_of_announcements_or_garbage_closes_the_connection() {
    let announcement = DataMessage::from(StripeStart { stream: 0, offset: 0 }).to_frame().unwrap();
    for bytes in [announcement.repeat(70_000), vec![0xff; 8]] {
        let path = LongPath::new(256 << 20, STREAM_CREDIT).await;
        let mut control = path.client.connection().open_uni().await.unwrap();
        let _may_be_closed = control.write_chunk(Bytes::from(bytes)).await;
        assert_eq!(
            close_reason(&path.client.connection().closed().await).as_str(),
            "protocol-violation"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_without_a_reader_take_little_memory_and_block_no_other() {
    let path = LongPath::new(256 << 20, STREAM_CREDIT).await;
    let data = Bytes::from(vec![0; 2 << 20]);
    let mut unread = Vec::new();
    let mut buffered = 0;
    for _ in 0..30 {
        let (mut numbers, recv) = path.transfer().await;
        buffered += numbers.send.write_chunks(&mut [data.clone()]).await.unwrap().bytes;
        assert!(buffered < 5 << 20, "{buffered}");
        unread.push((numbers, recv));
    }
    let (mut numbers, mut recv) = path.transfer().await;
    path.stripe(&mut numbers, &mut recv).await;

    let (mut last, _unread) = unread.pop().unwrap();
    last.send.ignore_credit();
    tokio::time::timeout(Duration::from_secs(30), last.write(MIB)).await.unwrap().unwrap();

    let (mut numbers, mut recv) = unread.pop().unwrap();
    recv.stop(7u32.into()).unwrap();
    let error = numbers.send.write_chunk(data).await.unwrap_err();
    assert_eq!(error, causeway_transport::WriteError::Stopped(7u32.into()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_stream_returns_its_credit_and_continues_later() {
    let path = LongPath::new(0, STREAM_CREDIT).await;
    let (mut numbers, mut recv) = path.transfer().await;
    tokio::spawn(async move { while recv.read_chunk(usize::MAX).await.unwrap().is_some() {} });
    for end in [8 * MIB, 16 * MIB] {
        numbers.write(end).await.unwrap();
        assert!(path.budget.credited() > 0);
        until("the credit is returned", || path.budget.credited() == 0).await;
    }
}

#[tokio::test]
async fn a_steady_reader_of_small_messages_sends_little_credit() {
    let path = LongPath::new(256 << 20, STREAM_CREDIT).await;
    *path.gateway.delay.lock().unwrap() = Duration::ZERO;
    let (mut numbers, mut recv) = path.transfer().await;
    let mut ticks = tokio::time::interval(Duration::from_millis(4));
    for offset in (0..MIB).step_by(1024) {
        ticks.tick().await;
        numbers.write(offset + 1024).await.unwrap();
        verify(&mut recv, offset, offset + 1024).await.unwrap();
    }
    let messages = path.server.sent_stream_frames();
    assert!(messages < 64, "{messages}");
}
