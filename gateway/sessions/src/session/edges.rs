//! Sends a sidecar its egress policies, and an ingress its configuration.

use super::SidecarSession;
use crate::stream::SidecarSessionError;
use causeway_gateway_state::service_access;
use causeway_model::ingress::{IngressEntries, backend_services, difference};
use causeway_model::{
    AccessMode, EgressPolicy, PolicyName, PolicyTier, Revision, ServiceName, SpiffeRole,
};
use causeway_wire::control::{
    Advice, BackendAccess, EgressPolicies, IngressUpdate, MESH_EDGES, PLATFORM_TIER,
};
use std::collections::BTreeSet;
use std::sync::Arc;

/// What was last sent.
#[derive(Default)]
pub(super) struct SentEdges {
    /// Unchanged policies are sent again when this advances, because another gateway may have sent
    /// an intermediate state.
    egress: Option<Revision>,
    ingress: Option<Arc<IngressEntries>>,
    /// The backends whose policies were sent, and the revisions of policies and links then.
    backends: BTreeSet<ServiceName>,
    backends_at: Option<(Revision, Revision)>,
}

impl SentEdges {
    pub(super) fn forget_revisions(&mut self) {
        self.egress = None;
        self.backends_at = None;
    }
}

/// Rewrites `policies` for a sidecar that knows only one tier. If both tiers are enforced, they
/// then allow nothing, and the result is false.
fn merge_tiers(policies: &mut Vec<(PolicyName, Arc<EgressPolicy>)>) -> bool {
    let is_enforced = |policy: &EgressPolicy| policy.mode == AccessMode::Enforce;
    let has = |tier| policies.iter().any(|(_, policy)| policy.tier == tier && is_enforced(policy));
    if !has(PolicyTier::Platform) {
        policies.retain(|(_, policy)| policy.tier == PolicyTier::Namespace);
        return true;
    }
    let has_both = has(PolicyTier::Namespace);
    policies.retain(|(_, policy)| policy.tier == PolicyTier::Platform);
    for (_, policy) in policies {
        let policy = Arc::make_mut(policy);
        policy.tier = PolicyTier::Namespace;
        policy.namespaces = None;
        if has_both {
            policy.allow = Default::default();
        }
    }
    !has_both
}

impl SidecarSession<'_> {
    /// Sends an ingress the policies of its backends first.
    pub(super) async fn send_egress_policies(&mut self) -> Result<(), SidecarSessionError> {
        self.send_backend_policies().await?;
        let catalog = self.state.replica.catalog();
        let changed = catalog.egress_revision();
        if self.sent_edges.egress.replace(changed) == Some(changed) {
            return Ok(());
        }
        let mut policies = catalog.egress_policies_of(&self.sidecar.identity);
        if self.sidecar.protocol < PLATFORM_TIER && !merge_tiers(&mut policies) {
            let message = "this release cannot combine the platform's egress policies with others, \
                so it allows nothing: upgrade it";
            let reason = "egress-unenforced".to_owned();
            self.out.send(Advice { reason, message: message.to_owned() }).await?;
        }
        if self.sidecar.protocol >= MESH_EDGES {
            return self.out.send(EgressPolicies { revision: catalog.revision(), policies }).await;
        }
        let Some((name, _)) = policies.first() else { return Ok(()) };
        let message = format!("this release does not enforce egress policy {name}: upgrade it");
        self.out.send(Advice { reason: "egress-unenforced".to_owned(), message }).await
    }

    /// The name under which the platform may configure this workload as an ingress.
    pub(super) fn ingress_name(&self) -> Option<ServiceName> {
        let SpiffeRole::Workload { namespace, account } = self.sidecar.identity.role() else {
            return None;
        };
        let is_supported =
            self.assignment.instance.is_some() && self.sidecar.protocol >= MESH_EDGES;
        is_supported.then(|| ServiceName::new(account, namespace))
    }

    /// Sends an ingress the policies of new backends, or those of all if any policy has changed.
    async fn send_backend_policies(&mut self) -> Result<(), SidecarSessionError> {
        let Some(entries) = &self.sent_edges.ingress else { return Ok(()) };
        if self.state.replica.is_unconfirmed() {
            // the ingress keeps the policies that it uses, and refuses calls to other backends
            return Ok(());
        }
        let backends: BTreeSet<_> = backend_services(entries).collect();
        let own = self.state.replica.node.cluster();
        let catalog = self.state.replica.catalog();
        let at = (catalog.access_revision(), catalog.trust_revision());
        if self.sent_edges.backends_at.replace(at) != Some(at) {
            self.sent_edges.backends.clear();
        }
        for service in backends.difference(&self.sent_edges.backends) {
            let access = service_access(own, &catalog, service, self.sidecar.protocol);
            self.out.send(BackendAccess { revision: catalog.revision(), access }).await?;
        }
        self.sent_edges.backends = backends;
        Ok(())
    }

    /// Sends the changes, or only the revision. A removed ingress keeps serving until it stops.
    pub(super) async fn send_ingress(&mut self) -> Result<(), SidecarSessionError> {
        let current = self.ingress_name().and_then(|name| {
            let table = self.state.platform.ingresses();
            Some((table.as_ref()?.revision, Arc::clone(table.as_ref()?.entries.get(&name)?)))
        });
        let Some((revision, entries)) = current else { return Ok(()) };
        let sent = self.sent_edges.ingress.replace(Arc::clone(&entries)).unwrap_or_default();
        self.send_backend_policies().await?;
        let mut batches = difference(&sent, &entries).into_iter().peekable();
        while let Some(changes) = batches.next() {
            let revision = batches.peek().is_none().then_some(revision);
            self.out.send(IngressUpdate { revision, changes }).await?;
        }
        Ok(())
    }
}
