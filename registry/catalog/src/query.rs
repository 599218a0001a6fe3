//! What can be read from a catalog. All of it is the state at [`Catalog::revision`], in the order of names and numbers.

use crate::persistent_map::PersistentMap;
use crate::{
    AuditEntry, Catalog, ClusterState, ExportRecord, InviteId, InviteRecord, LinkRecord, Refusal,
    RevocationRecord, RouteRecord, ServiceRecord, TokenId, TokenRecord, TokenUser,
};
use causeway_model::{
    AccessPolicy, AccessTarget, Attestor, ClusterId, ClusterName, GatewayFacts, GatewayName, Label, NodeId,
    PolicyName, Revision, RouteName, ServiceHandle, ServiceName, SpiffeId, TrustDomain, Vip, VipName,
};
use std::collections::BTreeSet;
use std::ops::Bound;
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

    /// What people call that gateway, if it has said so.
    pub fn gateway_name(&self, node: NodeId) -> Option<&GatewayName> {
        self.gateway_names.get(&node)
    }

    /// Whether that gateway is being taken out of use.
    pub fn is_draining(&self, node: NodeId) -> bool {
        self.draining.contains(&node)
    }

    /// When that gateway was removed, in seconds since the Unix epoch; known of the last 4,096.
    pub fn removed_at(&self, node: NodeId) -> Option<u64> {
        self.removed.get(&node).copied()
    }

    /// The revision at which it last changed whom this cluster trusts: its own roots, those of a linked cluster, or a
    /// revocation.
    pub fn trust_revision(&self) -> Revision {
        self.trust_changed
    }

    /// The revision at which this cluster's own part of that last changed: its roots, or whom it refuses.
    pub fn own_trust_revision(&self) -> Revision {
        self.own_trust_changed
    }

    /// Whose certificates are refused.
    pub fn revoked(&self) -> impl ExactSizeIterator<Item = &RevocationRecord> {
        self.revoked.values()
    }

    /// All services.
    pub fn services(&self) -> impl ExactSizeIterator<Item = &ServiceRecord> {
        self.services.values()
    }

    /// The services whose names come after `name`, in their order, without a look at those before it; all of them when there is none.
    pub fn services_after(&self, name: Option<&ServiceName>) -> impl Iterator<Item = &ServiceRecord> {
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

    /// May `identity` serve `service`? Says why not.
    pub fn may_serve(&self, identity: &SpiffeId, service: &ServiceName) -> Result<(), Refusal> {
        let unknown = || Refusal::ServiceUnknown { service: service.clone() };
        if self.services.get(service).ok_or_else(unknown)?.identities.contains(identity) {
            return Ok(());
        }
        Err(Refusal::MayNotServe { identity: identity.clone(), service: service.clone() })
    }

    /// All exports.
    pub fn exports(&self) -> impl ExactSizeIterator<Item = &ExportRecord> {
        self.exports.values()
    }

    /// The export of that service.
    pub fn export_of(&self, service: &ServiceName) -> Option<&ExportRecord> {
        self.exports.get(service)
    }

    /// What is exported to `cluster`, linked or not.
    pub fn exports_to(&self, cluster: &ClusterName) -> impl Iterator<Item = &ExportRecord> {
        self.exports.values().filter(move |export| export.to.includes(cluster))
    }

    /// The trust domains of the linked clusters that `service` is exported to: whose workloads may use it from outside.
    pub fn export_domains(&self, service: &ServiceName) -> BTreeSet<TrustDomain> {
        let Some(export) = self.exports.get(service) else { return BTreeSet::new() };
        let linked = self.links.values().filter(|link| export.to.includes(&link.peer.name));
        linked.map(|link| link.peer.trust_domain.clone()).collect()
    }

    /// The export that has that handle.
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
        self.links.values().find(|link| link.peer.id == id)
    }

    /// All tokens, dead ones too for a while.
    pub fn tokens(&self) -> impl ExactSizeIterator<Item = &TokenRecord> {
        self.tokens.values()
    }

    /// The token with that number. [`TokenRecord::check_for`] tells whether it can be used.
    pub fn token(&self, id: TokenId) -> Option<&TokenRecord> {
        self.tokens.get(&id)
    }

    /// Has `user` used that token? Known of the last 1,000 uses of all tokens.
    /// [`TokenRecord::check_retry`] tells whether it may be answered once more.
    pub fn used_by(&self, id: TokenId, user: TokenUser) -> bool {
        self.last_uses.contains(&(id, user))
    }

    /// All link invites, dead ones too for a while.
    pub fn invites(&self) -> impl ExactSizeIterator<Item = &InviteRecord> {
        self.invites.values()
    }

    /// The link invite with that number. [`InviteRecord::check_for`] tells whether it can be used.
    pub fn invite(&self, id: InviteId) -> Option<&InviteRecord> {
        self.invites.get(&id)
    }

    /// The virtual address of `name`, if it was given one. It says nothing of whether anybody offers the service now.
    pub fn vip(&self, name: &VipName) -> Option<Vip> {
        self.vips.vip(name)
    }

    /// The name that has this virtual address.
    pub fn vip_name(&self, vip: Vip) -> Option<VipName> {
        self.vips.name(vip)
    }

    /// How many names have a virtual address, of at most [`crate::MAX_VIPS`].
    pub fn vip_count(&self) -> usize {
        self.vips.len()
    }

    /// The access policies whose names come after `name`; all of them when there is none.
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

    /// The access policies that are for `service`, whether or not it exists: first its own, then those of its namespace.
    pub fn access_policies_of(
        &self,
        service: &ServiceName,
    ) -> impl Iterator<Item = (&PolicyName, &Arc<AccessPolicy>)> {
        let targets =
            [AccessTarget::Service(service.clone()), AccessTarget::Namespace(service.namespace().clone())];
        let names = targets.into_iter().filter_map(|target| self.by_target.get(&target)).flatten();
        names.filter_map(|name| self.access.get_key_value(name))
    }

    /// The routes whose names come after `name`; all of them when there is none.
    pub fn routes_after(&self, name: Option<&RouteName>) -> impl Iterator<Item = (&RouteName, &RouteRecord)> {
        self.routes.after(name)
    }

    /// The route with that name.
    pub fn route(&self, name: &RouteName) -> Option<&RouteRecord> {
        self.routes.get(name)
    }

    /// The routes that are for `service`, whether or not it exists.
    pub fn routes_of(&self, service: &ServiceName) -> impl Iterator<Item = (&RouteName, &RouteRecord)> {
        let names = self.by_parent.get(service).into_iter().flatten();
        names.filter_map(|name| self.routes.get_key_value(name))
    }

    /// The attestors whose names come after `name`; all of them when there is none.
    pub fn attestors_after(&self, name: Option<&Label>) -> impl Iterator<Item = (&Label, &Arc<Attestor>)> {
        let from = name.map_or(Bound::Unbounded, Bound::Excluded);
        self.attestors.range::<Label, _>((from, Bound::Unbounded))
    }

    /// The attestor with that name.
    pub fn attestor(&self, name: &Label) -> Option<&Arc<Attestor>> {
        self.attestors.get(name)
    }

    /// The last commands, oldest first.
    pub fn audit(&self) -> impl ExactSizeIterator<Item = &AuditEntry> {
        self.audit.iter().map(AsRef::as_ref)
    }
}
