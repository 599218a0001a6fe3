//! Applies the platform's readiness, topology and egress rules to the view of a service.
//!
//! Between two instances, the server enforces the client's egress rules. Hosts and other clusters
//! do not know them, so they are left out of the client's view instead.

use super::{EndpointAttributes, LocalEndpoint};
use crate::state::name_scope;
use crate::state::platform::PlatformTable;
use causeway_catalog::Catalog;
use causeway_inventory::{
    Inventory, LocalCandidate, NamedInstance, NetworkAccess, select_endpoints,
};
use causeway_model::{EvacuatedShares, Health, PortSet, ServiceName};
use causeway_presence::{PresenceTracker, WorkloadRow};
use causeway_wire::addresses::BalancingRules;
use causeway_wire::view::ServiceView;

type LocalEndpoints<'a> = Vec<(EndpointAttributes, LocalEndpoint<'a>)>;

/// The rules for one client of one service.
pub(super) struct PlatformRules<'a> {
    inventory: &'a Inventory,
    /// Changes with the inventory.
    pub(super) version: u64,
    name: &'a ServiceName,
    client: Option<&'a NamedInstance>,
    /// The client's network policies, if they restrict its calls.
    egress: Option<NetworkAccess<'a>>,
    /// What is left for the client's sidecar to do.
    pub(super) balancing: BalancingRules,
}

impl<'a> PlatformRules<'a> {
    /// `None` without a platform.
    pub(super) fn new(
        table: &'a PlatformTable,
        name: &'a ServiceName,
        client: Option<&str>,
    ) -> Option<Self> {
        let inventory = &table.platform.as_ref()?.inventory;
        let client = client.and_then(|client| inventory.instance(client));
        let egress = client.map(|instance| NetworkAccess { inventory, instance });
        let service = if client.is_some() { inventory.service(name) } else { None };
        let balancing = BalancingRules {
            ignores_zones: service.is_some(),
            affinity_seconds: service.map_or(0, |service| service.affinity_seconds),
            is_restricted: false,
        };
        let egress = egress.filter(|egress| egress.is_egress_enforced());
        Some(Self { inventory, version: table.version, name, client, egress, balancing })
    }

    /// Whether [`Self::restrict_local`] depends on the client's node or network policies.
    pub(super) fn is_client_specific(&self) -> bool {
        let service = self.inventory.service(self.name);
        self.egress.is_some()
            || service.is_some_and(|service| service.node_local || !service.hints.is_empty())
    }

    /// Whether calls may not leave the client's node.
    pub(super) fn is_node_local(&self) -> bool {
        self.inventory
            .service(self.name)
            .is_some_and(|service| service.meshed && service.node_local)
    }

    /// Like [`Self::restrict_local`]. If topology hints lead only to evacuated zones, the sidecar
    /// gets all zones instead, and prefers its own for the calls that have not moved yet.
    pub(super) fn restrict_evacuated<'e>(
        &mut self,
        all: LocalEndpoints<'e>,
        evacuated: &EvacuatedShares,
    ) -> LocalEndpoints<'e> {
        let has_hints =
            self.inventory.service(self.name).is_some_and(|service| !service.hints.is_empty());
        if evacuated.is_empty() || !has_hints || self.is_node_local() {
            return self.restrict_local(all);
        }
        let hinted = self.restrict_local(all.clone());
        if hinted.iter().any(|(_, (health, row))| {
            *health == Health::Healthy
                && !evacuated.avoids(Some(&row.locality.zone), EvacuatedShares::FIRST_DRAW)
        }) {
            return hinted;
        }
        self.client = None;
        self.balancing.ignores_zones = false;
        self.restrict_local(all)
    }

    /// The endpoints of this cluster that the client may use.
    pub(super) fn restrict_local<'e>(&mut self, all: LocalEndpoints<'e>) -> LocalEndpoints<'e> {
        let mut candidates = Vec::with_capacity(all.len());
        for (attributes, (health, row)) in all {
            let instance = self.inventory.confirm(&row.identity, row.addresses());
            if instance.is_some() || self.may_call_host(row) {
                candidates.push(LocalCandidate { instance, health, endpoint: (attributes, row) });
            } else {
                self.balancing.is_restricted = true;
            }
        }
        if let Some(service) = self.inventory.service(self.name) {
            select_endpoints(self.inventory, service, self.client, &mut candidates);
        }
        let endpoints =
            candidates.into_iter().map(|LocalCandidate { health, endpoint, .. }| {
                let (attributes, row) = endpoint;
                let distance = if self.balancing.ignores_zones { 0 } else { attributes.distance };
                (EndpointAttributes { health, distance, ..attributes }, (health, row))
            });
        endpoints.collect()
    }

    /// Like [`Self::restrict_local`]. Pods that only their own names lead to stay, as unhealthy.
    pub(super) fn restrict_silent(&self, all: &mut Vec<LocalEndpoint<'_>>) {
        let instance = |row: &WorkloadRow| self.inventory.confirm(&row.identity, row.addresses());
        all.retain(|(_, row)| instance(row).is_some() || self.may_call_host(row));
        let Some(service) = self.inventory.service(self.name) else { return };
        let candidates = all.iter().map(|&(health, row)| LocalCandidate {
            instance: instance(row),
            health,
            endpoint: row.workload,
        });
        let mut selected: Vec<_> = candidates.collect();
        select_endpoints(self.inventory, service, self.client, &mut selected);
        for (health, row) in all {
            if selected.iter().all(|one| one.endpoint != row.workload) {
                *health = Health::Unhealthy;
            }
        }
    }

    /// An endpoint is offered for all ports or none, so all must be allowed.
    fn may_call_host(&self, row: &WorkloadRow) -> bool {
        let Some(egress) = self.egress else { return true };
        let allowed = egress.to_host(&row.addresses().collect::<Vec<_>>());
        let mut ports = row.service(self.name).into_iter().flat_map(|served| served.ports.iter());
        ports.all(|port| allowed.contains(port.key()))
    }

    /// Removes the endpoints of this cluster's named hosts that the client may not call.
    pub(super) fn restrict_named_hosts(&self, presence: &PresenceTracker, view: &mut ServiceView) {
        let own = view.offers.iter_mut().filter(|offer| offer.handle.is_none());
        for host in own.flat_map(|offer| &mut offer.listing.members).filter(|one| !one.is_pod) {
            host.endpoint.take_if(|endpoint| {
                !presence.get(endpoint.instance).is_some_and(|one| self.may_call_host(one.row))
            });
        }
    }

    /// Removes what the client may not call in other clusters.
    pub(super) fn restrict_remote(&mut self, catalog: &Catalog, view: &mut ServiceView) {
        let platform = self.inventory.service(self.name);
        for offer in view.offers.iter_mut().filter(|offer| offer.handle.is_some()) {
            offer.scope = name_scope::of_import(catalog, self.name, platform);
        }
        let Some(allowed) = self.egress.map(NetworkAccess::to_remote) else { return };
        for offer in view.offers.iter_mut().filter(|offer| offer.handle.is_some()) {
            let (open, closed): (Vec<_>, Vec<_>) =
                offer.ports.iter().partition(|port| allowed.contains(port.key()));
            self.balancing.is_restricted |= !closed.is_empty();
            if open.is_empty() {
                // With its ports the name still resolves, and calls fail with a reason.
                offer.healthy = 0;
                offer.has_silent = false;
                offer.endpoints.clear();
                offer.listing.is_denied = true;
            } else {
                offer.ports = PortSet::try_from(open).unwrap_or_default();
            }
        }
    }
}
