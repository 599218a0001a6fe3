//! Observed addresses of other gateways, in addition to the advertised ones.
//!
//! A gateway that restarts at a new address immediately dials the gateways of its own and linked
//! clusters. The registry and DNS caches catch up later. So its source address is probed too, and
//! sidecars are sent the address at which each gateway of their cluster responds.

use super::{ChangeFeed, ClusterReplica};
use causeway_catalog::Catalog;
use causeway_forwarder::Forwarder;
use causeway_model::{ClusterId, GatewayFacts, HostPort, NodeId};
use causeway_transport::MAX_ADDRESSES;
use causeway_transport::gateway::transit_cluster;
use causeway_transport::tunnel::is_tunnel_addr;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// How often to check at which addresses gateways respond.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Identifies a gateway. The cluster is `None` for this cluster.
pub(crate) type GatewayKey = (Option<ClusterId>, NodeId);

/// The latest address of each gateway. Addresses get reused, so each belongs to at most one
/// gateway.
#[derive(Debug, Default)]
struct LatestAddrs(BTreeMap<GatewayKey, SocketAddr>);

impl LatestAddrs {
    /// Records the address of `gateway` and returns whether it changed.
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
pub struct ObservedAddrs {
    replica: Arc<ClusterReplica>,
    forwarder: Forwarder,
    changes: Arc<ChangeFeed>,
    /// Remote address of the newest control connection with each gateway.
    connected: Mutex<LatestAddrs>,
    /// Where each gateway of this cluster last responded to probes.
    responding: Mutex<LatestAddrs>,
    /// Signaled when `connected` changes.
    changed: watch::Sender<()>,
    pub(super) tables_work: Arc<Notify>,
}

impl ObservedAddrs {
    pub(super) fn new(
        replica: Arc<ClusterReplica>,
        forwarder: Forwarder,
        changes: Arc<ChangeFeed>,
    ) -> Self {
        Self {
            connected: Mutex::default(),
            responding: Mutex::default(),
            changed: watch::Sender::default(),
            tables_work: Arc::default(),
            replica,
            forwarder,
            changes,
        }
    }

    /// Signals that the forwarder's tables may be out of date.
    pub fn refresh_tables(&self) {
        self.tables_work.notify_one();
    }

    /// Records the remote address of a new control connection with `gateway`.
    pub fn record_remote_addr(&self, gateway: GatewayKey, addr: SocketAddr) {
        let addr = SocketAddr::new(addr.ip().to_canonical(), addr.port());
        // The synthetic addresses of transit and tunnels do not locate the gateway.
        if transit_cluster(addr).is_none()
            && !is_tunnel_addr(addr)
            && self.connected.lock().set(gateway, addr)
        {
            self.changed.send_replace(());
            self.refresh_tables();
        }
    }

    /// Remote address of the newest control connection with `gateway`.
    pub fn last_remote_addr(&self, gateway: GatewayKey) -> Option<SocketAddr> {
        self.connected.lock().0.get(&gateway).copied()
    }

    /// Waits until the remote address of `gateway` differs from `known`.
    pub async fn wait_addr_change(&self, gateway: GatewayKey, known: Option<SocketAddr>) {
        let mut changed = self.changed.subscribe();
        // Cannot fail, because `self` holds the sender.
        let _ = changed.wait_for(|()| self.last_remote_addr(gateway) != known).await;
    }

    /// The cluster's gateways, each with its responding address added if it does not advertise it.
    pub fn reachable_gateways(&self) -> Vec<GatewayFacts> {
        let mut gateways = self.replica.gateways();
        let responding = self.responding.lock();
        for gateway in &mut gateways {
            let responding =
                responding.0.get(&(None, gateway.node)).map(|&addr| HostPort::from(addr));
            if let Some(new) = responding.filter(|addr| !gateway.cluster_addrs.contains(addr)) {
                // Sidecars only use the first few addresses.
                let index = gateway.cluster_addrs.len().min(MAX_ADDRESSES - 1);
                gateway.cluster_addrs.insert(index, new);
            }
        }
        gateways
    }

    /// Whether any other gateway of this cluster responds to probes.
    pub fn has_live_sibling(&self) -> bool {
        self.forwarder.paths().iter().any(|path| path.cluster.is_none() && path.ports_alive > 0)
    }

    /// Forgets the addresses of a removed gateway.
    pub(super) fn forget_address(&self, node: NodeId) {
        for latest in [&self.connected, &self.responding] {
            latest.lock().0.remove(&(None, node));
        }
    }

    /// Forgets linked gateways that are no longer in `catalog`. A linked cluster could invent any
    /// number of them.
    pub(super) fn forget_linked_addresses(&self, catalog: &Catalog) {
        let is_listed = |(cluster, node): &GatewayKey| {
            let link = cluster.map(|cluster| catalog.link_by_id(cluster));
            link.is_none_or(|link| link.is_some_and(|link| link.gateways.contains_key(node)))
        };
        self.connected.lock().0.retain(|gateway, _| is_listed(gateway));
    }

    /// Tracks the addresses at which gateways respond, until shutdown.
    pub(super) async fn follow_probes(self: Arc<Self>, stop: CancellationToken) {
        let next_check = || self.forwarder.next_path_check(POLL_INTERVAL);
        while stop.run_until_cancelled(next_check()).await.is_some() {
            self.record_probe_addrs();
        }
    }

    fn record_probe_addrs(&self) {
        let paths = self.forwarder.paths();
        let siblings = paths.iter().filter(|path| path.cluster.is_none() && path.ports_alive > 0);
        let mut responding = self.responding.lock();
        let before = responding.0.clone();
        siblings.for_each(|path| {
            responding.set((None, path.node), path.addr);
        });
        let changed = responding.0 != before;
        drop(responding);
        if changed {
            self.changes.notify_gateways();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_belongs_to_the_gateway_that_had_it_last() {
        let addr = |last: u8| SocketAddr::from(([10, 0, 0, last], 7443));
        let [first, second, third] = [(None, 1), (None, 2), (ClusterId::new(7), 1)]
            .map(|(cluster, node)| (cluster, NodeId(node)));
        let mut latest = LatestAddrs::default();
        assert!(latest.set(first, addr(1)) && latest.set(second, addr(2)));
        assert!(!latest.set(first, addr(1)));
        // The first gateway moves, and the second takes over its old address.
        assert!(latest.set(first, addr(3)) && latest.set(second, addr(1)));
        assert_eq!(latest.0, [(first, addr(3)), (second, addr(1))].into());
        assert!(latest.set(third, addr(3)));
        assert_eq!(latest.0, [(second, addr(1)), (third, addr(3))].into());
    }
}
