//! An outbound UDP flow: its shared state, and the task that opens and runs its stream.

use super::FlowProxy;
use super::routes::{FlowRoute, FlowRoutes};
use crate::access_log::{AccessLogEntry, ByteMeter};
use crate::metrics::{FlowCounters, UdpDropReason};
use crate::outbound::abandonment::PendingAttempt;
use crate::outbound::error::{OpenAttemptError, OutboundError, is_retryable_refusal};
use crate::outbound::lost_endpoint::wait_lost;
use crate::outbound::opener::StreamOpener;
use crate::outbound::stream_reply::check_reply;
use crate::peer::StreamLease;
use crate::quic_stream::{RelayEnd, RelayStream, StreamHalves};
use crate::relay::{CapsuleWriter, FlowContext, FlowEnd, record_flow_end, relay_capsules};
use crate::udp::{
    FlowKey, FlowOutbox, FlowSink, FlowSlot, FlowSocket, FlowUplink, OutboxBudget,
    RetainedFlowReceiver, SentPayloads, queue_capsule,
};
use bytes::{Bytes, BytesMut};
use causeway_balance::EndpointFault;
use causeway_model::ReasonCode;
use causeway_transport::read_frame;
use causeway_wire::data::{DataMessage, FlowStart, MAX_STREAM_HEADER, StreamHeader};
use causeway_wire::datagram::{Capsule, FLOW_PREFIX, FlowId};
use causeway_wire::{CloseCode, CodecError, Message};
use std::future::pending;
use std::pin::pin;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, SetOnce};
use tokio::time::sleep;

/// How long a failed or refused flow drops the application's datagrams.
const REFUSAL_PERIOD: Duration = Duration::from_secs(1);
/// The same if the server application was down; another endpoint may work.
const SHORT_REFUSAL_PERIOD: Duration = Duration::from_millis(100);

const LAST_REPLY_TIMEOUT: Duration = Duration::from_secs(1);

const OPEN: u8 = 0;
const REFUSING: u8 = 1;
const ENDED: u8 = 2;

/// An outbound UDP flow.
#[derive(Debug)]
pub(super) struct OutboundFlow {
    pub(super) sink: Arc<FlowSink>,
    pub(super) outbox: FlowOutbox,
    /// Set when another process has taken over the listener.
    pub(super) forwarded: SetOnce<RetainedFlowReceiver>,
    link: OnceLock<FlowUplink>,
    state: AtomicU8,
}

impl OutboundFlow {
    /// Creates a flow whose replies go to `socket`.
    pub(super) fn new(socket: FlowSocket, counts: FlowCounters, budget: &OutboxBudget) -> Self {
        Self {
            sink: Arc::new(FlowSink::new(socket, counts, budget)),
            outbox: FlowOutbox::new(budget, SentPayloads::Retain),
            forwarded: SetOnce::new(),
            link: OnceLock::new(),
            state: AtomicU8::new(OPEN),
        }
    }

    /// Sends the payload that follows the first [`FLOW_PREFIX`] bytes of `framed`. Never blocks.
    pub(super) fn send(&self, framed: &mut [u8], now: Instant) {
        let counts = &self.sink.counts;
        if self.state.load(Relaxed) != OPEN {
            return counts.dropped(UdpDropReason::FlowRefused);
        }
        self.sink.activity.touch(now);
        match self.link.get() {
            Some(link) => link.send(framed, &self.outbox, counts),
            None => {
                let payload = Bytes::copy_from_slice(framed.get(FLOW_PREFIX..).unwrap_or_default());
                queue_capsule(Capsule { payload, is_marked: false }, &self.outbox, counts);
            }
        }
    }

    /// Resolves when the process that has taken over the listener has exited.
    async fn send_forwarded(&self) {
        let datagrams = self.forwarded.wait().await;
        Box::pin(datagrams.for_each(|framed| self.send(framed, Instant::now()))).await;
        sleep(LAST_REPLY_TIMEOUT).await;
    }

    /// Marks the flow as accepted. Payloads use `link` from now on.
    pub(super) fn accept(&self, link: FlowUplink) {
        // a flow is accepted only once
        self.outbox.accept(|| drop(self.link.set(link)));
    }

    /// Whether further datagrams start a new flow.
    pub(super) fn is_ended(&self) -> bool {
        self.state.load(Relaxed) == ENDED
    }

    /// Ends the flow, after dropping datagrams for `refusal_period`.
    async fn end(&self, refusal_period: Option<Duration>) {
        if let Some(time) = refusal_period {
            tracing::debug!(lasts = ?time, "dropping the datagrams of the failed flow");
            self.state.store(REFUSING, Relaxed);
            self.outbox.clear();
            sleep(time).await;
        }
        self.state.store(ENDED, Relaxed);
    }
}

/// Marks a flow as ended when its task exits for any reason.
struct FlowEndGuard(Arc<OutboundFlow>);

impl Drop for FlowEndGuard {
    fn drop(&mut self) {
        self.0.state.store(ENDED, Relaxed);
    }
}

/// Runs one flow until it ends.
pub(super) async fn run_flow(
    outbound: Arc<FlowProxy>,
    flow: Arc<OutboundFlow>,
    routes: FlowRoutes,
    key: FlowKey,
    mut access: AccessLogEntry,
    permit: OwnedSemaphorePermit,
) {
    let guard = FlowEndGuard(Arc::clone(&flow));
    tracing::debug!(client = %key.from, addr = ?key.to, "started a UDP flow");
    let refusal_period = tokio::select! {
        () = outbound.admission.force_close.cancelled() => None,
        period = relay_flow(&outbound, &flow, &routes, key, &mut access) => period,
        () = flow.send_forwarded() => None,
    };
    access.record_flow_counts(&flow.sink.counts);
    drop(access);
    tokio::select! {
        () = outbound.admission.force_close.cancelled() => {}
        () = flow.end(refusal_period) => {}
    }
    drop((guard, permit));
}

/// Opens and relays a flow. Returns how long to drop the application's datagrams afterwards.
async fn relay_flow(
    outbound: &FlowProxy,
    flow: &OutboundFlow,
    routes: &FlowRoutes,
    key: FlowKey,
    access: &mut AccessLogEntry,
) -> Option<Duration> {
    let refused = |access: &mut AccessLogEntry, failure: OutboundError| {
        access.record_failure(failure.reason(), &failure);
        Some(REFUSAL_PERIOD)
    };
    let FlowRoute { mut route, subscription: _subscription } = match routes.find(key).await {
        Ok(route) => route,
        Err(failure) => return refused(access, failure),
    };
    access.service = Some((route.service.clone(), route.port.port));
    let opened =
        outbound.streams.open_with_retries(&mut FlowOpener { flow }, &mut route, access).await;
    let OpenedFlow { mut stream, writer, lease, slot } = match opened {
        Ok(opened) => opened,
        Err(failure) => return refused(access, failure),
    };
    access.mark_connected();
    let context = FlowContext {
        outbox: &flow.outbox,
        sink: &flow.sink,
        meter: &access.meter,
        limits: &outbound.flows,
        drain: &outbound.admission.drain,
    };
    let end = tokio::select! {
        biased;
        end = relay_capsules(&mut stream, writer, &context) => end,
        () = wait_lost(lease.peer(), &route) => {
            FlowEnd::Relay(RelayEnd::Connection(ReasonCode::InstanceGone))
        }
    };
    drop(slot);
    record_flow_end(end, access, lease.peer());
    let FlowEnd::Relay(RelayEnd::Stream(code)) = end else { return None };
    if let Some(CloseCode::ServiceUnknown | CloseCode::PortUnknown) = CloseCode::from_code(code) {
        // the endpoint has left the service
        return None;
    }
    let has_replied = flow.sink.counts.has_reply();
    match (is_retryable_refusal(code), has_replied) {
        (false, _) => Some(REFUSAL_PERIOD),
        (true, true) => None,
        (true, false) => {
            if let Some(pick) = access.pick() {
                pick.record_failure(EndpointFault::Refused);
            }
            Some(SHORT_REFUSAL_PERIOD)
        }
    }
}

/// Opens one flow.
pub(super) struct FlowOpener<'a> {
    pub(super) flow: &'a OutboundFlow,
}

/// A flow that the peer accepted. The lease counts toward the peer's load.
pub(super) struct OpenedFlow {
    pub(super) stream: RelayStream,
    pub(super) writer: CapsuleWriter,
    pub(super) lease: StreamLease,
    pub(super) slot: FlowSlot,
}

impl StreamOpener for FlowOpener<'_> {
    type Opened = OpenedFlow;
    const UDP: bool = true;

    /// Payloads use the stream until the reply arrives. They cannot overtake the header that way,
    /// and need no extra round trip.
    async fn open(
        &mut self,
        halves: StreamHalves,
        lease: StreamLease,
        header: &StreamHeader,
        _meter: &ByteMeter,
        attempt: &PendingAttempt<'_>,
    ) -> Result<OpenedFlow, OpenAttemptError> {
        let flow = self.flow;
        let mut stream = RelayStream::new(halves);
        let peer = lease.peer();
        let failed = |reason: ReasonCode, text: String| OpenAttemptError {
            failure: OutboundError::Connection { endpoint: peer.to_string(), reason, text },
            retryable: true,
        };
        let in_process = || failed(ReasonCode::PortUnknown, "an ingress serves no UDP".to_owned());
        let sidecar = peer.sidecar().ok_or_else(in_process)?;
        let full = || failed(ReasonCode::Overloaded, "all flow ids are in use".to_owned());
        flow.sink.restart_order();
        let slot = sidecar.flows.allocate(&flow.sink).ok_or_else(full)?;
        let first = flow_header(header, slot.id)
            .map_err(|error| failed(error.reason(), error.to_string()))?;
        flow.outbox.rewind();
        let mut writer = CapsuleWriter::new(first.freeze());
        peer.expect_ack();
        let reply = {
            let (send, recv) = stream.halves();
            let written = async {
                // a peer that stopped reading still sends a reply with the reason
                writer.run(send, &flow.outbox).await;
                pending::<!>().await
            };
            let mut reply = pin!(read_frame::<DataMessage>(recv, MAX_STREAM_HEADER));
            tokio::select! {
                reply = &mut reply => reply,
                never = written => match never {},
                error = attempt.wait_abandoned() => return Err(error),
            }
        };
        // UDP tolerates duplicate payloads
        let retryable = true;
        check_reply(peer, reply, retryable)?;
        flow.accept(FlowUplink::new(&sidecar.connection, sidecar.protocol, slot.id));
        Ok(OpenedFlow { stream, writer, lease, slot })
    }
}

fn flow_header(header: &StreamHeader, id: FlowId) -> Result<BytesMut, CodecError> {
    let mut first = BytesMut::from(&DataMessage::from(header.clone()).to_frame()?[..]);
    first.extend_from_slice(&DataMessage::from(FlowStart { id }).to_frame()?);
    Ok(first)
}
