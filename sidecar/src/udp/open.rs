//! Opens a flow on a peer: sends the header, the flow id and early payloads, and awaits the reply.

use super::flow::OutboundFlow;
use super::flow_stream::CapsuleWriter;
use super::table::FlowSlot;
use super::uplink::FlowUplink;
use crate::access_log::ByteMeter;
use crate::outbound::{OpenAttemptError, StreamHalves, StreamOpener, check_reply, wait_suspect};
use crate::outbound_error::OutboundError;
use crate::peer::StreamLease;
use crate::relay::{RelayStream, read_frame};
use bytes::BytesMut;
use causeway_wire::data::{DataMessage, FlowStart, MAX_STREAM_HEADER, StreamHeader};
use causeway_wire::datagram::FlowId;
use causeway_wire::{CloseCode, CodecError, Message};
use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;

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
        (halves, lease): (StreamHalves, StreamLease),
        header: &StreamHeader,
        _meter: &ByteMeter,
        may_abandon: bool,
    ) -> Result<OpenedFlow, OpenAttemptError> {
        let (flow, mut stream) = (self.flow, RelayStream::new(halves));
        let peer = lease.peer();
        let failed = |reason: &'static str, text: String| OpenAttemptError {
            failure: OutboundError::Connection { endpoint: peer.to_string(), reason, text },
            retryable: true,
        };
        let full = || failed(CloseCode::Overloaded.reason(), "all flow ids are in use".to_owned());
        let slot = peer.flows.allocate(&flow.sink).ok_or_else(full)?;
        let first =
            start(header, slot.id).map_err(|error| failed(error.reason(), error.to_string()))?;
        flow.outbox.rewind();
        let mut writer = CapsuleWriter::new(first.freeze());
        peer.expect_ack();
        let reply = {
            let (send, recv) = stream.halves();
            let written = async {
                // a peer that stopped reading still sends a reply with the reason
                writer.run(send, &flow.outbox).await;
                pending::<Infallible>().await
            };
            let mut reply = pin!(read_frame::<DataMessage>(recv, MAX_STREAM_HEADER));
            tokio::select! {
                reply = &mut reply => reply,
                never = written => match never {},
                attempt = wait_suspect(may_abandon.then_some(peer)) => return Err(attempt),
            }
        };
        // always retryable: UDP tolerates duplicate payloads
        check_reply(peer, reply, true)?;
        flow.accept(FlowUplink::new(&peer.connection, slot.id));
        Ok(OpenedFlow { stream, writer, lease, slot })
    }
}

fn start(header: &StreamHeader, id: FlowId) -> Result<BytesMut, CodecError> {
    let mut first = BytesMut::from(&DataMessage::from(header.clone()).to_frame()?[..]);
    first.extend_from_slice(&DataMessage::from(FlowStart { id }).to_frame()?);
    Ok(first)
}
