//! The store's values, in the form in which the rest of the sidecar watches them.

use crate::access_policies::ServedPolicies;
use crate::client::addresses::PlacementStatus;
use crate::config::SharedEgressPolicies;
use crate::routes::RouteCache;
use crate::store::{AssignmentHistory, ConfigStore};
use crate::sync::send_if_changed;
use causeway_model::ingress::IngressEntries;
use causeway_model::{Defaults, GatewayFacts, Revision, ServiceName, TrustDomain};
use causeway_wire::control::{Assigned, ServiceAccess};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;

/// The trust domains that each service is exported to. A missing service is not exported.
pub type ExportedDomains = Arc<BTreeMap<ServiceName, BTreeSet<TrustDomain>>>;

/// The access policies of each backend, with the revision at which they arrived.
pub type BackendPolicies = BTreeMap<ServiceName, (Revision, ServiceAccess)>;

/// One channel per kind, so that a change wakes only those who use it.
pub(in crate::client) struct Published {
    pub(in crate::client) gateways: watch::Sender<Arc<Vec<GatewayFacts>>>,
    pub(in crate::client) defaults: watch::Sender<Defaults>,
    pub(in crate::client) egress: SharedEgressPolicies,
    pub(in crate::client) access: watch::Sender<Arc<ServedPolicies>>,
    pub(in crate::client) backend_access: watch::Sender<BackendPolicies>,
    pub(in crate::client) exports: watch::Sender<ExportedDomains>,
    pub(in crate::client) routes: watch::Sender<Arc<RouteCache>>,
    pub(in crate::client) assigned: watch::Sender<Option<Arc<Assigned>>>,
    pub(in crate::client) history: watch::Sender<Arc<AssignmentHistory>>,
    pub(in crate::client) placement: watch::Sender<PlacementStatus>,
    pub(in crate::client) ingress: watch::Sender<Option<Arc<IngressEntries>>>,
}

impl Published {
    /// Publishes a store that was just restored.
    pub(in crate::client) fn new(store: &ConfigStore, egress: SharedEgressPolicies) -> Self {
        send_if_changed(&egress, store.egress.value().clone());
        let published = Self {
            gateways: watch::Sender::new(Arc::clone(store.gateways.value())),
            defaults: watch::Sender::new(*store.defaults.value()),
            egress,
            access: watch::Sender::default(),
            backend_access: watch::Sender::default(),
            exports: watch::Sender::default(),
            routes: watch::Sender::default(),
            assigned: watch::Sender::default(),
            history: watch::Sender::default(),
            placement: watch::Sender::new(PlacementStatus::Pending),
            ingress: watch::Sender::default(),
        };
        published.send_access(store);
        published.send_all_routes(store);
        published.send_platform(store);
        published
    }

    /// Returns whether anything changed.
    pub(super) fn send_access(&self, store: &ConfigStore) -> bool {
        send_if_changed(&self.access, Arc::new(ServedPolicies::from_table(&store.access)))
    }

    pub(super) fn send_exports(&self, store: &ConfigStore) {
        let exports = store.exports.iter().map(|(name, held)| (name.clone(), held.value().clone()));
        send_if_changed(&self.exports, Arc::new(exports.collect()));
    }

    pub(super) fn send_backend_access(&self, store: &ConfigStore, service: &ServiceName) {
        let Some(held) = store.backend_access.get(service) else { return };
        let access = held.value().as_ref();
        let revision = held.revision_in(store.incarnations.current()).unwrap_or_default();
        self.backend_access.send_if_modified(|all| {
            let is_new = all.get(service).is_none_or(|(_, known)| known != access);
            if is_new {
                all.insert(service.clone(), (revision, access.clone()));
            }
            is_new
        });
    }

    /// Returns whether anything changed.
    pub(super) fn send_routes(&self, store: &ConfigStore, service: &ServiceName) -> bool {
        let Some(held) = store.routes.get(service) else { return false };
        let routes = Arc::clone(held.value());
        self.routes.send_if_modified(|known| Arc::make_mut(known).set(service, routes))
    }

    pub(super) fn send_all_routes(&self, store: &ConfigStore) {
        let routes = store.routes.iter().map(|(name, held)| (name, held.value()));
        send_if_changed(&self.routes, Arc::new(RouteCache::collect(routes)));
    }

    pub(super) fn send_platform(&self, store: &ConfigStore) {
        send_if_changed(&self.history, Arc::clone(&store.history));
        send_if_changed(&self.assigned, store.assigned.value().cloned());
        send_if_changed(&self.ingress, store.ingress.value().cloned());
        if let Some(placement) = store.placement.value() {
            send_if_changed(&self.placement, PlacementStatus::Known(placement.clone()));
        }
    }
}
