//! Where other gateways are reached, besides the addresses that they advertise.
//!
//! A gateway that comes back at another address calls those of its own cluster and of linked ones at once. The registry learns of the
//! address later, and name servers give out the old one for as long as they remember it. So the address of its call is probed, too, and
//! sidecars are told at which address each gateway of their cluster answers.

use super::{GatewayState, StateChange};
use causeway_catalog::Catalog;
use causeway_model::{ClusterId, GatewayFacts, HostPort, NodeId};
use causeway_transport::MAX_ADDRESSES;
use causeway_transport::gateway::transit_cluster;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// How often it is looked at which addresses gateways answer.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A gateway of a linked cluster, or of this one.
pub(crate) type GatewayKey = (Option<ClusterId>, NodeId);

/// An address for each gateway. No two gateways have the same one: addresses are given out again.
#[derive(Debug, Default)]
struct LatestAddrs(BTreeMap<GatewayKey, SocketAddr>);

impl LatestAddrs {
    /// `gateway` is at `addr`; returns whether that is news.
    fn set(&mut self, gateway: GatewayKey, addr: SocketAddr) -> bool {
        if self.0.get(&gateway) == Some(&addr) {
            return false;
        }
        self.0.retain(|_, known| *known != addr);
        self.0.insert(gateway, addr);
        true
    }
}

/// Addresses of other gateways.
#[derive(Debug, Default)]
pub(super) struct ObservedAddrs {
    /// The far end of the newest control connection with each.
    connected: Mutex<LatestAddrs>,
    /// Where each of this cluster answered probes last.
    responding: Mutex<LatestAddrs>,
    /// Told when one of `calls` is another one.
    changed: watch::Sender<()>,
}

fn lock(latest: &Mutex<LatestAddrs>) -> MutexGuard<'_, LatestAddrs> {
    latest.lock().unwrap_or_else(PoisonError::into_inner)
}

impl GatewayState {
    /// A control connection with `gateway` stands, whose far end is `addr`.
    pub(crate) fn record_remote_addr(&self, gateway: GatewayKey, addr: SocketAddr) {
        let addr = SocketAddr::new(addr.ip().to_canonical(), addr.port());
        // one through other clusters says nothing of where the gateway is
        if transit_cluster(addr).is_none() && lock(&self.addresses.connected).set(gateway, addr) {
            self.addresses.changed.send_replace(());
            self.tables_work.notify_one();
        }
    }

    /// The far end of the newest control connection with `gateway`.
    pub(crate) fn last_remote_addr(&self, gateway: GatewayKey) -> Option<SocketAddr> {
        lock(&self.addresses.connected).0.get(&gateway).copied()
    }

    /// Waits until `gateway` talks from another address than the one that is `known`.
    pub(crate) async fn wait_addr_change(&self, gateway: GatewayKey, known: Option<SocketAddr>) {
        let mut changed = self.addresses.changed.subscribe();
        // the hub has the sender, so this cannot fail
        let _ = changed.wait_for(|()| self.last_remote_addr(gateway) != known).await;
    }

    /// The cluster's gateways with the address at which each answers, where it is not one of those that they advertise.
    pub(crate) fn reachable_gateways(&self) -> Vec<GatewayFacts> {
        let (mut gateways, responding) = (self.gateways(), lock(&self.addresses.responding));
        for gateway in &mut gateways {
            let responding = responding.0.get(&(None, gateway.node)).map(|&addr| HostPort::from(addr));
            if let Some(new) = responding.filter(|addr| !gateway.cluster_addrs.contains(addr)) {
                // sidecars use few
                let index = gateway.cluster_addrs.len().min(MAX_ADDRESSES - 1);
                gateway.cluster_addrs.insert(index, new);
            }
        }
        gateways
    }

    /// Whether another gateway of this cluster answers.
    pub(crate) fn has_live_sibling(&self) -> bool {
        self.forwarder.paths().iter().any(|path| path.cluster.is_none() && path.ports_alive > 0)
    }

    /// Whether every other gateway that answers has told which workloads it has.
    pub(crate) fn is_presence_synced(&self) -> bool {
        let synced: BTreeSet<NodeId> =
            self.soft().presence.peers().filter(|peer| peer.synced).map(|peer| peer.node).collect();
        let paths = self.forwarder.paths();
        let mut responsive = paths.iter().filter(|path| path.cluster.is_none() && path.ports_alive > 0);
        responsive.all(|path| synced.contains(&path.node))
    }

    /// `node` was removed from the cluster.
    pub(super) fn forget_address(&self, node: NodeId) {
        for latest in [&self.addresses.connected, &self.addresses.responding] {
            lock(latest).0.remove(&(None, node));
        }
    }

    /// Forgets where gateways of linked clusters are that `catalog` does not name any more: a linked cluster can make up any number.
    pub(super) fn forget_linked_addresses(&self, catalog: &Catalog) {
        let stands = |(cluster, node): &GatewayKey| {
            let link = cluster.map(|cluster| catalog.link_by_id(cluster));
            link.is_none_or(|link| link.is_some_and(|link| link.gateways.contains_key(node)))
        };
        lock(&self.addresses.connected).0.retain(|gateway, _| stands(gateway));
    }

    fn record_probe_addrs(&self) {
        let paths = self.forwarder.paths();
        let siblings = paths.iter().filter(|path| path.cluster.is_none() && path.ports_alive > 0);
        let mut responding = lock(&self.addresses.responding);
        let before = responding.0.clone();
        siblings.for_each(|path| {
            responding.set((None, path.node), path.addr);
        });
        let changed = responding.0 != before;
        drop(responding);
        if changed {
            self.notify(StateChange::Catalog);
        }
    }
}

/// Follows where gateways answer.
pub(super) async fn run(state: GatewayState) {
    let (stop, mut tick) = (state.tasks.token(), tokio::time::interval(POLL_INTERVAL));
    loop {
        tokio::select! {
            _ = tick.tick() => state.record_probe_addrs(),
            () = stop.cancelled() => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_belongs_to_the_gateway_that_had_it_last() {
        let addr = |last: u8| SocketAddr::from(([10, 0, 0, last], 7443));
        let [first, second, third] =
            [(None, 1), (None, 2), (ClusterId::new(7), 1)].map(|(cluster, node)| (cluster, NodeId(node)));
        let mut latest = LatestAddrs::default();
        assert!(latest.set(first, addr(1)) && latest.set(second, addr(2)));
        assert!(!latest.set(first, addr(1)));
        // the first one moved, and the second one got its address
        assert!(latest.set(first, addr(3)) && latest.set(second, addr(1)));
        assert_eq!(latest.0, [(first, addr(3)), (second, addr(1))].into());
        assert!(latest.set(third, addr(3)));
        assert_eq!(latest.0, [(second, addr(1)), (third, addr(3))].into());
    }
}
