//! What the other gateways of this cluster report: their status and their display names.
//!
//! Each gateway sends its name to its siblings. Only a configured name is also written to the
//! registry: the first release cannot read that log entry, so writing the default would prevent it
//! from joining, and prevent a rollback.

use super::replica_lag::LagTracker;
use super::{ClusterReplica, ReplicaLag};
use crate::sibling_status::SiblingStatuses;
use causeway_catalog::Catalog;
use causeway_model::{GatewayName, NodeId, Revision};
use causeway_wire::peer::GatewayStatus;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Instant;

/// The other gateways of this cluster.
pub struct SiblingGateways {
    replica: Arc<ClusterReplica>,
    /// The cluster's gateways, as of the last catalog change. Locked before `statuses`.
    members: Mutex<BTreeSet<NodeId>>,
    statuses: Mutex<SiblingStatuses>,
    lag: Mutex<LagTracker>,
    names: Mutex<BTreeMap<NodeId, GatewayName>>,
}

impl SiblingGateways {
    pub(super) fn new(replica: Arc<ClusterReplica>) -> Self {
        Self {
            members: Mutex::default(),
            statuses: Mutex::new(SiblingStatuses::new(Instant::now())),
            lag: Mutex::default(),
            names: Mutex::default(),
            replica,
        }
    }

    /// Locks their latest statuses for reading.
    pub fn read(&self) -> impl Deref<Target = SiblingStatuses> {
        self.statuses.lock()
    }

    /// Records the status that `node` reported.
    pub fn handle_status(&self, now: Instant, node: NodeId, status: GatewayStatus) {
        self.statuses.lock().handle_status(now, node, status);
    }

    /// How far this replica, at revision `applied`, is behind them.
    pub fn lag(&self, now: Instant, applied: Revision) -> Option<ReplicaLag> {
        self.lag.lock().lag(now, applied)
    }

    pub(super) fn record_lag(&self, now: Instant) {
        let status = self.replica.registry.status();
        let newest = self.read().newest_revision().unwrap_or_default().max(status.last_log);
        self.lag.lock().observe(now, status.applied, newest);
    }

    /// Follows the gateways in `catalog` and returns the removed ones. Only former members count as
    /// removed: a replica that is catching up does not know every gateway yet.
    pub(super) fn sync(&self, catalog: &Catalog) -> BTreeSet<NodeId> {
        let mut members = self.members.lock();
        let before = std::mem::replace(
            &mut *members,
            catalog.gateways().map(|gateway| gateway.node).collect(),
        );
        self.statuses.lock().retain(&members);
        &before - &*members
    }

    /// Whether the live ones and their sidecars have applied the trust bundles of `revision`.
    pub(super) fn is_trust_applied(&self, now: Instant, revision: Revision) -> bool {
        let members = self.members.lock();
        let own = self.replica.node.id();
        let others = members.iter().copied().filter(|node| *node != own).collect();
        self.read().is_trust_applied(now, revision, &others)
    }

    /// Records the name that `node` reported, and forgets those of removed gateways.
    pub fn set_gateway_name(&self, node: NodeId, name: GatewayName) {
        let catalog = self.replica.catalog();
        let mut names = self.names.lock();
        names.retain(|node, _| catalog.gateway(*node).is_some());
        names.insert(node, name);
    }

    /// The names of all gateways of the cluster that have one.
    pub fn names(&self) -> BTreeMap<NodeId, GatewayName> {
        let catalog = self.replica.catalog();
        catalog
            .gateways()
            .filter_map(|gateway| Some((gateway.node, self.gateway_name(gateway.node)?)))
            .collect()
    }

    /// The name of `node`: the one that it reported last, or else one that the registry has.
    pub fn gateway_name(&self, node: NodeId) -> Option<GatewayName> {
        let own = if node == self.replica.node.id() { self.replica.node.name() } else { None };
        own.cloned()
            .or_else(|| self.names.lock().get(&node).cloned())
            .or_else(|| self.replica.catalog().gateway_name(node).cloned())
    }
}
