//! Adds the packets of one peer connection to the statistics, at no cost per packet or call.

use super::PeerConnection;
use causeway_telemetry::{TrafficSink, WireTransfer};
use causeway_transport::WireBytes;
use causeway_wire::telemetry::ObservedBy;

/// Counts what a connection has carried between two samples.
pub(crate) struct WireMeter<'a> {
    sink: &'a TrafficSink,
    side: ObservedBy,
    counted: WireBytes,
}

impl<'a> WireMeter<'a> {
    /// For a connection that this sidecar has dialed.
    pub(crate) fn outbound(sink: &'a TrafficSink) -> Self {
        Self { sink, side: ObservedBy::Client, counted: WireBytes::default() }
    }

    /// For one that it has accepted.
    pub(crate) fn inbound(sink: &'a TrafficSink) -> Self {
        Self { side: ObservedBy::Server, ..Self::outbound(sink) }
    }

    /// Counts the new packets. They wait for a later sample while the peer's locality is unknown.
    pub(super) fn sample(&mut self, peer: &PeerConnection) {
        let Some(locality) = peer.locality.get().or(peer.cluster_locality.get()) else { return };
        let total = peer.readers.flow_control().wire_bytes();
        let sent = total.sent.saturating_sub(self.counted.sent);
        let received = total.received.saturating_sub(self.counted.received);
        self.counted.sent += sent;
        self.counted.received += received;
        self.sink.count_wire_bytes(&WireTransfer {
            side: self.side,
            peer: &peer.identity,
            peer_locality: locality,
            sent,
            received,
        });
    }
}
