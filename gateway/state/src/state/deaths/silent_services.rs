//! Lists the endpoints of each service that were healthy when they fell silent.

use causeway_model::{ServiceName, WorkloadId};
use std::collections::{BTreeSet, HashMap};

#[derive(Debug, Default)]
pub(super) struct SilentServices(HashMap<ServiceName, BTreeSet<WorkloadId>>);

impl SilentServices {
    pub(super) fn of(&self, service: &ServiceName) -> Option<&BTreeSet<WorkloadId>> {
        self.0.get(service)
    }

    pub(super) fn add(&mut self, workload: WorkloadId, services: &[ServiceName]) {
        for service in services {
            self.0.entry(service.clone()).or_default().insert(workload);
        }
    }

    pub(super) fn remove(&mut self, workload: WorkloadId, services: &[ServiceName]) {
        for service in services {
            let Some(silent) = self.0.get_mut(service) else { continue };
            silent.remove(&workload);
            if silent.is_empty() {
                self.0.remove(service);
            }
        }
    }
}
