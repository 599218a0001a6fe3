//! Services that other hosts can reach around their sidecars, as the sidecars attached to this gateway said last.

use causeway_model::{ServiceName, WorkloadId};
use std::collections::BTreeMap;

/// What each sidecar said that said something.
#[derive(Debug, Default)]
pub(crate) struct ExposedServices(BTreeMap<WorkloadId, Vec<ServiceName>>);

impl ExposedServices {
    /// Replaces what `workload` said before.
    pub(crate) fn set(&mut self, workload: WorkloadId, services: Vec<ServiceName>) {
        if services.is_empty() {
            self.forget(workload);
        } else {
            self.0.insert(workload, services);
        }
    }

    /// Its sidecar has no connection to this gateway any more.
    pub(super) fn forget(&mut self, workload: WorkloadId) {
        self.0.remove(&workload);
    }

    /// Each workload with its services.
    pub(crate) fn all(&self) -> impl Iterator<Item = (WorkloadId, &ServiceName)> {
        self.0
            .iter()
            .flat_map(|(workload, services)| services.iter().map(move |service| (*workload, service)))
    }
}
