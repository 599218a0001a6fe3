//! An inbound UDP flow: its id, the socket to the application, and the relay, which ends if
//! authorization is revoked.

use super::InboundProxy;
use super::authorization::{authorize_opaque, wait_revoked};
use super::call::InboundCall;
use super::policy_barrier::BarrierMember;
use super::refusal::{StreamRefusal, record_unsent_reply, refuse_stream, send_reply, violation};
use crate::access_log::AccessLogEntry;
use crate::metrics::{FlowCounters, TrafficDirection};
use crate::peer::StreamPeer;
use crate::quic_stream::RelayStream;
use crate::relay::{CapsuleWriter, FlowContext, record_flow_end, relay_capsules};
use crate::udp::{
    DATAGRAMS_PER_YIELD, FlowOutbox, FlowSink, FlowSlot, FlowSocket, FlowUplink, SentPayloads,
    with_scratch,
};
use causeway_transport::read_frame;
use causeway_wire::CloseCode;
use causeway_wire::data::{DataMessage, FlowStart, MAX_STREAM_HEADER, StreamAnswer, StreamHeader};
use causeway_wire::datagram::FLOW_PREFIX;
use socket2::SockRef;
use std::future::pending;
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

/// An authorized flow and its resources.
struct AdmittedFlow {
    socket: Arc<UdpSocket>,
    sink: Arc<FlowSink>,
    slot: FlowSlot,
    uplink: FlowUplink,
    permits: [OwnedSemaphorePermit; 2],
}

/// Serves the flow whose stream began with `header`, until it ends.
pub(super) async fn serve_flow(
    inbound: &InboundProxy,
    peer: &StreamPeer,
    mut stream: RelayStream,
    header: &StreamHeader,
    access: &mut AccessLogEntry,
) {
    let flow = match admit(inbound, peer, &mut stream, header, access).await {
        Ok(flow) => flow,
        Err(refused) => return refuse_stream(&mut stream, refused, access).await,
    };
    access.mark_connected();
    let mut member = None;
    if send_reply(&mut stream, StreamAnswer::Accepted).await {
        relay_flow(
            inbound,
            peer,
            &mut stream,
            header,
            &flow,
            member.insert(inbound.silence_hold.barrier.join()),
            access,
        )
        .await;
    } else {
        record_unsent_reply(peer, access);
    }
    drop(flow.slot);
    drop(member);
    access.record_flow_counts(&flow.sink.counts);
    drop(flow.permits);
}

async fn admit(
    inbound: &InboundProxy,
    peer: &StreamPeer,
    stream: &mut RelayStream,
    header: &StreamHeader,
    access: &mut AccessLogEntry,
) -> Result<AdmittedFlow, StreamRefusal> {
    let sidecar = peer.sidecar().ok_or_else(|| violation(&"an ingress has no UDP flows"))?;
    let limit = inbound.transport.idle_timeout;
    let id = match timeout(limit, read_frame(stream.halves().1, MAX_STREAM_HEADER)).await {
        Ok(Ok(DataMessage::Flow(FlowStart { id }))) => id,
        Ok(Ok(_)) => {
            return Err(violation(&"the flow header is not followed by a flow id"));
        }
        Ok(Err(error)) => return Err(violation(&error)),
        Err(_) => return Err(violation(&format!("no flow id within {limit:?}"))),
    };
    // after the last wait, because datagrams are delivered as soon as the flow has its slot
    if let Some(denial) = authorize_opaque(&InboundCall::on_stream(inbound, peer, header))? {
        access.record_dry_run_refusal(&denial);
    }
    let overloaded = |detail: String| StreamRefusal::new(CloseCode::Overloaded, &detail);
    let flow = inbound.flows.try_admit().ok_or_else(|| {
        overloaded(format!(
            "the limit of {} open flows is reached: raise limits.max-flows",
            inbound.limits.max_flows
        ))
    })?;
    let descriptor =
        inbound.descriptors.try_acquire().map_err(|error| overloaded(error.to_string()))?;
    let socket = inbound.app.connect_udp(&header.service, header.port);
    let socket = socket.map_err(|error| StreamRefusal::new(error.code(), &error))?;
    let unreachable = |error: io::Error| StreamRefusal::new(CloseCode::Internal, &error);
    let socket = Arc::new(UdpSocket::from_std(socket).map_err(unreachable)?);
    let counts = FlowCounters::new(inbound.metrics.udp.direction(TrafficDirection::Inbound));
    let application = FlowSocket::Connected(Arc::clone(&socket));
    let sink = Arc::new(FlowSink::new(application, counts, &inbound.flows.budget));
    let taken = || violation(&format!("flow id {id} is already in use on this connection"));
    let slot = sidecar.flows.claim(id, &sink).ok_or_else(taken)?;
    let uplink = FlowUplink::new(&sidecar.connection, sidecar.protocol, slot.id);
    Ok(AdmittedFlow { socket, sink, slot, uplink, permits: [flow, descriptor] })
}

/// Relays an accepted flow.
async fn relay_flow(
    inbound: &InboundProxy,
    peer: &StreamPeer,
    stream: &mut RelayStream,
    header: &StreamHeader,
    AdmittedFlow { socket, sink, uplink, .. }: &AdmittedFlow,
    member: &mut BarrierMember,
    access: &mut AccessLogEntry,
) {
    let outbox = FlowOutbox::new(&inbound.flows.budget, SentPayloads::Discard);
    let context = FlowContext {
        outbox: &outbox,
        sink,
        meter: &access.meter,
        limits: &inbound.flows,
        drain: &inbound.drain,
    };
    // anything the application sends counts as a reply
    let has_replied = || sink.counts.datagrams()[0] > 0;
    let call = InboundCall::on_stream(inbound, peer, header);
    let revoked = pin!(wait_revoked(&call));
    let (code, detail) = tokio::select! {
        biased;
        refused = member.watch(revoked) => (refused.code, refused.detail),
        end = relay_capsules(
            stream, CapsuleWriter::default(), &context
        ) => return record_flow_end(end, access, peer),
        () = sink.gone(has_replied) => {
            (
                CloseCode::UpstreamRefused,
                "nothing is listening on the application's port".to_owned()
            )
        }
        never = forward_replies(socket, sink, uplink, &outbox) => match never {},
    };
    access.record_failure(code.reason(), &detail);
    stream.abort(code);
}

/// Forwards the application's datagrams to the peer.
async fn forward_replies(
    socket: &UdpSocket,
    sink: &FlowSink,
    uplink: &FlowUplink,
    outbox: &FlowOutbox,
) -> ! {
    loop {
        let Ok(ready) = socket.ready(Interest::READABLE | Interest::ERROR).await else {
            // the runtime is shutting down
            pending().await
        };
        if ready.is_error() && is_refused(socket) {
            sink.record_refusal();
        }
        if forward_batch(socket, sink, uplink, outbox) {
            tokio::task::yield_now().await;
        }
    }
}

/// Whether an earlier payload was refused. Clears the socket's error readiness.
fn is_refused(socket: &UdpSocket) -> bool {
    let mut refused = false;
    let cleared: io::Result<()> = socket.try_io(Interest::ERROR, || {
        let error = SockRef::from(socket).take_error();
        refused = matches!(error, Ok(Some(error)) if error.kind() == ErrorKind::ConnectionRefused);
        Err(ErrorKind::WouldBlock.into())
    });
    // `WouldBlock` only serves to clear readiness
    drop(cleared);
    refused
}

/// Forwards one batch of datagrams. Returns whether more may be pending.
fn forward_batch(
    socket: &UdpSocket,
    sink: &FlowSink,
    uplink: &FlowUplink,
    outbox: &FlowOutbox,
) -> bool {
    with_scratch(|scratch| {
        for taken in 0..DATAGRAMS_PER_YIELD {
            match socket.try_recv(scratch.get_mut(FLOW_PREFIX..).unwrap_or_default()) {
                Ok(length) => {
                    if taken == 0 {
                        sink.record_reply(Instant::now());
                    }
                    let framed = scratch.get_mut(..FLOW_PREFIX + length).unwrap_or_default();
                    uplink.send(framed, outbox, &sink.counts);
                }
                // this error belongs to an earlier payload
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => sink.record_refusal(),
                Err(_) => return false,
            }
        }
        true
    })
}
