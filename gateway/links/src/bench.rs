//! Measures the throughput of a link, by sending data over its control connection.
//!
//! Only the asking side sends, so a linked cluster cannot cause egress costs here.

use bytes::Bytes;
use causeway_gateway_state::telemetry::TelemetryState;
use causeway_gateway_state::telemetry::link_queries::{LinkConnection, LinkQueryError};
use causeway_gateway_state::{GatewayState, refusal};
use causeway_model::ReasonCode;
use causeway_transport::{
    CONTROL_UNI_STREAMS, CONTROL_WINDOW, Connection, FrameReader, FrameWriter, SendStream,
};
use causeway_wire::telemetry::bounded_text;
use causeway_wire::telemetry::links::{BenchProgress, LinkQuery, StartBench};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::SemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The longest measurement.
pub const MAX_BENCH: Duration = Duration::from_secs(20);
/// Each stream has a window of 1 MiB, so these fill 1 Gbit/s at 250 ms.
const STREAMS: u32 = 48;
/// More than the streams can use, so that control messages always have room.
const WINDOW: u32 = 64 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// How long the receiver's reports may take.
const GRACE: Duration = Duration::from_secs(5);
const BUSY: &str = "another measurement is running: try again when it has finished";

/// The result of [`bench`].
#[derive(Clone, Copy, Debug)]
pub struct LinkThroughput {
    /// The duration, as the receiver measured it.
    pub elapsed: Duration,
    /// Bytes that arrived.
    pub bytes: u64,
    /// The rate in the second half.
    pub bits_per_second: f64,
    /// The RTT before.
    pub idle_rtt: Duration,
    /// The RTT at the end.
    pub loaded_rtt: Duration,
    /// Share of packets lost.
    pub loss_ratio: f64,
}

/// Raises the connection's limits until dropped. A gateway has one at a time.
struct RaisedLimits<'a> {
    connection: &'a Connection,
    _permit: SemaphorePermit<'a>,
}

impl<'a> RaisedLimits<'a> {
    fn new(telemetry: &'a TelemetryState, connection: &'a Connection) -> Option<Self> {
        let permit = telemetry.links.bench.try_acquire().ok()?;
        set_limits(connection, WINDOW, STREAMS);
        Some(Self { connection, _permit: permit })
    }
}

impl Drop for RaisedLimits<'_> {
    fn drop(&mut self) {
        set_limits(self.connection, CONTROL_WINDOW, CONTROL_UNI_STREAMS);
    }
}

fn set_limits(connection: &Connection, window: u32, streams: u32) {
    connection.set_receive_window(window.into());
    connection.set_send_window(window.into());
    connection.set_max_concurrent_uni_streams(streams.into());
}

/// Discards its unsent data when dropped, instead of finishing.
struct BenchStream(SendStream);

impl Drop for BenchStream {
    fn drop(&mut self) {
        let _ = self.0.reset(0u32.into());
    }
}

/// Sends to `link` at full speed for `duration`.
pub async fn bench(
    telemetry: &TelemetryState,
    link: &LinkConnection,
    duration: Duration,
) -> Result<LinkThroughput, LinkQueryError> {
    let busy = || LinkQueryError::Refused(BUSY.into());
    let _limits = RaisedLimits::new(telemetry, &link.connection).ok_or_else(busy)?;
    timeout(duration + GRACE, measure(link, duration)).await.map_err(|_| LinkQueryError::Timeout)?
}

async fn measure(
    link: &LinkConnection,
    duration: Duration,
) -> Result<LinkThroughput, LinkQueryError> {
    let connection = &link.connection;
    let before = link.connection.stats().path;
    let opened = link.open(&StartBench {}.into()).await;
    let (_writer, mut reader) = opened.ok_or(LinkQueryError::Unreachable)?;
    let mut last = next_progress(&mut reader).await?;
    let mut senders = JoinSet::new();
    let mut middle = last.clone();
    for _ in 0..STREAMS {
        senders.spawn(fill_stream(connection.clone()));
    }
    while Duration::from_micros(last.elapsed_us) < duration {
        if Duration::from_micros(last.elapsed_us) <= duration / 2 {
            middle = last;
        }
        last = next_progress(&mut reader).await?;
    }
    let after = connection.stats().path;
    let micros = last.elapsed_us.saturating_sub(middle.elapsed_us).max(1);
    let sent = (after.sent_packets - before.sent_packets).max(1);
    Ok(LinkThroughput {
        elapsed: Duration::from_micros(last.elapsed_us),
        bytes: last.bytes,
        bits_per_second: last.bytes.saturating_sub(middle.bytes) as f64 * 8e6 / micros as f64,
        idle_rtt: before.rtt,
        loaded_rtt: after.rtt,
        loss_ratio: (after.lost_packets - before.lost_packets) as f64 / sent as f64,
    })
}

async fn next_progress(reader: &mut FrameReader) -> Result<BenchProgress, LinkQueryError> {
    match reader.next::<LinkQuery>().await {
        Ok(Some(LinkQuery::BenchProgress(progress))) => Ok(progress),
        Ok(Some(LinkQuery::Refused(refused))) => {
            Err(LinkQueryError::Refused(bounded_text(&refused.message)))
        }
        _ => Err(LinkQueryError::Unreachable),
    }
}

async fn fill_stream(connection: Connection) {
    let Ok(mut stream) = connection.open_uni().await.map(BenchStream) else { return };
    let _ = stream.0.set_priority(-1);
    let zeros = Bytes::from(vec![0; 64 << 10]);
    while stream.0.write_chunk(zeros.clone()).await.is_ok() {}
}

/// Discards what the peer sends and reports the amount, until the peer ends its request stream.
pub(crate) async fn receive(
    state: GatewayState,
    connection: Connection,
    mut writer: FrameWriter,
    mut reader: FrameReader,
) {
    let Some(_limits) = RaisedLimits::new(&state.telemetry, &connection) else {
        let _ = writer.send(&LinkQuery::from(refusal(0, ReasonCode::Overloaded, BUSY))).await;
        return;
    };
    let received = Arc::new(AtomicU64::new(0));
    let started = Instant::now();
    let reporting = async {
        let mut tick = tokio::time::interval(PROGRESS_INTERVAL);
        loop {
            tick.tick().await;
            let elapsed_us = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
            let progress = BenchProgress { bytes: received.load(Relaxed), elapsed_us };
            if writer.send(&LinkQuery::from(progress)).await.is_err() {
                return;
            }
        }
    };
    let stop = state.tasks.token();
    tokio::select! {
        () = reporting => {}
        () = discard_streams(&connection, &received) => {}
        _ = timeout(MAX_BENCH + GRACE, reader.next::<LinkQuery>()) => {}
        () = stop.cancelled() => {}
    }
}

async fn discard_streams(connection: &Connection, received: &Arc<AtomicU64>) {
    let mut readers = JoinSet::new();
    while let Ok(mut stream) = connection.accept_uni().await {
        while readers.try_join_next().is_some() {}
        let received = Arc::clone(received);
        readers.spawn(async move {
            while let Ok(Some(chunk)) = stream.read_chunk(usize::MAX, false).await {
                received.fetch_add(chunk.bytes.len() as u64, Relaxed);
            }
        });
    }
}
