//! Sends the gateway's own packets to gateways that are reached through transit clusters or
//! tunnels.

use super::counters::{BatchCounters, DropReason};
use super::gateway_paths::LinkSockets;
use super::route::{next_hop, sibling_towards, to_neighbor};
use super::shared::ForwarderShared;
use super::source::SourceClass;
use causeway_model::ClusterId;
use causeway_transport::gateway::TransitExit;
use causeway_transport::tunnel::is_tunnel_addr;
use causeway_wire::envelope::EnvelopeScope;
use causeway_wire::packet::{PacketHeader, dcid};
use causeway_wire::{Cid, CidKind, Envelope};
use std::fmt;
use std::net::SocketAddr;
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
    fn send_one(
        &self,
        scope: EnvelopeScope,
        cluster: ClusterId,
        datagram: &[u8],
    ) -> Result<(), DropReason> {
        let header = PacketHeader::parse(datagram).map_err(|_| DropReason::Malformed)?;
        let tables = self.shared.tables.load();
        let path = match scope {
            EnvelopeScope::Transit => next_hop(&tables, cluster, &header.dcid),
            EnvelopeScope::Neighbor => to_neighbor(&tables, cluster, &header.dcid),
        };
        let path = path.or_else(|| sibling_towards(&tables, cluster, &header.dcid));
        let path = path.ok_or(DropReason::NoPath)?;
        let wrapped = [&Envelope::new(scope, tables.cluster).encode()[..], datagram].concat();
        self.links.send_packet(&self.shared.tunnels, path, &wrapped)?;
        if scope == EnvelopeScope::Transit {
            path.state().last_sent_ms.store(self.shared.millis(Instant::now()), Relaxed);
            self.shared.wake_path(path);
        }
        Ok(())
    }
}

impl TransitExit for TransitSender {
    fn send_tunneled(&self, to: SocketAddr, datagrams: &[u8], stride: usize) -> bool {
        // by connection ID, because a linked cluster could advertise any address as its own
        let exit = || {
            let dcid = Cid(*dcid(datagrams)?);
            if dcid.kind() != Some(CidKind::Gateway) {
                return None;
            }
            let cluster = dcid.cluster()?;
            let node = dcid.node()?;
            let is_own = cluster == self.shared.params.cluster;
            let class =
                if is_own { SourceClass::Sibling(node) } else { SourceClass::Link(cluster, node) };
            self.shared.tunnels.aliases.load().exits.get(&class).copied()
        };
        let tunnel = if is_tunnel_addr(to) { Some(to) } else { exit() };
        tunnel.inspect(|&tunnel| _ = self.shared.tunnels.send(tunnel, datagrams, stride)).is_some()
    }

    fn send(&self, scope: EnvelopeScope, cluster: ClusterId, datagrams: &[u8], stride: usize) {
        let mut counts = BatchCounters::default();
        for datagram in datagrams.chunks(stride.max(1)) {
            match self.send_one(scope, cluster, datagram) {
                Ok(()) => {
                    counts.wrapped += u64::from(scope == EnvelopeScope::Transit);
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
