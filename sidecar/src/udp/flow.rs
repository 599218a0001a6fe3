//! An outbound UDP flow: its shared state, and the task that opens and runs its stream.

use super::flow_stream::{FlowContext, FlowEnd, relay_capsules};
use super::listener::FlowRoutes;
use super::metrics::{DropReason, FlowCounters};
use super::open::{FlowOpener, OpenedFlow};
use super::outbox::{FlowOutbox, OutboxBudget};
use super::sink::{FlowSink, FlowSocket};
use super::source::FlowKey;
use super::uplink::{FlowUplink, queue};
use crate::access_log::AccessLogEntry;
use crate::outbound::{OutboundProxy, is_retryable_refusal};
use crate::outbound_error::OutboundError;
use crate::peer::PeerConnection;
use crate::relay::RelayEnd;
use causeway_balance::EndpointFault;
use causeway_wire::CloseCode;
use causeway_wire::datagram::FLOW_PREFIX;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::sleep;

/// How long a failed or refused flow drops the application's datagrams.
const REFUSAL_PERIOD: Duration = Duration::from_secs(1);
/// The same if the server application was down; another endpoint may work.
const SHORT_REFUSAL_PERIOD: Duration = Duration::from_millis(100);

const OPEN: u8 = 0;
const REFUSING: u8 = 1;
const ENDED: u8 = 2;

/// An outbound UDP flow.
#[derive(Debug)]
pub(super) struct OutboundFlow {
    pub(super) sink: Arc<FlowSink>,
    pub(super) outbox: FlowOutbox,
    link: OnceLock<FlowUplink>,
    state: AtomicU8,
}

impl OutboundFlow {
    /// Creates a flow whose replies go to `socket`.
    pub(super) fn new(socket: FlowSocket, counts: FlowCounters, budget: &OutboxBudget) -> Self {
        Self {
            sink: Arc::new(FlowSink::new(socket, counts)),
            outbox: FlowOutbox::new(budget, true),
            link: OnceLock::new(),
            state: AtomicU8::new(OPEN),
        }
    }

    /// Sends the payload that follows the first [`FLOW_PREFIX`] bytes of `framed`. Never blocks.
    pub(super) fn send(&self, framed: &mut [u8], now: Instant) {
        let counts = &self.sink.counts;
        if self.state.load(Relaxed) != OPEN {
            return counts.dropped(DropReason::FlowRefused);
        }
        self.sink.activity.touch(now);
        match self.link.get() {
            Some(link) => link.send(framed, &self.outbox, counts),
            None => queue(framed.get(FLOW_PREFIX..).unwrap_or_default(), &self.outbox, counts),
        }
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
pub(super) async fn run(
    outbound: Arc<OutboundProxy>,
    flow: Arc<OutboundFlow>,
    (routes, key): (FlowRoutes, FlowKey),
    mut access: AccessLogEntry,
    permit: OwnedSemaphorePermit,
) {
    let guard = FlowEndGuard(Arc::clone(&flow));
    let refusal_period = tokio::select! {
        () = outbound.admission.force_close.cancelled() => None,
        refusal_period = relay_flow(
            &outbound, &flow, (&routes, key), &mut access
        ) => refusal_period,
    };
    flow.sink.counts.report_to(&access.meter);
    access.datagrams = Some(flow.sink.counts.datagrams());
    drop(access);
    tokio::select! {
        () = outbound.admission.force_close.cancelled() => {}
        () = flow.end(refusal_period) => {}
    }
    drop((guard, permit));
}

/// Opens and relays a flow. Returns how long to drop the application's datagrams afterwards.
async fn relay_flow(
    outbound: &OutboundProxy,
    flow: &OutboundFlow,
    (routes, key): (&FlowRoutes, FlowKey),
    access: &mut AccessLogEntry,
) -> Option<Duration> {
    let refused = |access: &mut AccessLogEntry, failure: OutboundError| {
        access.record_failure(failure.reason(), &failure);
        Some(REFUSAL_PERIOD)
    };
    let mut route = match routes.find(key).await {
        Ok(route) => route,
        Err(failure) => return refused(access, failure),
    };
    access.service = Some((route.service.clone(), route.port.port));
    let opened = outbound.open_with_retries(&mut FlowOpener { flow }, &mut route, access).await;
    let OpenedFlow { mut stream, writer, lease, slot } = match opened {
        Ok(opened) => opened,
        Err(failure) => return refused(access, failure),
    };
    drop(route);
    access.mark_connected();
    let context = FlowContext {
        outbox: &flow.outbox,
        sink: &flow.sink,
        meter: &access.meter,
        idle: outbound.flows.idle,
        drain: &outbound.admission.drain,
    };
    let end = relay_capsules(&mut stream, writer, &context).await;
    drop(slot);
    record_flow_end(end, access, lease.peer());
    let FlowEnd::Relay(RelayEnd::Stream(code)) = end else { return None };
    let answered = flow.sink.counts.has_reply();
    match (is_retryable_refusal(code), answered) {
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

/// Records how a flow ended in its access log entry.
pub(super) fn record_flow_end(end: FlowEnd, access: &mut AccessLogEntry, peer: &PeerConnection) {
    match end {
        FlowEnd::Done => access.set_reason("done"),
        FlowEnd::Idle => access.set_reason("idle"),
        FlowEnd::ProtocolViolation => {
            access.record_failure(
                CloseCode::ProtocolViolation.reason(),
                &"a capsule exceeds the maximum payload size",
            );
        }
        FlowEnd::Relay(end) => access.record_relay_end(end, peer),
    }
}
