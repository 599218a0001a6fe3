//! Builds the forwarder's tables from the catalog and presence.
//!
//! Presence events update workloads and services incrementally, and the catalog supplies the rest.
//! Both write while holding the workloads' lock, so the last write reflects the last read.

use super::resolver::{GatewayNameCache, GatewayReachability, RESOLVE_INTERVAL};
use super::service_index::collect_affected;
use super::{ClusterReplica, LiveWorkloads, ObservedAddrs};
use causeway_catalog::{Catalog, EventReplay, ExportRecord};
use causeway_forwarder::{
    Forwarder, ForwarderInputs, LinkRoute, LinkRouteMap, ServiceTargetMap, ServiceTargets,
    SiblingAddrs,
};
use causeway_model::{
    ClusterId, GatewayFacts, Health, HostPort, NodeId, Revision, ServiceHandle, ServiceName,
    WorkloadId,
};
use causeway_presence::{PresenceEvent, PresenceTracker, WorkloadRow};
use causeway_runtime::Tasks;
use causeway_store::Registry;
use rustc_hash::{FxHashMap, FxHashSet};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Catalog changes within this time are batched.
const UPDATE_DEBOUNCE: Duration = Duration::from_millis(5);
/// Maximum number of advertised addresses probed per gateway.
const MAX_ADDRESSES: usize = 8;
/// How often to check whether a gateway with a DNS name became unresponsive.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Responsive gateways of this and linked clusters, with their addresses.
type ResponsiveGateways = FxHashMap<(Option<ClusterId>, NodeId), SocketAddr>;

/// Writes the forwarder's tables.
#[derive(Clone)]
pub(super) struct ForwardingTableWriter {
    pub(super) replica: Arc<ClusterReplica>,
    pub(super) forwarder: Forwarder,
    pub(super) workloads: Arc<LiveWorkloads>,
    pub(super) addresses: Arc<ObservedAddrs>,
}

impl ForwardingTableWriter {
    /// Keeps the tables in sync with the catalog.
    pub(super) async fn run(self, tasks: Tasks) {
        let stop = tasks.token();
        let work = &self.addresses.tables_work;
        let resolver = GatewayNameCache::new(tasks, work.clone());
        let mut published = None;
        let mut exports = PublishedExports::default();
        loop {
            let catalog = self.replica.catalog();
            let known = (catalog.revision(), self.gateway_routes(&catalog, &resolver));
            if published.as_ref() != Some(&known) {
                let (links, siblings) = known.1.clone();
                self.publish(&catalog, links, siblings, &mut exports);
                published = Some(known);
            }
            tokio::select! {
                () = work.notified() => tokio::time::sleep(UPDATE_DEBOUNCE).await,
                () = self.forwarder.next_path_check(POLL_INTERVAL), if !resolver.is_empty() => {}
                () = tokio::time::sleep(RESOLVE_INTERVAL) => {}
                () = stop.cancelled() => return,
            }
        }
    }

    /// Applies presence events to the tables. The caller holds the workloads' lock.
    pub(super) fn apply_presence_events(
        &self,
        presence: &PresenceTracker,
        events: &[PresenceEvent],
    ) {
        if !events.is_empty() {
            let catalog = self.replica.catalog();
            let scope_of = |service: &ServiceName| {
                catalog.export_of(service).map(|export| export_scope(&catalog, export))
            };
            let avoided = evacuated_zones(&catalog);
            self.forwarder.update(|inputs| write(inputs, presence, scope_of, &avoided, events));
        }
    }

    fn gateway_routes(
        &self,
        catalog: &Catalog,
        resolver: &GatewayNameCache,
    ) -> (LinkRouteMap, SiblingAddrs) {
        let mut links = LinkRouteMap::default();
        let mut siblings = SiblingAddrs::default();
        let paths = self
            .forwarder
            .paths()
            .into_iter()
            .filter(|path| path.ports_alive > 0 && !path.is_return_path);
        let responsive: ResponsiveGateways =
            paths.map(|path| ((path.cluster, path.node), path.addr)).collect();
        let addrs_of = |gateway, advertised: &[HostPort]| {
            let responding = responsive.get(&gateway).copied();
            let reachability = match responding {
                Some(_) => GatewayReachability::Responsive,
                None => GatewayReachability::Unresponsive,
            };
            let addrs = resolver.lookup_all(advertised, reachability);
            probe_addrs(
                addrs,
                self.addresses.last_remote_addr(gateway).into_iter().chain(responding),
            )
        };
        for link in catalog.links() {
            let cluster = link.peer.id;
            let addrs = |gateway: &GatewayFacts| {
                let node = gateway.node;
                let addrs = addrs_of((Some(cluster), node), &gateway.link_addrs);
                addrs.into_iter().map(move |addr| (node, addr))
            };
            let gateways = link.gateways.values().flat_map(addrs).collect();
            let nodes = link.gateways.keys().copied().collect();
            links.insert(cluster, LinkRoute { key: link.key.0, gateways, nodes });
        }
        for gateway in
            self.replica.gateways().iter().filter(|gateway| gateway.node != self.replica.node.id())
        {
            siblings.insert(gateway.node, addrs_of((None, gateway.node), &gateway.cluster_addrs));
        }
        (links, siblings)
    }

    /// Writes the catalog to the tables. Workloads are only rewritten if the keys changed, because
    /// their tags derive from the keys.
    fn publish(
        &self,
        catalog: &Catalog,
        links: LinkRouteMap,
        siblings: SiblingAddrs,
        exports: &mut PublishedExports,
    ) {
        let keys = self.replica.cid_keys(catalog);
        let probe_keys = catalog
            .cluster()
            .map(|c| c.probe_keys.iter().map(|(&epoch, key)| (epoch, key.0)).collect());
        let table = self.workloads.read();
        self.forwarder.update(|inputs| {
            if inputs.set_keys(keys) {
                inputs.replace_workloads(workloads(&table.presence));
            }
            exports.write(&self.replica.registry, catalog, &table.presence, inputs);
            inputs.set_gateways(links, siblings);
            inputs.probe_keys = probe_keys.unwrap_or_default();
            inputs.populated = catalog.cluster().is_some();
        });
    }
}

/// A service's handle, and the clusters it is exported to.
type ExportScope = (ServiceHandle, FxHashSet<ClusterId>);

fn export_scope(catalog: &Catalog, export: &ExportRecord) -> ExportScope {
    let allowed = catalog.links().filter(|link| catalog.is_exported_over(export, link));
    (export.handle, allowed.map(|link| link.peer.id).collect())
}

/// Writes the current presence of everything the events name, so order and duplicates do not
/// matter.
fn write(
    inputs: &mut ForwarderInputs,
    presence: &PresenceTracker,
    offer: impl Fn(&ServiceName) -> Option<ExportScope>,
    avoided: &[String],
    events: &[PresenceEvent],
) {
    for event in events {
        match event {
            PresenceEvent::Up(workload)
            | PresenceEvent::Changed(workload)
            | PresenceEvent::Gone(workload) => {
                if presence.is_alive(*workload) {
                    // The other gateway is a fallback if this one reaches the workload too.
                    inputs.set_workload(*workload, presence.other_gateway_of(*workload));
                } else {
                    inputs.remove_workload(*workload);
                }
            }
            PresenceEvent::ServiceChanged(service) => {
                if let Some((handle, exported_to)) = offer(service) {
                    inputs.set_service(
                        handle,
                        service_route(presence, service, exported_to, avoided),
                    );
                }
            }
        }
    }
}

fn workloads(presence: &PresenceTracker) -> impl Iterator<Item = (WorkloadId, Option<NodeId>)> {
    presence
        .workloads()
        .map(|view| (view.row.workload, presence.other_gateway_of(view.row.workload)))
}

fn services(catalog: &Catalog, presence: &PresenceTracker, avoided: &[String]) -> ServiceTargetMap {
    let route = |export: &ExportRecord| {
        let (handle, exported_to) = export_scope(catalog, export);
        (handle, Arc::new(service_route(presence, &export.service, exported_to, avoided)))
    };
    catalog.exports().map(route).collect()
}

/// The zones of this cluster that are completely evacuated.
fn evacuated_zones(catalog: &Catalog) -> Vec<String> {
    let shares = catalog.cluster().into_iter().flat_map(|own| catalog.evacuated(&own.facts.name));
    shares.filter(|share| share.percent == 100).filter_map(|share| share.zone).collect()
}

/// The endpoints for first contact, outside the `avoided` zones if there are any.
fn service_route(
    presence: &PresenceTracker,
    service: &ServiceName,
    exported_to: FxHashSet<ClusterId>,
    avoided: &[String],
) -> ServiceTargets {
    let healthy = |row: &&Arc<WorkloadRow>| {
        row.service(service).is_some_and(|served| served.health == Health::Healthy)
    };
    let rows = || presence.endpoints(service).filter(healthy);
    let is_avoided = |row: &WorkloadRow| avoided.contains(&row.locality.zone);
    let has_no_other = rows().all(|row| is_avoided(row));
    let endpoints =
        rows().filter(|row| has_no_other || !is_avoided(row)).map(|row| row.workload).collect();
    ServiceTargets { endpoints, exported_to }
}

/// The distinct addresses to probe: the first few advertised ones and all `others`. These include
/// the address that currently responds, so it stays in use until a new one does.
fn probe_addrs(
    advertised: Vec<SocketAddr>,
    others: impl IntoIterator<Item = SocketAddr>,
) -> Vec<SocketAddr> {
    let mut seen = FxHashSet::default();
    let mut addrs: Vec<SocketAddr> =
        advertised.into_iter().filter(|addr| seen.insert(*addr)).take(MAX_ADDRESSES).collect();
    for other in others {
        if !addrs.contains(&other) {
            addrs.push(other);
        }
    }
    addrs
}

/// The exports last written to the tables.
#[derive(Debug, Default)]
struct PublishedExports {
    /// Their catalog revision.
    at: Option<Revision>,
    handles: FxHashMap<ServiceName, ServiceHandle>,
    avoided: Vec<String>,
}

impl PublishedExports {
    /// Writes the exports that changed since the last call, or all of them if a link changed.
    fn write(
        &mut self,
        registry: &Registry,
        catalog: &Catalog,
        presence: &PresenceTracker,
        inputs: &mut ForwarderInputs,
    ) {
        let events = match self.at.replace(catalog.revision()) {
            Some(at) if at == catalog.revision() => return,
            Some(at) => registry.events_since(at),
            None => EventReplay::Snapshot,
        };
        let before = std::mem::replace(&mut self.avoided, evacuated_zones(catalog));
        let changed = if before == self.avoided { changed_services(events) } else { None };
        let Some(changed) = changed else {
            self.handles =
                catalog.exports().map(|export| (export.service.clone(), export.handle)).collect();
            return inputs.replace_services(services(catalog, presence, &self.avoided));
        };
        for name in changed {
            let export = catalog.export_of(&name);
            let old = match export {
                Some(export) => self.handles.insert(name.clone(), export.handle),
                None => self.handles.remove(&name),
            };
            if let Some(old) = old.filter(|old| export.is_none_or(|export| export.handle != *old)) {
                inputs.remove_service(old);
            }
            if let Some((handle, exported_to)) = export.map(|export| export_scope(catalog, export))
            {
                inputs.set_service(
                    handle,
                    service_route(presence, &name, exported_to, &self.avoided),
                );
            }
        }
    }
}

/// The services that `events` name, or `None` if any service may have changed.
fn changed_services(events: EventReplay) -> Option<BTreeSet<ServiceName>> {
    let EventReplay::Deltas(events) = events else { return None };
    let mut services = Vec::new();
    let any = collect_affected(events.into_iter().map(|(_, event)| event), &mut services);
    (!any).then(|| services.into_iter().collect())
}

#[cfg(test)]
mod tests;
