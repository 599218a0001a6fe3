//! Combines the gateways' summaries. If they differ, an address is looked up and is not closed.

use super::gateway_values::GatewayValues;
use causeway_model::NodeId;
use causeway_wire::addresses::{
    AddressListing, AddressSummary, MAX_CLOSED_SOCKETS, RestrictedUdp, SummaryUpdate,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// What the summaries say about a destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressStatus {
    /// It must be looked up.
    Meshed,
    /// It is outside the mesh.
    Outside,
    /// Nothing is known to accept connections there. If something does, it may be a new service.
    Vacant,
    /// The gateways are from a release that does not resolve addresses.
    Unsupported,
}

/// The summary of each gateway.
#[derive(Debug, Default)]
pub(super) struct GatewaySummaries {
    /// Whether the release of each gateway sends summaries.
    support: GatewayValues<bool>,
    complete: GatewayValues<AddressSummary>,
    partial: BTreeMap<NodeId, AddressSummary>,
    /// An entry for each connected gateway.
    closed_sockets: BTreeMap<NodeId, BTreeSet<SocketAddr>>,
}

impl GatewaySummaries {
    pub(super) fn open(&mut self, node: NodeId, is_supported: bool) {
        self.support.insert(node, is_supported);
        self.closed_sockets.insert(node, BTreeSet::new());
    }

    pub(super) fn close(&mut self, node: NodeId) {
        self.support.remove(node);
        self.closed_sockets.remove(&node);
        self.complete.remove(node);
        self.partial.remove(&node);
    }

    pub(super) fn is_unsupported(&self) -> bool {
        self.support.values().max() == Some(&false)
    }

    /// Returns whether `update` was valid.
    pub(super) fn apply(&mut self, node: NodeId, update: SummaryUpdate) -> bool {
        if let Some(closed) = self.closed_sockets.get_mut(&node) {
            for socket in &update.opened_sockets {
                closed.remove(socket);
            }
            let room = MAX_CLOSED_SOCKETS - closed.len();
            closed.extend(update.closed_sockets.iter().take(room));
        }
        if update.is_first {
            self.partial.insert(node, AddressSummary::default());
        }
        let is_last = update.is_last;
        let summary = self.partial.get_mut(&node).or_else(|| self.complete.get_mut(node));
        let is_valid = summary.is_some_and(|summary| summary.apply(update));
        if is_last && let Some(summary) = self.partial.remove(&node) {
            self.complete.insert(node, summary);
        }
        is_valid
    }

    /// `None` until a gateway has sent a summary.
    pub(super) fn status(&self, addr: SocketAddr) -> Option<AddressStatus> {
        if self.is_unsupported() {
            return Some(AddressStatus::Unsupported);
        }
        Some(match self.complete.values().map(|summary| summary.listing(addr)).max()? {
            AddressListing::Meshed => AddressStatus::Meshed,
            AddressListing::Outside => AddressStatus::Outside,
            // A service outside the mesh must be able to recover without gateways.
            AddressListing::Closed if self.complete.is_orphaned() => AddressStatus::Outside,
            AddressListing::Closed | AddressListing::Unassigned => AddressStatus::Vacant,
        })
    }

    /// The connected gateways whose summary has `addr`.
    pub(super) fn gateways_with(&self, addr: SocketAddr) -> Vec<NodeId> {
        if self.complete.is_orphaned() {
            return Vec::new();
        }
        let live = self.complete.entries().iter();
        live.filter(|(_, summary)| summary.is_meshed(addr)).map(|(node, _)| *node).collect()
    }

    pub(super) fn closed(&self) -> BTreeSet<IpAddr> {
        if self.complete.is_orphaned() {
            return BTreeSet::new();
        }
        let live = self.latest();
        let everywhere = |ip: &IpAddr| self.complete.values().all(|one| one.flags(*ip).closed);
        live.into_iter().flat_map(AddressSummary::closed).filter(everywhere).collect()
    }

    /// Those that all gateways report; `None` without gateways.
    pub(super) fn closed_sockets(&self) -> Option<BTreeSet<SocketAddr>> {
        self.closed_sockets.values().cloned().reduce(|all, more| &all & &more)
    }

    /// Those that any gateway reports, because the mesh can serve them either way.
    pub(super) fn restricted_udp(&self) -> RestrictedUdp {
        let all = self.complete.values().flat_map(AddressSummary::restricted_udp);
        all.map(|(socket, service)| (*socket, service.clone())).collect()
    }

    pub(super) fn latest(&self) -> Option<&AddressSummary> {
        self.complete.values().last()
    }
}
