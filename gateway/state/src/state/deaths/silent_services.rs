//! Lists the endpoints of each service that have fallen silent.

use causeway_model::{Health, ServiceName, WorkloadId};
use causeway_presence::WorkloadRow;
use std::collections::{BTreeSet, HashMap};

/// What a workload was for one service while it had a lease.
#[derive(Debug)]
pub(super) struct LastKnownEndpointHealth {
    pub(super) service: ServiceName,
    is_healthy: bool,
    pub(super) is_named_host: bool,
}

impl LastKnownEndpointHealth {
    pub(super) fn all_of(row: &WorkloadRow) -> Box<[Self]> {
        let states = row.services.iter().map(|served| Self {
            service: served.name.clone(),
            is_healthy: served.health == Health::Healthy,
            is_named_host: row.member.is_some(),
        });
        states.collect()
    }
}

/// The silent endpoints of one service.
#[derive(Debug, Default)]
pub(super) struct LeaseExpiredEndpoints {
    pub(super) all: BTreeSet<WorkloadId>,
    pub(super) healthy_count: usize,
    pub(super) named_host_count: usize,
}

#[derive(Debug, Default)]
pub(super) struct LeaseExpiredEndpointIndex(HashMap<ServiceName, LeaseExpiredEndpoints>);

impl LeaseExpiredEndpointIndex {
    pub(super) fn of(&self, service: &ServiceName) -> Option<&LeaseExpiredEndpoints> {
        self.0.get(service)
    }

    pub(super) fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.0.keys()
    }

    pub(super) fn add(&mut self, workload: WorkloadId, states: &[LastKnownEndpointHealth]) {
        for state in states {
            let silent = self.0.entry(state.service.clone()).or_default();
            if silent.all.insert(workload) {
                silent.healthy_count += usize::from(state.is_healthy);
                silent.named_host_count += usize::from(state.is_named_host);
            }
        }
    }

    /// Takes the `states` that were added.
    pub(super) fn remove(&mut self, workload: WorkloadId, states: &[LastKnownEndpointHealth]) {
        for state in states {
            let Some(silent) = self.0.get_mut(&state.service) else { continue };
            if silent.all.remove(&workload) {
                silent.healthy_count -= usize::from(state.is_healthy);
                silent.named_host_count -= usize::from(state.is_named_host);
            }
            if silent.all.is_empty() {
                self.0.remove(&state.service);
            }
        }
    }
}
