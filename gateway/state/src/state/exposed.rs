//! Services that other hosts can reach without passing through the sidecar, as reported by attached
//! sidecars.

use causeway_model::{ServiceName, WorkloadId};
use std::collections::BTreeMap;

/// The exposed services of each workload that has any.
#[derive(Debug, Default)]
pub struct ExposedServices(BTreeMap<WorkloadId, Vec<ServiceName>>);

impl ExposedServices {
    /// Replaces the previous report of `workload`.
    pub fn set(&mut self, workload: WorkloadId, services: Vec<ServiceName>) {
        if services.is_empty() {
            self.forget(workload);
        } else {
            self.0.insert(workload, services);
        }
    }

    /// Forgets a workload whose sidecar disconnected.
    pub(super) fn forget(&mut self, workload: WorkloadId) {
        self.0.remove(&workload);
    }

    /// All pairs of workload and exposed service.
    pub fn all(&self) -> impl Iterator<Item = (WorkloadId, &ServiceName)> {
        self.0.iter().flat_map(|(workload, services)| {
            services.iter().map(move |service| (*workload, service))
        })
    }
}
