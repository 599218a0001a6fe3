//! Assembles the configuration messages of one session into complete values for the store.

use super::configuration::InvalidMessage;
use super::shared_state::ClientState;
use crate::routes::{CachedRoute, RouteUpdateError, parse_routes};
use crate::store::{GatewayOrigin, IncarnationError, ReceivedPolicies, Source};
use crate::trust_bundles::PendingBundles;
use causeway_model::ingress::{self, IngressEntries, MAX_TOTAL_BYTES};
use causeway_model::{Defaults, Revision, ServiceName};
use causeway_wire::control::{
    ACCESS_POLICIES, AccessKnown, ClusterDefaults, EgressPolicies, ExportedTo, INCARNATIONS,
    IngressUpdate, MAX_SERVED, MAX_SUBSCRIPTIONS, MESH_EDGES, RoutesKnown, RunsAs, ServiceAccess,
    ToGateway, ToSidecar,
};
use causeway_wire::view::ServiceRoutes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

/// What one gateway has sent so far. Gateways only send what has changed since.
pub(super) struct ConfigurationFeed {
    shared: Arc<ClientState>,
    source: Source,
    /// The gateway's protocol version.
    pub(super) protocol: u16,
    is_registered: bool,
    has_assigned: bool,
    /// Exports received before the registration was accepted.
    early_exports: Option<ExportedTo>,
    bundles: PendingBundles,
    policies: ReceivedPolicies,
    routes: BTreeMap<ServiceName, Arc<Vec<CachedRoute>>>,
    ingress: Arc<IngressEntries>,
}

impl ConfigurationFeed {
    /// Starts a session with the gateway `origin`.
    pub(super) fn open(
        shared: Arc<ClientState>,
        origin: &GatewayOrigin,
        protocol: u16,
    ) -> Result<Self, IncarnationError> {
        let source = shared.config.source(origin)?;
        tracing::debug!(incarnation = %source.incarnation, protocol, "following a gateway");
        shared.on_session_opened(origin.node, protocol);
        Ok(Self {
            shared,
            source,
            protocol,
            is_registered: false,
            has_assigned: false,
            early_exports: None,
            bundles: PendingBundles::default(),
            policies: ReceivedPolicies::default(),
            routes: BTreeMap::new(),
            ingress: Arc::default(),
        })
    }

    /// Whether the sidecar has moved to another incarnation since the session began.
    pub(super) fn is_replaced(&self) -> bool {
        self.shared.config.read(|store| store.incarnations.current()) != self.source.incarnation
    }

    /// What to send to a gateway that is behind the store.
    pub(super) fn lag_reports(&self, now: Instant) -> Vec<ToGateway> {
        let mut reports = Vec::new();
        self.shared.config.read(|store| {
            if self.source.incarnation != store.incarnations.current() {
                return;
            }
            if self.protocol >= INCARNATIONS {
                reports.extend(self.policies.newer_in(store).map(ToGateway::from));
            }
            // the gateway then repeats its assignment, if its controller responds
            let is_dropped =
                self.has_assigned && !store.assigned.is_reported_by(self.source.gateway);
            if (is_dropped || store.assigned.is_expired(now))
                && let Some(instance) = self.shared.workload.instance.clone()
            {
                reports.push(RunsAs { instance }.into());
            }
        });
        reports
    }

    /// Applies a message. One that is merely outdated is not an error.
    pub(super) fn handle(
        &mut self,
        message: ToSidecar,
        now: Instant,
    ) -> Result<(), InvalidMessage> {
        let ClientState { config, workload, addresses, .. } = &*self.shared;
        let source = self.source;
        config.read(|store| self.policies.compare(&message, store));
        match message {
            ToSidecar::Registered(_) => self.on_registered()?,
            ToSidecar::Gateways(received) => config.update_gateways(source, received.gateways)?,
            ToSidecar::Keys(received) => config.update_keys(source, &received)?,
            ToSidecar::Defaults(received) => config.update_defaults(source, &received),
            ToSidecar::Egress(received) => {
                self.policies.egress = Some(received.clone());
                config.update_egress(source, received);
            }
            ToSidecar::Bundle(received) => {
                if !self.bundles.insert(received.bundle) {
                    return Err(InvalidMessage::Count("trust bundles"));
                }
            }
            ToSidecar::Bundles(received) => {
                config.update_trust(source, &received, &self.bundles)?;
                self.bundles.clear();
                self.policies.trust_revision = Some(received.revision);
            }
            ToSidecar::ServiceAccess(received) => self.add_access(received)?,
            ToSidecar::AccessKnown(received) => self.commit_access(&received),
            ToSidecar::OutdatedPolicies(received) => {
                self.policies.outdated = received.services.into_iter().collect();
            }
            ToSidecar::UnknownRevision(received) => {
                self.policies.ignored_for = Revision::default();
                config.forget_revision(source, received.revision);
            }
            ToSidecar::BackendAccess(received) => config.update_backend_access(source, received)?,
            // the gateway does not know the served services yet
            ToSidecar::ExportedTo(received) if !self.is_registered => {
                self.early_exports = Some(received);
            }
            ToSidecar::ExportedTo(received) => {
                config.update_exports(source, received, &workload.served())?;
            }
            ToSidecar::ServiceRoutes(received) => {
                let service = received.service.clone();
                self.update_routes(received).inspect_err(|error| {
                    tracing::warn!(
                        %service, gateway = %source.gateway, %error,
                        "rejected a route update for a service"
                    );
                })?;
            }
            ToSidecar::RoutesKnown(received) => self.confirm_routes(&received)?,
            ToSidecar::Assigned(received) if workload.instance.is_some() => {
                self.has_assigned = true;
                config.update_assigned(source, received, now);
            }
            ToSidecar::Placement(received) => {
                config.update_placement(source, received, now);
                self.shared.describe_workload();
            }
            ToSidecar::Ingress(received) => self.update_ingress(received, now)?,
            ToSidecar::AddressIs(received) => {
                let revision = Revision(received.revision);
                let delivery = config.read(|store| store.delivery(source, revision));
                addresses.update_answer(delivery, received, now);
            }
            _ => return Err(InvalidMessage::Unexpected),
        }
        Ok(())
    }

    /// Fills in the kinds that the gateway's release does not have. Its registry cannot contain
    /// them. They get revision 0, so anything that another gateway has sent wins.
    fn on_registered(&mut self) -> Result<(), InvalidMessage> {
        self.is_registered = true;
        let config = &self.shared.config;
        let served = self.shared.workload.served();
        let revision = Revision::default();
        if self.protocol < INCARNATIONS {
            let defaults = Defaults::default();
            config.update_defaults(self.source, &ClusterDefaults { revision, defaults });
        }
        if self.protocol < MESH_EDGES {
            config.update_egress(self.source, EgressPolicies::default());
        }
        if self.protocol < ACCESS_POLICIES && !self.has_received_policies() {
            let open = served.iter().map(|service| (service.clone(), without_policies(service)));
            self.policies.access = open.collect();
            config.update_access(self.source, revision, &self.policies, &served);
        }
        match self.early_exports.take() {
            Some(exports) => config.update_exports(self.source, exports, &served),
            None => Ok(()),
        }
    }

    /// Whether any gateway of this incarnation has sent access policies.
    fn has_received_policies(&self) -> bool {
        self.shared.config.read(|store| {
            let all = store.access.iter();
            let newest =
                all.filter_map(|(_, held)| held.revision_in(self.source.incarnation)).max();
            newest > Some(Revision::default())
        })
    }

    fn add_access(&mut self, access: ServiceAccess) -> Result<(), InvalidMessage> {
        // until the commit, old and new services add up
        if self.policies.access.len() >= 2 * MAX_SERVED
            && !self.policies.access.contains_key(&access.service)
        {
            return Err(InvalidMessage::Count("services with policies"));
        }
        for (domain, name) in &access.clusters {
            self.shared.cluster_names.insert(domain, name);
        }
        self.policies.access_revision = None;
        self.policies.access.insert(access.service.clone(), Arc::new(access));
        Ok(())
    }

    /// A listed service whose policies did not arrive becomes unknown, and so refuses all calls.
    fn commit_access(&mut self, known: &AccessKnown) {
        self.policies.access.retain(|service, _| known.services.contains(service));
        self.policies.access_revision = Some(known.revision);
        let mut unlisted = self.shared.workload.served();
        unlisted.retain(|service| !known.services.contains(service));
        self.shared.config.update_access(self.source, known.revision, &self.policies, &unlisted);
    }

    fn update_routes(&mut self, received: ServiceRoutes) -> Result<(), RouteUpdateError> {
        let ServiceRoutes { service, revision, routes } = received;
        let config = &self.shared.config;
        // if the new routes are rejected, the previous ones must not be confirmed in their place
        self.routes.remove(&service);
        let routes = Arc::new(parse_routes(routes)?);
        let has_room = config.read(|store| store.routes.has_room(&service));
        if !has_room || self.routes.len() >= 2 * (MAX_SUBSCRIPTIONS + MAX_SERVED) {
            let is_used = self.shared.used_services();
            self.routes.retain(|service, _| is_used(service));
            config.retain_routes(is_used);
        }
        config.update_routes(self.source, revision, &service, Arc::clone(&routes))?;
        self.routes.insert(service, routes);
        Ok(())
    }

    fn confirm_routes(&mut self, known: &RoutesKnown) -> Result<(), RouteUpdateError> {
        let listed = known.services.iter().filter_map(|service| self.routes.remove_entry(service));
        self.routes = listed.collect();
        let config = &self.shared.config;
        for (service, routes) in &self.routes {
            config.update_routes(self.source, known.revision, service, Arc::clone(routes))?;
        }
        Ok(())
    }

    fn update_ingress(
        &mut self,
        update: IngressUpdate,
        now: Instant,
    ) -> Result<(), InvalidMessage> {
        if !update.changes.is_empty() {
            ingress::apply(Arc::make_mut(&mut self.ingress), update.changes);
        }
        // during a change, old and new entries add up
        if ingress::total_size(&self.ingress) > 2 * MAX_TOTAL_BYTES {
            return Err(InvalidMessage::IngressTooLarge);
        }
        let Some(revision) = update.revision else { return Ok(()) };
        let config = &self.shared.config;
        let current = config.published.ingress.borrow().clone();
        if let Some(current) = current
            && ingress::changes(&current, &self.ingress).next().is_none()
        {
            // the sessions share the texts
            self.ingress = current;
        }
        config.update_ingress(self.source, Revision(revision), Arc::clone(&self.ingress), now);
        Ok(())
    }
}

fn without_policies(service: &ServiceName) -> Arc<ServiceAccess> {
    Arc::new(ServiceAccess {
        service: service.clone(),
        policies: Vec::new(),
        clusters: Vec::new(),
        selections: Vec::new(),
    })
}
