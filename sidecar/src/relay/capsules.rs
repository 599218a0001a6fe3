//! Relays capsules on an open flow's stream until the flow ends.

use crate::access_log::{AccessLogEntry, ByteMeter};
use crate::peer::StreamPeer;
use crate::quic_stream::{RelayEnd, RelayStream};
use crate::udp::{FlowLimits, FlowOutbox, FlowSink};
use bytes::Bytes;
use causeway_model::ReasonCode;
use causeway_runtime::Drain;
use causeway_transport::{DataRecvStream, DataSendStream};
use causeway_wire::CloseCode;
use causeway_wire::datagram::CapsuleDecoder;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Maximum bytes per stream read.
const READ_CHUNK_BYTES: usize = 64 << 10;
/// The idle timeout during a drain; long enough for a reply over any WAN.
const DRAIN_IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often byte counts are reported to the access log entry.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// How a flow ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlowEnd {
    /// The peer ended it.
    Done,
    /// The idle timeout expired, or it was evicted.
    Idle,
    /// The peer reset it, or the connection is gone.
    Relay(RelayEnd),
    /// The peer violated the protocol.
    ProtocolViolation,
}

impl FlowEnd {
    fn of(end: RelayEnd) -> Self {
        match end {
            RelayEnd::Stream(code) if code == u64::from(CloseCode::Done.code()) => Self::Done,
            end => Self::Relay(end),
        }
    }
}

/// Writes capsules to a flow's stream. Cancelling a write loses nothing.
#[derive(Debug, Default)]
pub(crate) struct CapsuleWriter {
    rest: Vec<Bytes>,
}

impl CapsuleWriter {
    /// Creates a writer that sends `first` before any capsule.
    pub(crate) fn new(first: Bytes) -> Self {
        Self { rest: vec![first] }
    }

    /// Writes queued payloads until the stream fails. Cancel safe.
    pub(crate) async fn run(&mut self, send: &mut DataSendStream, outbox: &FlowOutbox) -> RelayEnd {
        loop {
            let capsules = outbox.capsules();
            if !capsules.is_empty() {
                self.rest.push(capsules);
            }
            if self.rest.is_empty() {
                outbox.wait().await;
                continue;
            }
            match send.write_chunks(&mut self.rest).await {
                Ok(written) => drop(self.rest.drain(..written.chunks)),
                Err(error) => return error.into(),
            }
        }
    }
}

/// The state of a flow apart from its stream.
pub(crate) struct FlowContext<'a> {
    pub(crate) outbox: &'a FlowOutbox,
    pub(crate) sink: &'a Arc<FlowSink>,
    /// The byte meter of its access log entry.
    pub(crate) meter: &'a ByteMeter,
    pub(crate) limits: &'a FlowLimits,
    pub(crate) drain: &'a Drain,
}

/// Relays capsules in both directions until the flow ends, then closes the stream.
pub(crate) async fn relay_capsules(
    stream: &mut RelayStream,
    mut writer: CapsuleWriter,
    context: &FlowContext<'_>,
) -> FlowEnd {
    let (send, recv) = stream.halves();
    let end = tokio::select! {
        end = writer.run(send, context.outbox) => FlowEnd::of(end),
        end = read(recv, context.sink) => end,
        () = context.wait_idle() => FlowEnd::Idle,
    };
    match end {
        FlowEnd::Done | FlowEnd::Idle => stream.stop_and_finish(CloseCode::Done),
        FlowEnd::ProtocolViolation => stream.abort(CloseCode::ProtocolViolation),
        FlowEnd::Relay(_) => stream.abort(CloseCode::Done),
    }
    end
}

async fn read(recv: &mut DataRecvStream, sink: &FlowSink) -> FlowEnd {
    let mut decoder = CapsuleDecoder::new();
    loop {
        let chunk = match recv.read_chunk(READ_CHUNK_BYTES).await {
            Ok(Some(chunk)) => chunk,
            Ok(None) => return FlowEnd::Done,
            Err(error) => return FlowEnd::of(error.into()),
        };
        decoder.push(&chunk);
        loop {
            match decoder.next_capsule() {
                Ok(Some(capsule)) => sink.receive_capsule(capsule).await,
                Ok(None) => break,
                Err(error) => {
                    tracing::debug!(%error, "the peer sent an invalid capsule");
                    return FlowEnd::ProtocolViolation;
                }
            }
        }
    }
}

impl FlowContext<'_> {
    /// Resolves on the idle timeout, which is shortened before an exit because UDP has no close.
    /// Also resolves on its eviction. Reports byte counts meanwhile.
    async fn wait_idle(&self) {
        let mut exiting = pin!(self.drain.grace_period_started());
        let mut limit = self.limits.idle;
        // the time for opening the flow is not idle time
        self.sink.activity.touch(Instant::now());
        self.limits.allow_eviction(self.sink);
        loop {
            let left = limit.saturating_sub(self.sink.activity.idle_for());
            if left.is_zero() {
                return;
            }
            tokio::select! {
                () = sleep(left.min(REPORT_INTERVAL)) => {
                    self.meter.add_flow(&self.sink.counts);
                    self.limits.make_room();
                }
                () = self.sink.eviction.notified() => {
                    // unless a datagram has arrived since it was selected
                    if self.sink.activity.idle_for() > self.sink.activity.used_for() {
                        return;
                    }
                }
                () = &mut exiting, if limit > DRAIN_IDLE_TIMEOUT => limit = DRAIN_IDLE_TIMEOUT,
            }
        }
    }
}

/// Records how a flow ended in its access log entry.
pub(crate) fn record_flow_end(end: FlowEnd, access: &mut AccessLogEntry, peer: &StreamPeer) {
    match end {
        FlowEnd::Done => access.set_reason(ReasonCode::Done),
        FlowEnd::Idle => access.set_reason(ReasonCode::Idle),
        FlowEnd::ProtocolViolation => {
            access.record_failure(
                ReasonCode::ProtocolViolation,
                &"a capsule exceeds the maximum payload size",
            );
        }
        FlowEnd::Relay(end) => access.record_relay_end(end, peer),
    }
}
