//! Selects the gateway or direct peer that each packet takes, by its destination connection ID.
//!
//! The table is an immutable snapshot that senders read without locking.

use super::addr::to_socket;
use super::next_hop::{NextHop, NextHopKind};
use super::{AttachedKeys, GatewayPathStatus, MAX_ADDRESSES, MAX_GATEWAYS, OverlayGateway};
use causeway_model::{NodeId, WorkloadId};
use causeway_wire::cid::{mix, rendezvous};
use causeway_wire::{Cid, CidKind};
use rustc_hash::{FxHashMap, FxHashSet};
use std::hash::{BuildHasher, BuildHasherDefault};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// How many connection IDs are tried for each gateway, to find one that leads to a near gateway.
const ID_ATTEMPTS_PER_GATEWAY: usize = 8;

#[cfg(test)]
mod tests;

/// A gateway and its addresses, best first. There is at least one. A tunnel comes last.
#[derive(Clone)]
pub(super) struct GatewayHops {
    pub(super) node: NodeId,
    /// The gateway's key for rendezvous hashing, the same on every sidecar of the cluster.
    hash_key: u64,
    pub(super) hops: Vec<Arc<NextHop>>,
}

impl GatewayHops {
    /// The first responsive hop.
    #[inline]
    pub(super) fn live_hop(&self) -> Option<&Arc<NextHop>> {
        self.hops.iter().find(|hop| hop.is_alive())
    }

    /// The hop that responded most recently, or the first if none has.
    fn last_alive(&self) -> Option<&Arc<NextHop>> {
        self.hops.iter().rev().max_by_key(|hop| hop.last_answer())
    }

    pub(super) fn status(&self) -> Vec<GatewayPathStatus> {
        self.hops.iter().map(|hop| hop.status(self.node)).collect()
    }
}

#[derive(Clone, Default)]
pub(super) struct NextHopTable {
    pub(super) attached: Option<Arc<AttachedKeys>>,
    pub(super) gateways: Vec<GatewayHops>,
    pub(super) direct: FxHashMap<WorkloadId, Arc<NextHop>>,
    /// The gateways in this sidecar's zone.
    near: Vec<NodeId>,
    /// The open tunnels. Each belongs to the gateway that has its address.
    tunnels: Vec<Arc<NextHop>>,
    /// The accepted source addresses.
    sources: FxHashMap<SocketAddr, Arc<NextHop>>,
}

impl NextHopTable {
    /// Selects the next hop for a packet to `cid`. Returns `None` if there are no gateways or the
    /// ID is invalid.
    #[inline]
    pub(super) fn select_hop(&self, cid: &Cid) -> Option<&Arc<NextHop>> {
        let kind = cid.kind()?;
        if let Some(attached) = &self.attached
            && cid.cluster() == Some(attached.attachment.cluster)
        {
            let special = match kind {
                CidKind::Workload => self.direct_hop(attached, cid),
                CidKind::Gateway => self.addressed_gateway_hop(cid),
                CidKind::Endpoint => self.first_flight_hop(attached, cid),
                CidKind::Service => None,
            };
            if special.is_some() {
                return special;
            }
        }
        self.select_gateway(cid.flow_hash())
    }

    #[inline]
    fn direct_hop(&self, attached: &AttachedKeys, cid: &Cid) -> Option<&Arc<NextHop>> {
        if self.direct.is_empty() {
            return None;
        }
        let workload = attached.attachment.cid_keys.decode(cid)?;
        self.direct.get(&workload).filter(|hop| hop.is_alive() || self.is_only_path(hop))
    }

    /// Whether a direct hop has worked before and no gateway can replace it. It is then used even
    /// if its probes fail, as they do until both sides have a new connection's key.
    fn is_only_path(&self, hop: &NextHop) -> bool {
        hop.last_answer() != 0 && (hop.is_detached.load(Relaxed) || !self.has_live_gateway())
    }

    pub(super) fn has_live_gateway(&self) -> bool {
        self.gateways.iter().any(|gateway| gateway.live_hop().is_some())
    }

    /// Without gateways, a new connection starts on the direct path of an earlier one.
    fn first_flight_hop(&self, attached: &AttachedKeys, cid: &Cid) -> Option<&Arc<NextHop>> {
        if self.has_live_gateway() {
            return None;
        }
        let keys = &attached.attachment.cid_keys;
        let (_, hop) = self.direct.iter().find(|(peer, _)| keys.is_endpoint_of(cid, **peer))?;
        hop.is_alive().then_some(hop)
    }

    fn addressed_gateway_hop(&self, cid: &Cid) -> Option<&Arc<NextHop>> {
        let node = cid.node().filter(|&node| node != NodeId::ANY)?;
        let gateway = self.gateways.iter().find(|gateway| gateway.node == node)?;
        // A draining gateway still serves its sessions, and waits for their close.
        gateway.live_hop().or_else(|| gateway.hops.iter().find(|hop| hop.is_draining()))
    }

    /// Selects a responsive gateway by rendezvous hashing, preferring UDP and then this zone. If
    /// none responds, hashes over all of them, so connections keep their gateway when the local
    /// network fails.
    #[inline]
    fn select_gateway(&self, key: u64) -> Option<&Arc<NextHop>> {
        let weigh = |gateway: &GatewayHops| {
            (self.near.contains(&gateway.node), rendezvous(key, gateway.hash_key))
        };
        let live =
            self.gateways.iter().filter_map(|gateway| Some((weigh(gateway), gateway.live_hop()?)));
        if let Some((_, hop)) = live.max_by_key(|(weight, hop)| (hop.tunnel.is_none(), *weight)) {
            return Some(hop);
        }
        self.gateways.iter().max_by_key(|gateway| weigh(gateway))?.last_alive()
    }

    /// A new connection ID of this workload. Other clusters cannot read it, but they choose one of
    /// our gateways by its hash. So this picks an ID whose hash leads to a gateway in this zone.
    pub(super) fn new_own_id(&self, mut random: impl FnMut() -> u64) -> Option<Cid> {
        let attachment = &self.attached.as_ref()?.attachment;
        let mut ids =
            std::iter::from_fn(|| attachment.cid_keys.encode(attachment.workload, random()));
        let arrives_near = |id: &Cid| {
            let weigh = |gateway: &&GatewayHops| rendezvous(id.flow_hash(), gateway.hash_key);
            let chosen = self.gateways.iter().max_by_key(weigh);
            self.near.is_empty() || chosen.is_some_and(|gateway| self.near.contains(&gateway.node))
        };
        let attempts = ID_ATTEMPTS_PER_GATEWAY * self.gateways.len();
        ids.by_ref().take(attempts).find(arrives_near).or_else(|| ids.next())
    }

    /// The hop for the second copy of a packet: another responsive gateway, or else `first` again.
    pub(super) fn second_hop<'a>(&'a self, cid: &Cid, first: &'a Arc<NextHop>) -> &'a Arc<NextHop> {
        let others = self.gateways.iter().filter_map(|gateway| {
            let hop = gateway.live_hop().filter(|hop| !Arc::ptr_eq(hop, first))?;
            Some((rendezvous(cid.flow_hash(), gateway.hash_key), hop))
        });
        others.max_by_key(|(weight, _)| *weight).map_or(first, |(_, hop)| hop)
    }

    /// Whether `cid` belongs to another cluster.
    pub(super) fn is_remote(&self, cid: &Cid) -> bool {
        self.attached.as_ref().is_some_and(|own| cid.cluster() != Some(own.attachment.cluster))
    }

    /// The hop with the address `source`.
    #[inline]
    pub(super) fn source(&self, source: &SocketAddr) -> Option<&Arc<NextHop>> {
        self.sources.get(source)
    }

    /// All hops, each once.
    pub(super) fn hops(&self) -> impl Iterator<Item = &Arc<NextHop>> {
        self.gateways.iter().flat_map(|gateway| &gateway.hops).chain(self.direct.values())
    }

    pub(super) fn with_attached(&self, attached: Arc<AttachedKeys>) -> Self {
        Self { attached: Some(attached), ..self.clone() }
    }

    pub(super) fn with_near(&self, near: Vec<NodeId>) -> Self {
        Self { near, ..self.clone() }.indexed()
    }

    pub(super) fn with_gateways(&self, targets: Vec<OverlayGateway>, local: SocketAddr) -> Self {
        let mut taken = FxHashSet::default();
        let mut gateways: Vec<GatewayHops> = Vec::new();
        for target in targets {
            let mut hops = Vec::new();
            for addr in target.addrs.iter().filter_map(|addr| to_socket(*addr, local)) {
                if hops.len() < MAX_ADDRESSES && taken.insert(addr) {
                    hops.push(self.hop_for_addr(addr));
                }
            }
            if hops.is_empty() || gateways.len() == MAX_GATEWAYS {
                tracing::debug!(
                    node = %target.node, addrs = ?target.addrs,
                    "skipped a gateway that has no usable address or exceeds the gateway limit"
                );
                continue;
            }
            gateways.push(GatewayHops {
                node: target.node,
                hash_key: hash_key(target.node, hops[0].addr),
                hops,
            });
        }
        Self { gateways, ..self.clone() }.indexed()
    }

    /// Reuses the existing hop for `addr`, even from another node, or creates one.
    fn hop_for_addr(&self, addr: SocketAddr) -> Arc<NextHop> {
        let mut hops = self.gateways.iter().flat_map(|gateway| &gateway.hops);
        let found = hops.find(|hop| hop.source() == addr).cloned();
        found.unwrap_or_else(|| Arc::new(NextHop::new(NextHopKind::Gateway, addr)))
    }

    pub(super) fn with_direct(
        &self,
        workload: WorkloadId,
        addr: SocketAddr,
        key: [u8; 32],
        local: SocketAddr,
    ) -> Self {
        let mut table = self.clone();
        let peer = NextHopKind::Direct { workload, key };
        match to_socket(addr, local) {
            Some(addr)
                if !self
                    .direct
                    .get(&workload)
                    .is_some_and(|hop| (hop.peer, hop.addr) == (peer, addr)) =>
            {
                let old = self.direct.get(&workload).filter(|hop| hop.addr == addr);
                let hop = old.map_or_else(|| NextHop::new(peer, addr), |old| old.rekeyed(peer));
                table.direct.insert(workload, Arc::new(hop));
            }
            Some(_) => {}
            None => {
                tracing::debug!(
                    %workload, %addr,
                    "ignored a direct address in an IP family that the overlay cannot reach"
                );
                table.direct.remove(&workload);
            }
        }
        table.indexed()
    }

    pub(super) fn without_direct(&self, workload: WorkloadId) -> Self {
        let mut table = self.clone();
        table.direct.remove(&workload);
        table.indexed()
    }

    pub(super) fn with_tunnel(&self, hop: &Arc<NextHop>) -> Self {
        let mut table = self.clone();
        table.tunnels.push(Arc::clone(hop));
        table.indexed()
    }

    pub(super) fn without_tunnel(&self, hop: &Arc<NextHop>) -> Self {
        let mut table = self.clone();
        table.tunnels.retain(|other| !Arc::ptr_eq(other, hop));
        table.indexed()
    }

    /// Assigns the tunnels and rebuilds the source index. A gateway wins if a direct peer has the
    /// same address.
    fn indexed(mut self) -> Self {
        for GatewayHops { node, hops, .. } in &mut self.gateways {
            hops.retain(|hop| hop.tunnel.is_none());
            let tunnel =
                self.tunnels.iter().find(|tunnel| hops.iter().any(|hop| hop.addr == tunnel.addr));
            hops.extend(tunnel.cloned());
            let is_far = *node != NodeId::ANY && !self.near.contains(node);
            hops.iter().for_each(|hop| hop.is_far.store(is_far, Relaxed));
        }
        let gateways = self.gateways.iter().flat_map(|gateway| &gateway.hops);
        self.sources = self
            .direct
            .values()
            .chain(gateways)
            .map(|hop| (hop.source(), Arc::clone(hop)))
            .collect();
        self
    }
}

/// A gateway's hash key: its node id, or a hash of its address while the id is unknown.
fn hash_key(node: NodeId, addr: SocketAddr) -> u64 {
    if node == NodeId::ANY {
        mix(BuildHasherDefault::<rustc_hash::FxHasher>::default().hash_one(addr))
    } else {
        node.0
    }
}
