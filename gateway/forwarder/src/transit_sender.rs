//! Sends the gateway's own packets to gateways that are reached through transit clusters.

use super::counters::{BatchCounters, DropReason};
use super::gateway_paths::LinkSockets;
use super::route::next_hop;
use super::shared::ForwarderShared;
use causeway_model::ClusterId;
use causeway_transport::gateway::TransitExit;
use causeway_wire::Envelope;
use causeway_wire::envelope::MAX_HOPS;
use causeway_wire::packet::PacketHeader;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// Wraps packets of the gateway's own connections in envelopes and routes them with the forwarding
/// tables.
pub(super) struct TransitSender {
    pub(super) shared: Arc<ForwarderShared>,
    pub(super) links: Arc<LinkSockets>,
}

impl fmt::Debug for TransitSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TransitSender")
    }
}

impl TransitSender {
    fn send_one(&self, cluster: ClusterId, datagram: &[u8]) -> Result<(), DropReason> {
        let header = PacketHeader::parse(datagram).map_err(|_| DropReason::Malformed)?;
        let tables = self.shared.tables.load();
        let path = next_hop(&tables, cluster, &header.dcid).ok_or(DropReason::NoPath)?;
        let sockets = self.links.sockets.get(path.port).ok_or(DropReason::NoPath)?;
        let family = self.links.family(path.target.addr).ok_or(DropReason::NoPath)?;
        let envelope = Envelope { hops: MAX_HOPS, origin: tables.cluster };
        let wrapped = [&envelope.encode()[..], datagram].concat();
        let socket = sockets.get(family).ok_or(DropReason::NoPath)?;
        socket.send_to(&wrapped, path.target.addr).map_err(|_| DropReason::SendFailed)?;
        if let Some(port) = path.target.ports.get(path.port) {
            port.last_sent_ms.store(self.shared.millis(Instant::now()), Relaxed);
        }
        Ok(())
    }
}

impl TransitExit for TransitSender {
    fn send(&self, cluster: ClusterId, datagrams: &[u8], stride: usize) {
        let mut counts = BatchCounters::default();
        for datagram in datagrams.chunks(stride.max(1)) {
            match self.send_one(cluster, datagram) {
                Ok(()) => {
                    counts.wrapped += 1;
                    counts.packets_out += 1;
                    counts.messages_out += 1;
                }
                Err(reason) => counts.record_drop(reason, 1),
            }
        }
        if let Some(counters) = self.shared.counters.last() {
            counts.flush_to(counters);
        }
    }
}
