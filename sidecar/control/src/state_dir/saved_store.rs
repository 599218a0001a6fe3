//! Converts between the configuration store and the state file.
//!
//! The fields that earlier releases know keep their meaning, with revision 0 for a value from a
//! replaced incarnation. Everything else is in [`SavedStore`], which they ignore and drop.

use super::{SavedAddresses, StateSnapshot};
use crate::access_policies::ServedPolicies;
use crate::routes::RouteCache;
use crate::store::{
    AssignmentHistory, ConfigStore, Incarnations, PlatformValue, ServiceTable, Versioned,
};
use causeway_identity::TrustBundle;
use causeway_model::{
    ClusterFacts, Defaults, Revision, ServiceName, TrustDomain, Version, Vip, VipName,
};
use causeway_wire::addresses::{AddressSummary, Placement};
use causeway_wire::control::{Assigned, EgressPolicies, ServiceAccess};
use causeway_wire::view::ServiceView;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The parts of the store that have no field of their own in the state file. The entries of an
/// ingress are not saved, because they contain private keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedStore {
    incarnations: Incarnations,
    defaults: Versioned<Defaults>,
    access: ServiceTable<Arc<ServiceAccess>>,
    backend_access: ServiceTable<Arc<ServiceAccess>>,
    exports: ServiceTable<BTreeSet<TrustDomain>>,
    /// Includes the services without routes.
    route_revisions: BTreeMap<ServiceName, Revision>,
    assignment_history: Arc<AssignmentHistory>,
}

/// The saved state that has no versions.
#[derive(Clone, Debug, Default)]
pub(crate) struct SavedLookups {
    pub(crate) services: Vec<ServiceView>,
    pub(crate) vips: Vec<(VipName, Vip)>,
    pub(crate) summary: Option<AddressSummary>,
}

impl StateSnapshot {
    /// The state to save. Access policies, exports and routes from a replaced incarnation are left
    /// out.
    pub(crate) fn new(
        cluster: ClusterFacts,
        bundles: Vec<TrustBundle>,
        store: &ConfigStore,
        lookups: SavedLookups,
    ) -> Self {
        let current = store.incarnations.current();
        let access = store.access.only_from(current);
        let newest_access = access.iter().filter_map(|(_, held)| held.revision_in(current)).max();
        let routes = store.routes.only_from(current);
        let route_revisions = routes
            .iter()
            .filter_map(|(service, held)| Some((service.clone(), held.revision_in(current)?)));
        let egress = store.egress.value().as_deref().map(|egress| EgressPolicies {
            revision: store.egress.revision_in(current).unwrap_or_default(),
            ..egress.clone()
        });
        let assigned = store.assigned.value().map(|assigned| Assigned {
            revision: store.assigned.revision_in(current).unwrap_or_default().0,
            ..Assigned::clone(assigned)
        });
        let placement = store.placement.value().map(|placement| Placement {
            revision: store.placement.revision_in(current).unwrap_or_default().0,
            ..placement.clone()
        });
        Self {
            cluster,
            bundles,
            trust: store.trust_revision(),
            gateways: store.gateways.value().to_vec(),
            services: lookups.services,
            access: ServedPolicies {
                revision: newest_access.unwrap_or_default(),
                ..ServedPolicies::from_table(&access)
            },
            routes: RouteCache::collect(routes.iter().map(|(name, held)| (name, held.value()))),
            assigned: assigned.map(Arc::new),
            vips: lookups.vips,
            addresses: SavedAddresses { summary: lookups.summary, placement },
            egress: egress.map(Arc::new),
            store: SavedStore {
                incarnations: store.incarnations.clone(),
                defaults: store.defaults.clone(),
                access,
                backend_access: store.backend_access.only_from(current),
                exports: store.exports.only_from(current),
                route_revisions: route_revisions.collect(),
                assignment_history: Arc::clone(&store.history),
            },
        }
    }

    /// The store as it was saved. Exports and the policies of backends are inactive.
    pub(crate) fn into_store(self) -> (ConfigStore, SavedLookups) {
        let mut saved = self.store;
        saved.incarnations.add_gateways(&self.gateways);
        let incarnation = saved.incarnations.current();
        let version = |revision| Version { incarnation, revision };
        let mut store = ConfigStore {
            incarnations: saved.incarnations,
            gateways: Versioned::new(version(Revision::default()), Arc::new(self.gateways)),
            trust: Versioned::new(version(self.trust), ()),
            defaults: saved.defaults,
            access: saved.access,
            backend_access: saved.backend_access,
            exports: saved.exports,
            history: saved.assignment_history,
            ..ConfigStore::default()
        };
        for (service, access) in self.access.services {
            store.access.restore(service, Versioned::new(version(self.access.revision), access));
        }
        for (service, routes) in self.routes.iter() {
            // earlier releases saved no revision, but it is at least this one
            let created = routes.iter().map(|route| route.created).max().unwrap_or_default();
            saved.route_revisions.entry(service.clone()).or_insert(created);
        }
        for (service, revision) in saved.route_revisions {
            let routes = self.routes.get(&service).cloned().unwrap_or_default();
            store.routes.restore(service, Versioned::new(version(revision), routes));
        }
        if let Some(mut egress) = self.egress {
            let revision = std::mem::take(&mut Arc::make_mut(&mut egress).revision);
            store.egress = Versioned::new(version(revision), Some(egress));
        }
        if let Some(mut assigned) = self.assigned {
            let revision = Revision(std::mem::take(&mut Arc::make_mut(&mut assigned).revision));
            store.assigned = PlatformValue::restore(version(revision), assigned);
            store.record_assignment();
        }
        if let Some(mut placement) = self.addresses.placement {
            let revision = Revision(std::mem::take(&mut placement.revision));
            store.placement = PlatformValue::restore(version(revision), placement);
        }
        let summary = self.addresses.summary;
        (store, SavedLookups { services: self.services, vips: self.vips, summary })
    }

    /// Drops the routes with their revisions, which alone would mean that there are none.
    pub(super) fn drop_routes(&mut self) {
        self.routes = RouteCache::default();
        self.store.route_revisions.clear();
    }

    /// A copy without the parts that grow with the number of services in use.
    pub(super) fn without_services(&self) -> Self {
        let mut smaller = self.clone();
        smaller.services.clear();
        smaller.store.access = ServiceTable::default();
        smaller.store.backend_access = ServiceTable::default();
        smaller.drop_routes();
        smaller
    }
}
