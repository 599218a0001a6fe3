//! Sends a sidecar the cluster's configuration: gateways, trust bundles, keys, access policies,
//! exports and routes. Tracks what was sent, so that only changes go out.

use super::SidecarSession;
use crate::registration::too_old_message;
use crate::stream::{MessageDigest, SidecarSessionError};
use causeway_catalog::{Catalog, RouteRecord};
use causeway_gateway_state::{TrustedDomains, min_enforcing_version, service_access};
use causeway_model::{Revision, RouteName, ServiceName, SpiffeRole, TrustDomain};
use causeway_wire::control::{
    ACCESS_POLICIES, ADDRESSES, ASSIGNMENTS, AccessKnown, Bundle, Bundles, ClusterDefaults,
    Draining, ExportedTo, Gateways, INCARNATIONS, Keys, MAX_SERVED, OutdatedPolicies, RoutesKnown,
};
use causeway_wire::view::{RouteView, ServiceRoutes};
use std::collections::{BTreeMap, BTreeSet};

/// The trust domains that each of `services` is exported to.
fn exported(
    catalog: &Catalog,
    services: &BTreeSet<ServiceName>,
) -> Vec<(ServiceName, Vec<TrustDomain>)> {
    let domains = |service: &ServiceName| catalog.export_domains(service).into_iter().collect();
    services.iter().map(|service| (service.clone(), domains(service))).collect()
}

/// The configuration last sent to a sidecar.
#[derive(Default)]
pub(super) struct SentConfiguration {
    gateways: Option<MessageDigest>,
    is_draining: bool,
    trust: SentTrust,
    keys: Option<MessageDigest>,
    /// Unchanged exports are sent again with a later revision, because another gateway may have
    /// sent an intermediate state.
    exported: Option<ExportedTo>,
    access: SentAccess,
    routes: BTreeMap<ServiceName, Vec<(RouteName, RouteRecord)>>,
}

/// The access policies last sent.
#[derive(Debug, Default)]
struct SentAccess {
    /// Revisions of the last policy and link changes. Unchanged policies are confirmed again when
    /// these advance, because another gateway may have sent an intermediate state.
    at: Option<(Revision, Revision)>,
    services: BTreeMap<ServiceName, MessageDigest>,
    outdated: Vec<(ServiceName, Revision)>,
}

/// The trust bundles last sent.
#[derive(Debug, Default)]
struct SentTrust {
    /// Revision of the whole set.
    revision: Option<Revision>,
    /// Revision of each bundle's last change.
    bundles: TrustedDomains,
}

impl SentTrust {
    /// Returns the domains in `trusted` whose bundles must be sent, and marks them as sent.
    /// Untrusted domains are forgotten, so a recreated link is sent again even if its bundle is the
    /// same.
    fn take_changed(&mut self, revision: Revision, trusted: &TrustedDomains) -> Vec<TrustDomain> {
        self.revision = Some(revision);
        let known = std::mem::replace(&mut self.bundles, trusted.clone());
        let new = trusted.iter().filter(|(domain, changed)| known.get(*domain) != Some(changed));
        new.map(|(domain, _)| domain.clone()).collect()
    }
}

impl SentConfiguration {
    pub(super) fn forget_trust(&mut self) {
        self.trust = SentTrust::default();
    }

    pub(super) fn forget_exports(&mut self) {
        self.exported = None;
    }

    pub(super) fn forget_access_revision(&mut self) {
        self.access.at = None;
    }

    /// Forgets the routes of services that are not `kept`, so that they are sent again if needed.
    pub(super) fn retain_routes(&mut self, kept: impl Fn(&ServiceName) -> bool) {
        self.routes.retain(|name, _| kept(name));
    }
}

impl SidecarSession<'_> {
    /// Sends gateways, trust bundles, keys and this gateway's drain if they changed.
    pub(super) async fn send_cluster(&mut self) -> Result<(), SidecarSessionError> {
        let gateways = self.state.addresses.reachable_gateways();
        if !gateways.is_empty() {
            let sent = self.out.send_changed(Gateways { gateways }, self.sent.gateways).await?;
            self.sent.gateways = Some(sent);
        }
        let catalog = self.state.replica.catalog();
        self.send_trust(&catalog).await?;
        let Some(probe_key) = self.state.replica.probe_secret(self.sidecar.workload) else {
            return Ok(());
        };
        let keys = Keys { cid_keys: self.state.replica.cid_secrets(), probe_key };
        self.sent.keys = Some(self.out.send_changed(keys, self.sent.keys).await?);
        let is_draining = catalog.is_draining(self.state.replica.node.id());
        if !std::mem::replace(&mut self.sent.is_draining, is_draining) && is_draining {
            self.out.send(Draining {}).await?;
        }
        Ok(())
    }

    /// Sends each changed trust bundle in its own message, then the list of trusted domains. The
    /// `defaults` setting shares their revision.
    async fn send_trust(&mut self, catalog: &Catalog) -> Result<(), SidecarSessionError> {
        let revision = catalog.trust_revision();
        if self.sent.trust.revision == Some(revision) {
            return Ok(());
        }
        tracing::debug!(%revision, "sending the trust bundles");
        if self.sidecar.protocol >= INCARNATIONS {
            self.out.send(ClusterDefaults { revision, defaults: catalog.defaults() }).await?;
        }
        let trusted = self.state.replica.trusted_domains(catalog);
        for domain in self.sent.trust.take_changed(revision, &trusted) {
            if let Some(bundle) = self.state.replica.bundle(catalog, &domain) {
                self.out.send(Bundle { bundle }).await?;
            }
        }
        self.out.send(Bundles { revision, domains: trusted.keys().cloned().collect() }).await
    }

    /// Sends the changed access policies of each served service, then the list of services covered.
    /// A sidecar that cannot enforce them is deregistered. The egress policies go first.
    pub(super) async fn send_access_policies(&mut self) -> Result<(), SidecarSessionError> {
        self.send_egress_policies().await?;
        if !self.registered {
            return Ok(());
        }
        let serves = self.protected_names();
        self.send_outdated_policies(&serves).await?;
        let catalog = self.state.replica.catalog();
        let at = (catalog.access_revision(), catalog.trust_revision());
        let same = serves.iter().eq(self.sent.access.services.keys());
        if same && self.sent.access.at == Some(at) {
            return Ok(());
        }
        let protocol = self.sidecar.protocol;
        if let Some(protected) =
            self.serves.iter().find(|service| protocol < min_enforcing_version(&catalog, service))
        {
            self.state.workloads.deregister(self.sidecar.workload);
            return Err(SidecarSessionError::Protocol(too_old_message(&self.sidecar, protected)));
        }
        if protocol < ACCESS_POLICIES {
            return Ok(());
        }
        // An earlier release cannot be told that policies are unconfirmed. It keeps its own.
        if protocol < INCARNATIONS && self.state.replica.is_unconfirmed() {
            return Ok(());
        }
        self.sent.access.services.retain(|service, _| serves.contains(service));
        for service in &serves {
            let access =
                service_access(self.state.replica.node.cluster(), &catalog, service, protocol);
            let last = self.sent.access.services.get(service).copied();
            let sent = self.out.send_changed(access, last).await?;
            self.sent.access.services.insert(service.clone(), sent);
        }
        self.sent.access.at = Some(at);
        tracing::debug!(revision = %catalog.revision(), "sending the access policies");
        let services = serves.iter().cloned().collect();
        self.out.send(AccessKnown { revision: catalog.revision(), services }).await
    }

    async fn send_outdated_policies(
        &mut self,
        serves: &BTreeSet<ServiceName>,
    ) -> Result<(), SidecarSessionError> {
        let revision = self.state.replica.catalog().revision();
        let services = self.state.missed_policies.after(revision, serves);
        if self.sidecar.protocol < INCARNATIONS || services == self.sent.access.outdated {
            return Ok(());
        }
        self.sent.access.outdated.clone_from(&services);
        self.sent.forget_access_revision();
        self.out.send(OutdatedPolicies { services }).await
    }

    /// The served services, and the name for the other ports of an instance.
    pub(super) fn protected_names(&self) -> BTreeSet<ServiceName> {
        let mut names = self.serves.clone();
        if self.assignment.instance.is_some()
            && self.sidecar.protocol >= ADDRESSES
            && names.len() < MAX_SERVED
            && let SpiffeRole::Workload { namespace, .. } = self.sidecar.identity.role()
        {
            names.insert(ServiceName::workload_ports(namespace));
        }
        names
    }

    /// Sends changed routes of the served services. Per-client rate limits are enforced by the
    /// server.
    pub(super) async fn send_served_routes(&mut self) -> Result<(), SidecarSessionError> {
        let catalog = self.state.replica.catalog();
        for name in self.serves.iter().cloned().collect::<Vec<ServiceName>>() {
            self.send_routes(&catalog, &name).await?;
        }
        Ok(())
    }

    /// Sends the changed routes of all subscribed and served services, and confirms the others.
    pub(super) async fn send_all_routes(&mut self) -> Result<(), SidecarSessionError> {
        let catalog = self.state.replica.catalog();
        let services: Vec<ServiceName> = self.sent.routes.keys().cloned().collect();
        for name in &services {
            self.send_routes(&catalog, name).await?;
        }
        if self.sidecar.protocol < INCARNATIONS || services.is_empty() {
            return Ok(());
        }
        self.out.send(RoutesKnown { revision: catalog.revision(), services }).await
    }

    /// Sends all routes again, because the sidecar may have ignored them.
    pub(super) async fn resend_routes(&mut self) -> Result<(), SidecarSessionError> {
        let catalog = self.state.replica.catalog();
        for name in std::mem::take(&mut self.sent.routes).into_keys() {
            self.send_routes(&catalog, &name).await?;
        }
        Ok(())
    }

    /// Sends the export targets of the served services if they may have changed.
    pub(super) async fn send_exports(&mut self) -> Result<(), SidecarSessionError> {
        if !self.registered {
            return Ok(());
        }
        let catalog = self.state.replica.catalog();
        let services = exported(&catalog, &self.serves);
        let exports = ExportedTo { revision: catalog.revision(), services };
        let is_sent = self.sent.exported.as_ref().is_some_and(|sent| {
            sent.services == exports.services
                && (sent.revision == exports.revision || exports.services.is_empty())
        });
        if !is_sent {
            // One label change can both export a service to a cluster and deny that cluster.
            self.send_access_policies().await?;
            tracing::debug!(revision = %exports.revision, "sending the exports");
            self.sent.exported = Some(exports.clone());
            self.out.send(exports).await?;
        }
        Ok(())
    }

    /// Sends the routes of `name` that apply to this workload if they changed.
    pub(super) async fn send_routes(
        &mut self,
        catalog: &Catalog,
        name: &ServiceName,
    ) -> Result<(), SidecarSessionError> {
        let caller = &self.sidecar.identity;
        let concerns = |(_, record): &(&RouteName, &RouteRecord)| {
            let mut parents = record.route.parent_refs.iter();
            parents.any(|parent| parent.name == *name && parent.applies_to(caller))
        };
        let current: Vec<(&RouteName, &RouteRecord)> =
            catalog.routes_of(name).filter(concerns).collect();
        let known =
            self.sent.routes.get(name).map(|sent| sent.iter().map(|(name, record)| (name, record)));
        if known.is_some_and(|known| known.eq(current.iter().copied())) {
            return Ok(());
        }
        let routes: Vec<_> =
            current.into_iter().map(|(name, record)| (name.clone(), record.clone())).collect();
        let own = |(name, record): &(RouteName, RouteRecord)| {
            let route = record.route.for_parents(|parent| parent.applies_to(caller))?;
            Some((name.clone(), RouteRecord { route: route.into(), ..record.clone() }))
        };
        let mut own: Vec<_> = routes.iter().filter_map(own).collect();
        if self.sidecar.protocol < ASSIGNMENTS {
            own = most_specific(own, name);
        }
        let version = causeway_wire::control::format_version(self.sidecar.protocol);
        let view = |(name, record): (RouteName, RouteRecord)| {
            let route = record
                .route
                .downgrade(version)
                .inspect_err(|error| {
                    tracing::debug!(route = %name, %error, "not sending a route");
                })
                .ok()?;
            let spec = route
                .to_json()
                .inspect_err(|error| {
                    tracing::debug!(route = %name, %error, "not sending a route");
                })
                .ok()?;
            Some(RouteView { name, created: record.created, spec })
        };
        let views = own.into_iter().filter_map(view).collect();
        self.sent.routes.insert(name.clone(), routes);
        tracing::debug!(service = %name, revision = %catalog.revision(), "sending routes");
        self.out
            .send(ServiceRoutes {
                service: name.clone(),
                revision: catalog.revision(),
                routes: views,
            })
            .await
    }
}

/// Filters the routes of `service` for a sidecar too old to support caller-specific routes.
fn most_specific(
    mut routes: Vec<(RouteName, RouteRecord)>,
    service: &ServiceName,
) -> Vec<(RouteName, RouteRecord)> {
    let names = |(_, record): &(RouteName, RouteRecord)| {
        let mut parents = record.route.parent_refs.iter();
        parents.any(|parent| parent.name == *service && !parent.is_for_all())
    };
    if routes.iter().any(names) {
        routes.retain(names);
    }
    routes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_bundles_are_sent_again() {
        let mut sent = SentTrust::default();
        let mut due = |revision: u64, trusted: &[(&str, u64)]| {
            let trusted = trusted
                .iter()
                .map(|(domain, at)| (domain.parse().unwrap(), Revision(*at)))
                .collect();
            let due = sent.take_changed(Revision(revision), &TrustedDomains::new(trusted));
            due.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(due(5, &[("iad.mesh", 5), ("phx.mesh", 3)]), ["iad.mesh", "phx.mesh"]);
        assert_eq!(
            due(6, &[("iad.mesh", 6), ("phx.mesh", 3), ("lhr.mesh", 6)]),
            ["iad.mesh", "lhr.mesh"]
        );
        assert_eq!(due(7, &[("iad.mesh", 7), ("phx.mesh", 7)]), ["iad.mesh", "phx.mesh"]);
        // The domain was removed and added again between two updates of this session.
        assert_eq!(due(9, &[("iad.mesh", 9), ("phx.mesh", 9)]), ["iad.mesh", "phx.mesh"]);
        assert_eq!(due(10, &[("iad.mesh", 9)]), [""; 0]);
        assert_eq!(due(11, &[("iad.mesh", 11), ("phx.mesh", 9)]), ["iad.mesh", "phx.mesh"]);
    }
}
