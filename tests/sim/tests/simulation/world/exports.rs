//! A cluster's exports, as its gateways summarize them and as they really are.

use super::{Addr, World};
use crate::seeded_bugs::SeededBug;
use causeway_catalog::{Catalog, ServiceRecord};
use causeway_model::{ClusterName, Health, Locality, ServiceHandle};
use causeway_presence::{PresenceTracker, WorkloadRow};
use causeway_wire::view::ExportSummary;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Changes within this interval are batched.
const DELAY: Duration = Duration::from_millis(20);

pub(crate) type Exports = BTreeMap<ServiceHandle, ExportSummary>;

impl World {
    /// Recomputes the exports after a change, and sends updates on the link sessions.
    pub(crate) fn step_exports(&mut self, at: Addr) {
        let now = self.now;
        let process = self.process(at);
        if process.exports_changed && process.exported_at + DELAY <= now {
            process.exports_changed = false;
            process.exported_at = now;
            process.flush = true;
            self.refresh_exports(at);
        }
        // Poll periodically for digests and snapshots that are due.
        if std::mem::take(&mut self.process(at).flush)
            || (self.ticks + at as u64).is_multiple_of(10)
        {
            self.speak_over_links(at);
        }
    }

    fn refresh_exports(&mut self, at: Addr) {
        let keep = self.seeded_bug == SeededBug::DropDelete;
        let names: Vec<ClusterName> =
            self.clusters.iter().map(|cluster| cluster.name.clone()).collect();
        let process = self.process(at);
        for (cluster, peer) in &mut process.peers {
            let mut desired = exports(&process.catalog, &process.presence, &names[*cluster]);
            if keep {
                let names: BTreeSet<_> =
                    desired.values().map(|export| export.name.clone()).collect();
                let gone = peer.told.values().filter(|old| !names.contains(&old.name)).cloned();
                desired.extend(gone.map(|old| (old.handle, old)).collect::<Vec<_>>());
                peer.told.clone_from(&desired);
            }
            peer.exporter.set_exports(desired);
        }
    }

    /// What cluster `of` exports to cluster `to` once all state has converged.
    pub(crate) fn true_exports(&self, of: usize, to: usize) -> Exports {
        let catalog = &self.oracle.clusters[of].reference;
        if catalog.link_by_id(self.clusters[to].id).is_none() {
            return Exports::new();
        }
        let rows = |service: &ServiceRecord| {
            let of_cluster = self.workloads.values().filter(|workload| workload.cluster == of);
            let serving =
                of_cluster.filter(|workload| workload.row.service(&service.name).is_some());
            serving.map(|workload| workload.row.clone()).collect::<Vec<_>>()
        };
        sum_up(catalog, &self.clusters[to].name, |service| {
            summary_of(service, rows(service).iter())
        })
    }
}

fn exports(catalog: &Catalog, presence: &PresenceTracker, to: &ClusterName) -> Exports {
    sum_up(catalog, to, |service| {
        summary_of(service, presence.endpoints(&service.name).map(std::sync::Arc::as_ref))
    })
}

fn sum_up(
    catalog: &Catalog,
    to: &ClusterName,
    summary: impl Fn(&ServiceRecord) -> ExportSummary,
) -> BTreeMap<ServiceHandle, ExportSummary> {
    let services = catalog
        .exports_to(to)
        .filter_map(|export| Some((export.handle, catalog.service(&export.service)?)));
    let ready = services.filter(|(_, service)| !service.ports.is_empty());
    ready.map(|(handle, service)| (handle, ExportSummary { handle, ..summary(service) })).collect()
}

fn summary_of<'a>(
    service: &ServiceRecord,
    rows: impl Iterator<Item = &'a WorkloadRow>,
) -> ExportSummary {
    let mut healthy = 0;
    let mut total = 0;
    let mut localities: BTreeMap<Locality, u32> = BTreeMap::new();
    for row in rows {
        total += 1;
        healthy += u32::from(
            row.service(&service.name).is_some_and(|served| served.health == Health::Healthy),
        );
        *localities.entry(row.locality.clone()).or_default() += 1;
    }
    ExportSummary {
        name: service.name.clone(),
        handle: ServiceHandle(0),
        ports: service.ports.clone(),
        identities: service.identities.iter().cloned().collect(),
        healthy,
        total,
        localities: localities.into_iter().collect(),
    }
}
