//! The index of access policies, and their limit per service.

use crate::{Catalog, CatalogLimit, CommandRefusal};
use causeway_model::{AccessPolicy, AccessTarget, PolicyName};
use std::collections::BTreeSet;

impl Catalog {
    /// Prepares for `name` to become `policy`, or to be removed.
    pub(super) fn index_policy(
        &mut self,
        name: &PolicyName,
        policy: Option<&AccessPolicy>,
    ) -> Result<(), CommandRefusal> {
        let before = self.access.get(name).map(|policy| policy.service());
        let target = policy.map(AccessPolicy::service);
        if target != before
            && let Some(target) = target
        {
            self.check_policy_limit(target, before)?;
        }
        self.by_target.reindex(name, before, target);
        self.access_changed = self.revision;
        Ok(())
    }

    /// Refuses another policy for `target` if a service would then have more than sidecars accept.
    /// `before` is the policy's previous target, if any.
    fn check_policy_limit(
        &self,
        target: &AccessTarget,
        before: Option<&AccessTarget>,
    ) -> Result<(), CommandRefusal> {
        let count = |target: &AccessTarget| {
            let existing = self.by_target.get(target).map_or(0, BTreeSet::len);
            existing - usize::from(before == Some(target) && existing > 0)
        };
        let with_namespace = |target: &AccessTarget| match target {
            AccessTarget::Service(service) => {
                count(target) + count(&AccessTarget::Namespace(service.namespace().clone()))
            }
            AccessTarget::Namespace(_) => count(target),
            AccessTarget::Cluster => 0,
        };
        let is_inside = |other: &&AccessTarget| match other {
            AccessTarget::Service(service) => target.covers(service),
            _ => *target == AccessTarget::Cluster,
        };
        let is_wide = !matches!(target, AccessTarget::Service(_));
        let inside = self.by_target.keys().take_while(|_| is_wide).filter(is_inside);
        let most = inside.chain([target]).map(with_namespace).max().unwrap_or(0);
        CatalogLimit::ServicePolicies.check(most + count(&AccessTarget::Cluster) + 1)
    }
}
