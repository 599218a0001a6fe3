//! The names of clusters and callers in traffic statistics.

use causeway_catalog::Catalog;
use causeway_gateway_state::ClusterReplica;
use causeway_model::{ClusterFacts, ClusterId, SpiffeId, SpiffeRole, account};
use std::sync::Arc;

/// This cluster and the linked ones.
pub(crate) struct ClusterDirectory {
    own: ClusterFacts,
    catalog: Arc<Catalog>,
}

impl ClusterDirectory {
    pub(crate) fn new(replica: &ClusterReplica) -> Self {
        Self { own: replica.cluster(), catalog: replica.catalog() }
    }

    /// This cluster, then the linked ones.
    pub(crate) fn all(&self) -> impl Iterator<Item = &ClusterFacts> {
        std::iter::once(&self.own).chain(self.catalog.links().map(|link| &link.peer))
    }

    /// The cluster's name, or its ID if it is no longer linked.
    pub(crate) fn name(&self, id: ClusterId) -> String {
        let linked = || self.catalog.link_by_id(id).map(|link| &link.peer);
        let known = if id == self.own.id { Some(&self.own) } else { linked() };
        known.map_or_else(|| id.to_string(), |cluster| cluster.name.to_string())
    }
}

/// `ACCOUNT.NAMESPACE`, or the whole identity if it is not a workload's.
pub(crate) fn caller_name(identity: &SpiffeId) -> String {
    match identity.role() {
        SpiffeRole::Workload { namespace, account } => {
            format!("{}.{namespace}", account::name_of(account.as_str()))
        }
        _ => identity.to_string(),
    }
}
