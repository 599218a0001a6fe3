//! Sends an accepted flow's payloads to its peer.

use super::outbox::FlowOutbox;
use crate::metrics::{FlowCounters, UdpDropReason};
use bytes::Bytes;
use causeway_transport::{Connection, SendDatagramError};
use causeway_wire::data::ORDER_MARKERS;
use causeway_wire::datagram::{Capsule, FLOW_PREFIX, FlowId, OrderMarker};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The connection and id of an accepted flow.
#[derive(Debug)]
pub(crate) struct FlowUplink {
    connection: Connection,
    id: FlowId,
    /// Whether the peer reads [`OrderMarker`]s.
    has_markers: bool,
    /// The number of capsules before the last datagram, or [`NO_DATAGRAM`].
    capsules_before_datagram: AtomicU64,
}

/// The flow has not sent a datagram yet.
const NO_DATAGRAM: u64 = u64::MAX;

impl FlowUplink {
    /// `protocol` is the peer's version of `causeway-data/1`.
    pub(crate) fn new(connection: &Connection, protocol: u16, id: FlowId) -> Self {
        Self {
            connection: connection.clone(),
            id,
            has_markers: protocol >= ORDER_MARKERS,
            capsules_before_datagram: AtomicU64::new(NO_DATAGRAM),
        }
    }

    /// Sends the payload after the first [`FLOW_PREFIX`] bytes of `framed`, which are overwritten.
    /// Uses a datagram if it fits, otherwise the stream; the size limit can change at any time.
    /// Never blocks.
    pub(crate) fn send(&self, framed: &mut [u8], outbox: &FlowOutbox, counts: &FlowCounters) {
        let Some((prefix, payload)) = framed.split_first_chunk_mut::<FLOW_PREFIX>() else { return };
        *prefix = self.id.prefix();
        let length = payload.len();
        let capsules = outbox.count();
        let follows_datagram = self.capsules_before_datagram.load(Relaxed) == capsules;
        if capsules > 0 && !follows_datagram && self.fits(framed) {
            self.send_marker(capsules);
        }
        // quinn silently drops the oldest datagrams when its buffer is full
        let buffer_full = self.connection.datagram_send_buffer_space() < framed.len();
        match self.connection.send_datagram(Bytes::copy_from_slice(framed)) {
            Ok(()) => {
                self.capsules_before_datagram.store(capsules, Relaxed);
                counts.add_to_mesh(length);
                if buffer_full {
                    counts.dropped(UdpDropReason::SendBuffer);
                }
            }
            // the flow's stream reports the loss
            Err(SendDatagramError::ConnectionLost(_)) => {}
            Err(error) => {
                tracing::trace!(%error, "sending a datagram on the stream of its flow");
                let payload = Bytes::copy_from_slice(framed.get(FLOW_PREFIX..).unwrap_or_default());
                let is_marked = follows_datagram && self.has_markers;
                if queue_capsule(Capsule { payload, is_marked }, outbox, counts) && is_marked {
                    self.send_marker(capsules + 1);
                }
            }
        }
    }

    fn fits(&self, framed: &[u8]) -> bool {
        self.connection.max_datagram_size().is_some_and(|limit| framed.len() <= limit)
    }

    fn send_marker(&self, capsules: u64) {
        if self.has_markers {
            // the receiver copes with a missing marker, because it can also be lost
            let _ =
                self.connection.send_datagram(OrderMarker { flow: self.id, capsules }.to_frame());
        }
    }
}

/// Queues `capsule` for the flow's stream. Drops it and returns `false` if the queue is full.
pub(crate) fn queue_capsule(capsule: Capsule, outbox: &FlowOutbox, counts: &FlowCounters) -> bool {
    let length = capsule.payload.len();
    let is_queued = outbox.push(capsule);
    if is_queued {
        counts.add_to_mesh(length);
        counts.streamed();
    } else {
        counts.dropped(UdpDropReason::QueueFull);
    }
    is_queued
}
