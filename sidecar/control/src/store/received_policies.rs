//! Compares the policies and trust bundles that one gateway has sent with those in the store.

use super::ConfigStore;
use causeway_model::{AccessMode, AccessPolicy, NodeId, Revision, ServiceName};
use causeway_wire::control::{EgressPolicies, NewerRevisions, ServiceAccess};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What one gateway has sent last.
#[derive(Debug, Default)]
pub(crate) struct ReceivedPolicies {
    pub(crate) access: BTreeMap<ServiceName, Arc<ServiceAccess>>,
    /// `None` until `access` is complete.
    pub(crate) access_revision: Option<Revision>,
    /// The services whose policies differ at a revision that the gateway lacks.
    pub(crate) outdated: BTreeMap<ServiceName, Revision>,
    pub(crate) egress: Option<EgressPolicies>,
    pub(crate) trust_revision: Option<Revision>,
}

impl ReceivedPolicies {
    /// What `store` has that is different and newer, if anything.
    pub(crate) fn newer_in(&self, store: &ConfigStore) -> Option<NewerRevisions> {
        let current = store.incarnations.current();
        let mut newer = NewerRevisions::default();
        for (service, held) in store.access.iter() {
            if let Some(revision) = held.revision_in(current)
                && self.access_revision.is_some_and(|sent| sent < revision)
                && let Some(sent) = self.access.get(service)
                && sent != held.value()
            {
                newer.policies = newer.policies.max(revision);
                let is_protected = enforced(held.value()).next().is_some();
                if is_protected && !enforces_the_same(sent, held.value()) {
                    newer.services.push(service.clone());
                }
            }
        }
        if let Some(sent) = &self.egress
            && let Some(revision) = store.egress.revision_in(current)
            && sent.revision < revision
            && store.egress.value().as_ref().is_some_and(|held| held.policies != sent.policies)
        {
            newer.policies = newer.policies.max(revision);
        }
        if self.trust_revision.is_some_and(|sent| sent < store.trust_revision()) {
            newer.trust = store.trust_revision();
        }
        // an empty report makes the gateway repeat what a lost one has called outdated
        let needs_repetition = store.outdated.is_empty()
            && self.access_revision.is_some()
            && self.access.keys().any(|service| store.access.get(service).is_none());
        (needs_repetition || newer != NewerRevisions::default()).then_some(newer)
    }

    /// The policies that the gateway has sent, although it knows them to be outdated.
    pub(crate) fn missed_changes(&self, gateway: NodeId) -> impl Iterator<Item = MissedChange> {
        self.outdated.iter().filter_map(move |(service, changed)| {
            let access = Arc::clone(self.access.get(service)?);
            Some(MissedChange { gateway, access, changed: *changed })
        })
    }
}

/// Access policies that are different at the revision `changed`, according to `gateway`.
#[derive(Debug)]
pub(crate) struct MissedChange {
    pub(crate) gateway: NodeId,
    pub(crate) access: Arc<ServiceAccess>,
    changed: Revision,
}

impl MissedChange {
    /// Whether `store` uses these policies, and has not seen them at a later revision.
    pub(crate) fn is_used_by(&self, store: &ConfigStore) -> bool {
        store.access.get(&self.access.service).is_some_and(|held| {
            held.revision_in(store.incarnations.current()) < Some(self.changed)
                && enforces_the_same(&self.access, held.value())
        })
    }
}

fn enforced(access: &ServiceAccess) -> impl Iterator<Item = &AccessPolicy> {
    let policies = access.policies.iter().map(|(_, policy)| &**policy);
    policies.filter(|policy| policy.mode() == AccessMode::Enforce)
}

fn enforces_the_same(one: &ServiceAccess, other: &ServiceAccess) -> bool {
    let has_selectors = enforced(one).any(|policy| policy.cluster_selectors().next().is_some());
    enforced(one).eq(enforced(other)) && (!has_selectors || one.selections == other.selections)
}
