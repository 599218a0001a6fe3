//! What this gateway's sidecars need from linked clusters.

use super::{ChangeFeed, StateChange};
use causeway_links::{PeerInstanceWatch, UsedServices};
use causeway_model::{ClusterId, ServiceHandle, WorkloadId};
use causeway_wire::link::{UseServices, WatchPeerInstances};
use parking_lot::Mutex;
use std::sync::Arc;

#[derive(Default)]
struct DemandTable {
    uses: UsedServices,
    instances: PeerInstanceWatch,
}

/// The remote services that each sidecar uses, and the remote instances it is connected to.
pub struct RemoteDemand {
    changes: Arc<ChangeFeed>,
    table: Mutex<DemandTable>,
}

impl RemoteDemand {
    pub(super) fn new(changes: Arc<ChangeFeed>) -> Self {
        Self { table: Mutex::default(), changes }
    }

    /// Records the remote services that `workload` uses and the remote instances it is connected
    /// to.
    pub fn set(
        &self,
        workload: WorkloadId,
        uses: Vec<(ClusterId, ServiceHandle)>,
        instances: Vec<(ClusterId, WorkloadId)>,
    ) {
        let mut table = self.table.lock();
        let _ = table.uses.set(workload, uses);
        let _ = table.instances.set(workload, instances);
        drop(table);
        self.publish();
    }

    /// The instances of `cluster` that this gateway's sidecars are connected to.
    pub fn watched_instances(&self, cluster: ClusterId) -> WatchPeerInstances {
        self.table.lock().instances.wanted(cluster)
    }

    /// Handles a linked cluster's report that one of its instances is gone.
    pub fn handle_instance_gone(&self, cluster: ClusterId, instance: WorkloadId) {
        let watchers = self.table.lock().instances.handle_gone(cluster, instance);
        if !watchers.is_empty() {
            self.changes.notify(StateChange::PeerWorkloadGone(cluster, instance));
        }
    }

    pub(super) fn used_services(&self, cluster: ClusterId) -> UseServices {
        self.table.lock().uses.wanted(cluster)
    }

    /// Forgets `workload`. Call [`Self::publish`] afterwards.
    pub(super) fn remove(&self, workload: WorkloadId) {
        let mut table = self.table.lock();
        table.uses.remove(workload);
        table.instances.remove(workload);
    }

    /// Notifies the link sessions of the clusters whose demand changed.
    pub(super) fn publish(&self) {
        let mut table = self.table.lock();
        let mut changed = table.uses.take_changed();
        changed.extend(table.instances.take_changed());
        drop(table);
        changed.into_iter().for_each(|cluster| self.changes.notify(StateChange::Demand(cluster)));
    }
}
