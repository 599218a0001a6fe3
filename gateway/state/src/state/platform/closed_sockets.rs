//! The closed ports of the instances that clients dial directly: those of headless services.

use super::runs_in;
use causeway_inventory::Inventory;
use causeway_model::WorkloadId;
use causeway_presence::WorkloadRow;
use causeway_wire::addresses::MAX_CLOSED_SOCKETS;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

#[derive(Default)]
pub(in crate::state) struct ClosedSocketTable {
    by_workload: BTreeMap<WorkloadId, Vec<SocketAddr>>,
    /// Sessions keep the version that they have sent.
    pub(in crate::state) all: Arc<BTreeSet<SocketAddr>>,
}

impl ClosedSocketTable {
    /// Takes the current rows of some workloads. Returns whether the result has changed.
    pub(super) fn update<'a>(
        &mut self,
        inventory: &Inventory,
        rows: impl Iterator<Item = (WorkloadId, Option<&'a WorkloadRow>)>,
    ) -> bool {
        let mut has_changed = false;
        for (workload, row) in rows {
            let now = row.map(|row| closed_sockets(inventory, row)).unwrap_or_default();
            has_changed |= self.by_workload.remove(&workload).unwrap_or_default() != now;
            if !now.is_empty() {
                self.by_workload.insert(workload, now);
            }
        }
        if has_changed {
            let all = self.by_workload.values().flatten().take(MAX_CLOSED_SOCKETS);
            self.all = Arc::new(all.copied().collect());
        }
        has_changed
    }
}

/// Only addresses that the platform confirms count, so a workload cannot close another's ports.
fn closed_sockets(inventory: &Inventory, row: &WorkloadRow) -> Vec<SocketAddr> {
    if !row.attached {
        return Vec::new();
    }
    let mut sockets = Vec::new();
    for (name, port) in &row.closed_ports {
        // a headless service has the ports of its instances
        if inventory.service(name).is_some_and(|service| service.addresses.is_empty()) {
            let own = row
                .addresses()
                .filter(|ip| inventory.instances_at(*ip).any(|instance| runs_in(row, instance)));
            sockets.extend(own.map(|ip| SocketAddr::new(ip, *port)));
        }
    }
    sockets
}
