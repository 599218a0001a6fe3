//! Sends an accepted flow's payloads to its peer.

use super::outbox::FlowOutbox;
use crate::metrics::{FlowCounters, UdpDropReason};
use bytes::Bytes;
use causeway_transport::{Connection, SendDatagramError};
use causeway_wire::datagram::{FLOW_PREFIX, FlowId};

/// The connection and id of an accepted flow.
#[derive(Debug)]
pub(crate) struct FlowUplink {
    connection: Connection,
    id: FlowId,
}

impl FlowUplink {
    pub(crate) fn new(connection: &Connection, id: FlowId) -> Self {
        Self { connection: connection.clone(), id }
    }

    /// Sends the payload after the first [`FLOW_PREFIX`] bytes of `framed`, which are overwritten.
    /// Uses a datagram if it fits, otherwise the stream; the size limit can change at any time.
    /// Never blocks.
    pub(crate) fn send(&self, framed: &mut [u8], outbox: &FlowOutbox, counts: &FlowCounters) {
        let Some((prefix, payload)) = framed.split_first_chunk_mut::<FLOW_PREFIX>() else { return };
        *prefix = self.id.prefix();
        let length = payload.len();
        // quinn silently drops the oldest datagrams when its buffer is full
        let buffer_full = self.connection.datagram_send_buffer_space() < framed.len();
        match self.connection.send_datagram(Bytes::copy_from_slice(framed)) {
            Ok(()) => {
                counts.add_to_mesh(length);
                if buffer_full {
                    counts.dropped(UdpDropReason::SendBuffer);
                }
            }
            // the flow's stream reports the loss
            Err(SendDatagramError::ConnectionLost(_)) => {}
            Err(error) => {
                tracing::trace!(%error, "sending a datagram on the stream of its flow");
                queue_payload(framed.get(FLOW_PREFIX..).unwrap_or_default(), outbox, counts);
            }
        }
    }
}

/// Queues `payload` for the flow's stream, or drops it if the queue is full.
pub(crate) fn queue_payload(payload: &[u8], outbox: &FlowOutbox, counts: &FlowCounters) {
    if outbox.push(payload) {
        counts.add_to_mesh(payload.len());
        counts.streamed();
    } else {
        counts.dropped(UdpDropReason::QueueFull);
    }
}
