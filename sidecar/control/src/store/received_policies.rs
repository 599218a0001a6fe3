//! Compares the policies and trust bundles that one gateway has sent with those in the store.

use super::ConfigStore;
use causeway_model::{
    AccessAction, AccessMode, AccessPolicy, AccessRule, NodeId, PolicyTier, Revision, ServiceName,
};
use causeway_wire::control::{
    EgressPolicies, NewerRevisions, OutdatedPolicies, ServiceAccess, ToSidecar,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What one gateway has sent last.
#[derive(Debug, Default)]
pub(crate) struct ReceivedPolicies {
    pub(crate) access: BTreeMap<ServiceName, Arc<ServiceAccess>>,
    /// `None` until `access` is complete.
    pub(crate) access_revision: Option<Revision>,
    /// The services whose policies may differ at a revision that the gateway lacks.
    pub(crate) outdated: BTreeMap<ServiceName, Revision>,
    pub(crate) egress: Option<EgressPolicies>,
    pub(crate) trust_revision: Option<Revision>,
    /// The latest revision for which the store has ignored its exports, routes or backend policies.
    pub(crate) ignored_for: Revision,
}

impl ReceivedPolicies {
    /// Notes whether `store` has something newer than the gateway's `message`.
    pub(crate) fn compare(&mut self, message: &ToSidecar, store: &ConfigStore) {
        let current = store.incarnations.current();
        let (sent, held) = match message {
            ToSidecar::ExportedTo(sent) => {
                let held =
                    sent.services.iter().map(|(name, _)| store.exports.revision(name, current));
                (sent.revision, held.max().unwrap_or_default())
            }
            ToSidecar::ServiceRoutes(sent) => {
                (sent.revision, store.routes.revision(&sent.service, current))
            }
            ToSidecar::BackendAccess(sent) => {
                (sent.revision, store.backend_access.revision(&sent.access.service, current))
            }
            _ => return,
        };
        if sent < held {
            self.ignored_for = self.ignored_for.max(held);
        }
    }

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
                if may_deny_more(held.value(), sent) {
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
        // a report has room for one revision, and the policies' is more urgent
        if newer.policies == Revision::default()
            && self.access_revision.is_some_and(|sent| sent < self.ignored_for)
        {
            newer.policies = self.ignored_for;
        }
        if self.trust_revision.is_some_and(|sent| sent < store.trust_revision()) {
            newer.trust = store.trust_revision();
        }
        // an empty report makes the gateway repeat what a lost one has called outdated
        let needs_repetition = store.outdated.is_empty()
            && self.access_revision.is_some()
            && self.access.keys().any(|service| {
                !self.is_unconfirmed(service) && store.access.get(service).is_none()
            });
        (needs_repetition || newer != NewerRevisions::default()).then_some(newer)
    }

    /// Whether the gateway cannot tell if it has the latest policies of `service`.
    pub(crate) fn is_unconfirmed(&self, service: &ServiceName) -> bool {
        self.outdated.get(service) == Some(&OutdatedPolicies::UNCONFIRMED)
    }

    /// The policies that the gateway has sent, although it knows them to be outdated.
    pub(crate) fn missed_changes(&self, gateway: NodeId) -> impl Iterator<Item = MissedChange> {
        let known = self.outdated.iter().filter(|(service, _)| !self.is_unconfirmed(service));
        known.filter_map(move |(service, changed)| {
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

/// Whether `new` may deny a call that `old` allows. If it only has further allow rules or callers,
/// or fewer deny rules, it does not.
fn may_deny_more(new: &ServiceAccess, old: &ServiceAccess) -> bool {
    if enforced(new).next().is_none() || enforces_the_same(new, old) {
        return false;
    }
    // Tokens, authorization servers and selections change what the rules see.
    let has_inputs =
        |policy: &&AccessPolicy| !policy.issuers().is_empty() || policy.external_check().is_some();
    let inputs = |access| {
        let policies = enforced(access).filter(has_inputs);
        policies.map(|policy| (policy.issuers(), policy.external_check()))
    };
    let is_closed = |access| enforced(access).any(AccessPolicy::denies_by_default);
    let platform = |access| enforced(access).filter(|policy| policy.tier() == PolicyTier::Platform);
    inputs(new).ne(inputs(old))
        || platform(new).ne(platform(old))
        || new.selections != old.selections
        || is_closed(new) != is_closed(old)
        || !has_rules_of(new, old, AccessAction::Allow)
        || !has_rules_of(old, new, AccessAction::Deny)
}

/// Whether each rule of `part` with `action` is in the same policy of `whole`.
fn has_rules_of(whole: &ServiceAccess, part: &ServiceAccess, action: AccessAction) -> bool {
    let mut policies =
        part.policies.iter().filter(|(_, policy)| policy.mode() == AccessMode::Enforce);
    policies.all(|(name, policy)| {
        let same = whole.policies.iter().find(|(other_name, other)| {
            other_name == name
                && other.mode() == policy.mode()
                && other.issuers() == policy.issuers()
        });
        let wider = same.map(|(_, other)| other.rules()).unwrap_or_default();
        let mut rules = policy.rules().iter().filter(|rule| rule.action == action);
        rules.all(|rule| wider.iter().any(|wide| includes(wide, rule)))
    })
}

/// Whether `wide` is `rule`, possibly with further callers and operations.
fn includes(wide: &AccessRule, rule: &AccessRule) -> bool {
    wide.action == rule.action
        && wide.when == rule.when
        && lists_all(wide.from.as_deref(), rule.from.as_deref())
        && lists_all(wide.to.as_deref(), rule.to.as_deref())
}

fn lists_all<T: PartialEq>(whole: Option<&[T]>, part: Option<&[T]>) -> bool {
    match (whole, part) {
        (Some(whole), Some(part)) => part.iter().all(|entry| whole.contains(entry)),
        _ => whole == part,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn access(allowed: &[&str], denied: &[&str]) -> ServiceAccess {
        let lists = [("allow", allowed), ("deny", denied)];
        let rules = lists.iter().filter(|(_, names)| !names.is_empty()).map(|(action, names)| {
            let from: Vec<_> = names.iter().map(|name| json!({ "namespace": name })).collect();
            json!({ "action": action, "from": from })
        });
        let policy = json!({ "service": "pay.shop", "rules": rules.collect::<Vec<_>>() });
        let policy = serde_json::from_str(&policy.to_string()).unwrap();
        ServiceAccess {
            service: "pay.shop".parse().unwrap(),
            policies: vec![("callers.shop".parse().unwrap(), policy)],
            clusters: Vec::new(),
            selections: Vec::new(),
        }
    }

    #[test]
    fn a_change_that_only_allows_more_is_told_from_its_reverse() {
        let old = access(&["a"], &["x", "y"]);
        for new in [access(&["b", "a"], &["x", "y"]), access(&["a"], &["y"]), access(&["a"], &[])] {
            assert!(!may_deny_more(&new, &old), "{new:?}");
            assert!(may_deny_more(&old, &new), "{new:?}");
        }
        assert!(may_deny_more(&access(&["b"], &["x", "y"]), &old));
    }
}
