//! Queries on the merged view and the siblings.

use super::PresenceTracker;
use crate::{PresenceCounters, SiblingPresenceStatus, WorkloadPresence, WorkloadRow};
use causeway_model::{NodeId, ServiceName, WorkloadId};
use std::collections::BTreeSet;
use std::sync::Arc;

impl PresenceTracker {
    /// This gateway.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The merged state of a workload; `None` once it is gone.
    pub fn get(&self, workload: WorkloadId) -> Option<WorkloadPresence<'_>> {
        self.view.get(workload)
    }

    /// Whether the workload is in the view. Also true during a dead gateway's grace period, when
    /// [`WorkloadPresence::alive`] is false.
    pub fn is_alive(&self, workload: WorkloadId) -> bool {
        self.view.contains(workload)
    }

    /// All workloads in the view, in ascending order.
    pub fn workloads(&self) -> impl Iterator<Item = WorkloadPresence<'_>> {
        self.view.workloads()
    }

    /// The number of workloads in the view.
    pub fn workload_count(&self) -> usize {
        self.view.len()
    }

    /// The gateway through which to reach a workload: this one if it is attached here, else a live
    /// one, preferably with a control connection. `None` if only dead gateways report it.
    pub fn gateway_of(&self, workload: WorkloadId) -> Option<NodeId> {
        self.view.gateway_of(workload)
    }

    /// Another gateway that reaches the workload, whether or not it is attached here. Falls back to
    /// a dead one, because this gateway may be the one cut off.
    pub fn other_gateway_of(&self, workload: WorkloadId) -> Option<NodeId> {
        self.view.other_gateway_of(workload)
    }

    /// The rows of all workloads that serve a service, healthy or not, in workload order.
    pub fn endpoints(&self, service: &ServiceName) -> impl Iterator<Item = &Arc<WorkloadRow>> {
        self.view.endpoints(service)
    }

    /// A number that changes whenever an endpoint of any service is added, removed or changed.
    pub fn endpoints_version(&self) -> u64 {
        self.view.endpoints_version
    }

    /// The healthy and total endpoint counts of a service.
    pub fn counts(&self, service: &ServiceName) -> (usize, usize) {
        self.view.counts(service)
    }

    /// The services that have endpoints, in ascending order.
    pub fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.view.services()
    }

    /// The workload's SVID keys known to any gateway, as SHA-256 of the SubjectPublicKeyInfo. Empty
    /// if it is gone or none are known. A sidecar renews over only one control connection, so no
    /// single gateway has them all.
    pub fn svid_keys(&self, workload: WorkloadId) -> BTreeSet<[u8; 32]> {
        self.view.rows_of(workload).flat_map(|row| row.svid_keys()).copied().collect()
    }

    /// This gateway's own rows, in workload order.
    pub fn local_rows(&self) -> impl Iterator<Item = &Arc<WorkloadRow>> {
        self.own.rows()
    }

    /// The version of this gateway's table, incremented by each change.
    pub fn version(&self) -> u64 {
        self.own.version
    }

    /// The siblings, in ascending order.
    pub fn peers(&self) -> impl Iterator<Item = SiblingPresenceStatus> {
        self.peers.values().map(super::PresenceSibling::status)
    }

    /// The counters since startup.
    pub fn counters(&self) -> PresenceCounters {
        self.counters
    }
}
