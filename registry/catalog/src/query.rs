//! Catalog queries. Results reflect [`Catalog::revision`] and are ordered by name or ID.

use crate::defaults;
use crate::persistent_map::PersistentMap;
use crate::{
    AuditEntry, Catalog, ClusterState, CommandRefusal, ExportRecord, InviteId, InviteRecord,
    LinkRecord, RevocationRecord, RouteRecord, ServiceRecord, TokenId, TokenRecord, TokenUser,
};
use causeway_model::{
    AccessPolicy, AccessTarget, Attestor, ClusterId, ClusterName, GatewayFacts, GatewayName, Label,
    NodeId, PolicyName, Revision, RouteName, ServiceHandle, ServiceName, SpiffeId, TrustDomain,
    Vip, VipName,
};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Catalog {
    /// The revision of the last command that was applied.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The cluster's facts, CA and keys; `None` until it is initialised.
    pub fn cluster(&self) -> Option<&ClusterState> {
        self.cluster.as_ref()
    }

    /// The cluster's own gateways.
    pub fn gateways(&self) -> impl ExactSizeIterator<Item = &GatewayFacts> {
        self.gateways.values()
    }

    /// One of the cluster's own gateways.
    pub fn gateway(&self, node: NodeId) -> Option<&GatewayFacts> {
        self.gateways.get(&node)
    }

    /// The gateway's human-readable name, if it has one.
    pub fn gateway_name(&self, node: NodeId) -> Option<&GatewayName> {
        self.gateway_names.get(&node)
    }

    /// Whether the gateway is draining.
    pub fn is_draining(&self, node: NodeId) -> bool {
        self.draining.contains(&node)
    }

    /// When the gateway was removed, in seconds since the Unix epoch. Only the last 4,096 removals
    /// are kept.
    pub fn removed_at(&self, node: NodeId) -> Option<u64> {
        self.removed.get(&node).copied()
    }

    /// The revision of the last change to any trusted roots or revocations, local or linked.
    pub fn trust_revision(&self) -> Revision {
        self.trust_changed
    }

    /// The revision of the last change to this cluster's own roots or revocations.
    pub fn own_trust_revision(&self) -> Revision {
        self.own_trust_changed
    }

    /// This cluster's revocations.
    pub fn revoked(&self) -> impl Iterator<Item = &RevocationRecord> {
        self.revoked.values().filter(|revoked| revoked.revocation.subject != defaults::MARKER)
    }

    /// All services.
    pub fn services(&self) -> impl ExactSizeIterator<Item = &ServiceRecord> {
        self.services.values()
    }

    /// The services after `name`, without scanning earlier ones; all services if `name` is `None`.
    pub fn services_after(
        &self,
        name: Option<&ServiceName>,
    ) -> impl Iterator<Item = &ServiceRecord> {
        self.services.after(name).map(|(_, service)| service)
    }

    /// The service with that name.
    pub fn service(&self, name: &ServiceName) -> Option<&ServiceRecord> {
        self.services.get(name)
    }

    /// The services that `identity` may serve.
    pub fn services_of(&self, identity: &SpiffeId) -> impl Iterator<Item = &ServiceRecord> {
        let names = self.by_identity.get(identity).into_iter().flat_map(PersistentMap::keys);
        names.filter_map(|name| self.services.get(name))
    }

    /// Checks that `identity` may serve `service`.
    pub fn may_serve(
        &self,
        identity: &SpiffeId,
        service: &ServiceName,
    ) -> Result<(), CommandRefusal> {
        let unknown = || CommandRefusal::ServiceUnknown { service: service.clone() };
        if self.services.get(service).ok_or_else(unknown)?.identities.contains(identity) {
            return Ok(());
        }
        Err(CommandRefusal::MayNotServe { identity: identity.clone(), service: service.clone() })
    }

    /// All exports.
    pub fn exports(&self) -> impl ExactSizeIterator<Item = &ExportRecord> {
        self.exports.values()
    }

    /// The export of that service.
    pub fn export_of(&self, service: &ServiceName) -> Option<&ExportRecord> {
        self.exports.get(service)
    }

    /// The exports to `cluster`, whether or not it is linked.
    pub fn exports_to(&self, cluster: &ClusterName) -> impl Iterator<Item = &ExportRecord> {
        self.exports.values().filter(move |export| self.is_exported_to(export, cluster))
    }

    /// The trust domains of the linked clusters to which `service` is exported. Their workloads may
    /// use it.
    pub fn export_domains(&self, service: &ServiceName) -> BTreeSet<TrustDomain> {
        let Some(export) = self.exports.get(service) else { return BTreeSet::new() };
        let linked = self.links.values().filter(|link| self.is_exported_over(export, link));
        linked.map(|link| link.peer.trust_domain.clone()).collect()
    }

    /// The export with this handle.
    pub fn service_by_handle(&self, handle: ServiceHandle) -> Option<&ExportRecord> {
        self.exports.get(self.by_handle.get(&handle)?)
    }

    /// All links.
    pub fn links(&self) -> impl ExactSizeIterator<Item = &LinkRecord> {
        self.links.values()
    }

    /// The link to the cluster of that name.
    pub fn link(&self, cluster: &ClusterName) -> Option<&LinkRecord> {
        self.links.get(cluster)
    }

    /// The link to the cluster of that trust domain.
    pub fn link_by_domain(&self, trust_domain: &TrustDomain) -> Option<&LinkRecord> {
        self.links.values().find(|link| link.peer.trust_domain == *trust_domain)
    }

    /// The link to the cluster of that id.
    pub fn link_by_id(&self, id: ClusterId) -> Option<&LinkRecord> {
        self.links.by_id(id)
    }

    /// All tokens, including recently expired, revoked or exhausted ones.
    pub fn tokens(&self) -> impl ExactSizeIterator<Item = &TokenRecord> {
        self.tokens.values()
    }

    /// The token with this ID. [`TokenRecord::check_for`] checks whether it is usable.
    pub fn token(&self, id: TokenId) -> Option<&TokenRecord> {
        self.tokens.get(&id)
    }

    /// Whether `user` has used the token, among the last 1,000 uses of all tokens.
    /// [`TokenRecord::check_retry`] checks whether the use may be repeated.
    pub fn used_by(&self, id: TokenId, user: TokenUser) -> bool {
        self.last_uses.contains(&(id, user))
    }

    /// All link invites, including recently expired, revoked or used ones.
    pub fn invites(&self) -> impl ExactSizeIterator<Item = &InviteRecord> {
        self.invites.values()
    }

    /// The link invite with this ID. [`InviteRecord::check_for`] checks whether it is usable.
    pub fn invite(&self, id: InviteId) -> Option<&InviteRecord> {
        self.invites.get(&id)
    }

    /// The virtual address of `name`, if allocated. The service may no longer exist.
    pub fn vip(&self, name: &VipName) -> Option<Vip> {
        self.vips.vip(name)
    }

    /// The name that has this virtual address.
    pub fn vip_name(&self, vip: Vip) -> Option<VipName> {
        self.vips.name(vip)
    }

    /// The number of allocated virtual addresses; at most [`crate::MAX_VIPS`].
    pub fn vip_count(&self) -> usize {
        self.vips.len()
    }

    /// The access policies after `name`; all of them if `name` is `None`.
    pub fn access_policies_after(
        &self,
        name: Option<&PolicyName>,
    ) -> impl Iterator<Item = (&PolicyName, &Arc<AccessPolicy>)> {
        self.access.after(name)
    }

    /// The revision at which an access policy last changed.
    pub fn access_revision(&self) -> Revision {
        self.access_changed
    }

    /// The access policy with that name.
    pub fn access_policy(&self, name: &PolicyName) -> Option<&Arc<AccessPolicy>> {
        self.access.get(name)
    }

    /// The access policies for `service`, which need not exist: its own first, then its
    /// namespace's and the cluster's.
    pub fn access_policies_of(
        &self,
        service: &ServiceName,
    ) -> impl Iterator<Item = (&PolicyName, &Arc<AccessPolicy>)> {
        let targets = [
            AccessTarget::Service(service.clone()),
            AccessTarget::Namespace(service.namespace().clone()),
            AccessTarget::Cluster,
        ];
        let names = targets.into_iter().filter_map(|target| self.by_target.get(&target)).flatten();
        let policies = names.filter_map(|name| self.access.get_key_value(name));
        policies.filter(|(_, policy)| policy.covers(service))
    }

    /// The routes after `name`; all of them if `name` is `None`.
    pub fn routes_after(
        &self,
        name: Option<&RouteName>,
    ) -> impl Iterator<Item = (&RouteName, &RouteRecord)> {
        self.routes.after(name)
    }

    /// The route with that name.
    pub fn route(&self, name: &RouteName) -> Option<&RouteRecord> {
        self.routes.get(name)
    }

    /// The routes for `service`, which need not exist.
    pub fn routes_of(
        &self,
        service: &ServiceName,
    ) -> impl Iterator<Item = (&RouteName, &RouteRecord)> {
        let names = self.by_parent.get(service).into_iter().flatten();
        names.filter_map(|name| self.routes.get_key_value(name))
    }

    /// The attestors after `name`; all of them if `name` is `None`.
    pub fn attestors_after(
        &self,
        name: Option<&Label>,
    ) -> impl Iterator<Item = (&Label, &Arc<Attestor>)> {
        self.attestors.after(name)
    }

    /// The attestor with that name.
    pub fn attestor(&self, name: &Label) -> Option<&Arc<Attestor>> {
        self.attestors.get(name)
    }

    /// The audit log, oldest first.
    pub fn audit(&self) -> impl ExactSizeIterator<Item = &AuditEntry> {
        self.audit.iter().map(AsRef::as_ref)
    }
}
