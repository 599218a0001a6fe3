//! The packets exchanged with other zones and regions, in bytes and by the peer's namespace.

use crate::pairs::OTHER;
use causeway_model::{Label, Locality, SpiffeId, SpiffeRole};
use causeway_wire::telemetry::ObservedBy;
use causeway_wire::telemetry::details::{TransferReport, TransferRow};
use std::collections::BTreeMap;
use std::mem;

/// Maximum number of combinations of namespace and zone that are counted apart.
pub(crate) const MAX_WIRE_PEERS: usize = 256;

/// What a connection to another sidecar has carried since it was last counted.
#[derive(Clone, Copy, Debug)]
pub struct WireTransfer<'a> {
    /// This sidecar's side.
    pub side: ObservedBy,
    /// The other sidecar.
    pub peer: &'a SpiffeId,
    /// Where it runs.
    pub peer_locality: &'a Locality,
    /// Bytes of IP packets.
    pub sent: u64,
    /// Bytes of IP packets.
    pub received: u64,
}

/// The sidecars whose packets are added up.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WirePeers {
    side: ObservedBy,
    /// `None` beyond the limit.
    pub(crate) namespace: Option<Label>,
    pub(crate) locality: Locality,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WireTotals {
    pub(crate) sent: u64,
    pub(crate) received: u64,
    unreported_sent: u64,
    unreported_received: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct WireTransferTable(BTreeMap<WirePeers, WireTotals>);

impl WireTransferTable {
    /// Returns whether `transfer` counts. A caller in this cluster reports its own connections.
    pub(crate) fn add(
        &mut self,
        own: &SpiffeId,
        here: &Locality,
        transfer: &WireTransfer<'_>,
    ) -> bool {
        let &WireTransfer { side, peer, peer_locality, sent, received } = transfer;
        let is_local_caller =
            side == ObservedBy::Server && peer.trust_domain() == own.trust_domain();
        if is_local_caller || peer_locality == here || (sent == 0 && received == 0) {
            return false;
        }
        let mut key =
            WirePeers { side, namespace: namespace_of(peer), locality: peer_locality.clone() };
        if self.0.len() >= MAX_WIRE_PEERS && !self.0.contains_key(&key) {
            key.namespace = None;
            OTHER.clone_into(&mut key.locality.zone);
            if key.locality.region != here.region {
                OTHER.clone_into(&mut key.locality.region);
            }
        }
        let totals = self.0.entry(key).or_default();
        totals.sent += sent;
        totals.received += received;
        totals.unreported_sent += sent;
        totals.unreported_received += received;
        true
    }

    /// The bytes since the last call, if there were any.
    pub(crate) fn take(&mut self, here: &Locality) -> Option<TransferReport> {
        let mut rows = Vec::new();
        for (peers, totals) in &mut self.0 {
            if totals.unreported_sent > 0 || totals.unreported_received > 0 {
                rows.push(TransferRow {
                    side: peers.side,
                    peer_namespace: peers.namespace.clone(),
                    peer_locality: peers.locality.clone(),
                    sent: mem::take(&mut totals.unreported_sent),
                    received: mem::take(&mut totals.unreported_received),
                });
            }
        }
        (!rows.is_empty()).then(|| TransferReport { locality: here.clone(), rows })
    }

    /// The totals of this sidecar's own calls. A sum over all sidecars has each packet once.
    pub(crate) fn outbound(&self) -> impl Iterator<Item = (&WirePeers, &WireTotals)> {
        self.0.iter().filter(|(peers, _)| peers.side == ObservedBy::Client)
    }
}

pub(crate) fn namespace_of(identity: &SpiffeId) -> Option<Label> {
    match identity.role() {
        SpiffeRole::Workload { namespace, .. } => Some(namespace),
        _ => None,
    }
}
