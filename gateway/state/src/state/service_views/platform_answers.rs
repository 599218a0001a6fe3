//! Answers a sidecar's questions about addresses.

use super::silent_sidecars::may_lack_policy;
use super::{ServiceViews, endpoint_views};
use crate::state::assignments::AssignmentTable;
use crate::state::platform::{PlatformState, runs_in};
use crate::state::{ClusterReplica, LiveWorkloads};
use causeway_catalog::Catalog;
use causeway_inventory::{AddressOwners, NamedInstance, NetworkAccess};
use causeway_model::{
    Defaults, Health, Locality, Protocol, ServiceName, ServicePort, SpiffeId, Transport,
};
use causeway_presence::{PresenceTracker, WorkloadRow};
use causeway_wire::addresses::{
    AddressAnswer, AddressListing, AddressQuery, AddressSummary, InstanceTarget, Placement,
};
use causeway_wire::control::{AssignedPort, MAX_SERVED};
use causeway_wire::view::EndpointView;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

/// The platform as one sidecar sees it.
pub struct PlatformView<'a> {
    replica: &'a ClusterReplica,
    workloads: &'a LiveWorkloads,
    presence: &'a PresenceTracker,
    assignments: &'a AssignmentTable,
    platform: &'a PlatformState,
    catalog: Arc<Catalog>,
    /// The sidecar's instance, if the platform knows it.
    own: Option<NetworkAccess<'a>>,
}

impl PlatformView<'_> {
    /// Calls `read` for the sidecar with `identity` that runs as `instance`. Returns `None` if this
    /// gateway has no inventory. Locks the workloads and the platform.
    pub fn read<T>(
        views: &ServiceViews,
        instance: &str,
        identity: &SpiffeId,
        read: impl FnOnce(&PlatformView<'_>) -> T,
    ) -> Option<T> {
        let workloads = views.workloads.read();
        let table = views.platform.read();
        let platform = table.platform.as_ref()?;
        let inventory = &platform.inventory;
        let own = inventory.instance(instance).filter(|own| own.identity == *identity);
        let own = own.map(|instance| NetworkAccess { inventory, instance });
        let replica = &*views.replica;
        let catalog = views.replica.catalog();
        let presence = &workloads.presence;
        let assignments = &table.assignments;
        let workloads = &*views.workloads;
        let view =
            PlatformView { replica, workloads, presence, assignments, platform, catalog, own };
        Some(read(&view))
    }

    /// The platform's revision.
    pub fn revision(&self) -> u64 {
        self.assignments.revision()
    }

    /// Which addresses are in the mesh.
    pub fn summary(&self) -> &AddressSummary {
        self.platform.inventory.summary()
    }

    /// The ports of instances at which connections are refused.
    pub fn closed_sockets(&self) -> Arc<BTreeSet<SocketAddr>> {
        match self.catalog.defaults() {
            Defaults::V0_2 => Arc::default(),
            Defaults::V0_3 => Arc::clone(&self.platform.closed.all),
        }
    }

    /// What the platform says about the sidecar's instance, if it knows it.
    pub fn placement(&self) -> Option<Placement> {
        let own = self.own?;
        let locality = |zone: &str| Locality {
            region: self.replica.node.locality().region.clone(),
            zone: zone.to_owned(),
        };
        Some(Placement {
            revision: self.revision(),
            locality: own.inventory.zone(own.instance).map(locality),
            network_policies: own.inbound_mode(),
            remote_callers: own.remote_callers(),
            restricts_egress: own.is_egress_enforced(),
            member_of: own
                .inventory
                .memberships(&own.instance.name)
                .take(MAX_SERVED)
                .cloned()
                .collect(),
        })
    }

    /// Whether enforced egress rules may apply to an instance with `identity`.
    pub fn may_restrict_egress(&self, identity: &SpiffeId) -> bool {
        let inventory = &self.platform.inventory;
        inventory.enforces_network_policies() && inventory.has_egress_rules(identity)
    }

    /// The answer to `query`; `None` while there is none.
    pub fn answer(&self, query: &AddressQuery) -> Option<AddressAnswer> {
        match query {
            // Without the controller, a new service could have the address unnoticed.
            AddressQuery::Destination(addr)
                if self.summary().listing(*addr) == AddressListing::Unassigned
                    && !self.assignments.is_fresh(Instant::now()) =>
            {
                None
            }
            AddressQuery::Destination(addr) => Some(self.destination(*addr)),
            AddressQuery::Caller { identity, ip } => {
                Some(AddressAnswer::Caller(self.own?.caller(identity, *ip)))
            }
        }
    }

    fn destination(&self, addr: SocketAddr) -> AddressAnswer {
        let instances = match self.platform.inventory.owners(addr) {
            AddressOwners::Service(name, port) => {
                return AddressAnswer::Service { name: name.clone(), port };
            }
            AddressOwners::Instances(instances) => instances,
        };
        let running = instances
            .into_iter()
            .map(|(one, port)| (one, port, self.platform.sidecar_of(one, self.presence)));
        let Some((instance, port, row)) =
            running.max_by_key(|(.., row)| row.map(|row| row.attached))
        else {
            return AddressAnswer::Outside;
        };
        let Some(target) = self.target(instance, row, port) else {
            return AddressAnswer::Outside;
        };
        // A client that dials an instance ignores its readiness.
        let endpoint = row.map(|row| (Health::Healthy, row)).into_iter().collect();
        let endpoint = endpoint_views(&self.replica.cid_keys(&self.catalog), endpoint).pop();
        let silent = if row.is_none() { self.silent_sidecar(instance) } else { None };
        AddressAnswer::Instance { target, endpoint, silent }
    }

    fn silent_sidecar(&self, instance: &NamedInstance) -> Option<EndpointView> {
        let keys = self.replica.cid_keys(&self.catalog);
        let deaths = self.workloads.deaths.lock();
        let addresses = instance.platform.addresses.iter();
        let mut claims = addresses.filter_map(|ip| deaths.silent_workload_at(*ip));
        let silent = claims.find(|silent| runs_in(silent.row, instance))?;
        if may_lack_policy(&silent, &self.catalog, Some(&self.platform.inventory)) {
            return None;
        }
        endpoint_views(&keys, vec![(Health::Healthy, silent.row)]).pop()
    }

    /// How to call the application's TCP `port`; `None` if its sidecar cannot accept that.
    fn target(
        &self,
        instance: &NamedInstance,
        row: Option<&Arc<WorkloadRow>>,
        port: u16,
    ) -> Option<InstanceTarget> {
        let target = |service: ServiceName, port| {
            let platform = self.platform.inventory.service(&service);
            let has_routes = platform.is_some_and(|platform| platform.addresses.is_empty());
            InstanceTarget { identity: instance.identity.clone(), service, port, has_routes }
        };
        let leads_there = |assigned: &&AssignedPort| {
            assigned.target.port() == port
                && assigned.target.ip().is_loopback()
                && assigned.port.protocol.transport() == Transport::Tcp
        };
        let accepts_any_port = instance.platform.accepts_any_port;
        let is_served = |name| row.is_some_and(|row| row.service(name).is_some());
        let assigned = self.assignments.last_services(&instance.name).iter();
        let declared = assigned.clone().flat_map(|service| &service.ports).find(leads_there);
        let protocol = declared.map_or(Protocol::Tcp, |declared| declared.port.protocol);
        let usable = assigned.filter(|service| is_served(&service.name) || !accepts_any_port);
        let services = usable.filter_map(|service| {
            Some(target(service.name.clone(), service.ports.iter().find(leads_there)?.port))
        });
        // The names of a service without an address lead here, so its rules come first.
        let has_policy = |name: &_| self.catalog.access_policies_of(name).next().is_some();
        services.min_by_key(|one| (!one.has_routes, !has_policy(&one.service))).or_else(|| {
            let name = ServiceName::workload_ports(instance.platform.namespace.clone());
            accepts_any_port.then(|| target(name, ServicePort { port, protocol }))
        })
    }
}
