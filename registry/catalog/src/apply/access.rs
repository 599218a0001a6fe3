//! The index of access policies, and their limit per service.

use crate::{Catalog, CatalogLimit, CommandRefusal};
use causeway_model::{AccessPolicy, AccessTarget, PolicyName, PolicyTier};

impl Catalog {
    /// Prepares for `name` to become `policy`, or to be removed.
    pub(super) fn index_policy(
        &mut self,
        name: &PolicyName,
        policy: Option<&AccessPolicy>,
    ) -> Result<(), CommandRefusal> {
        let before = self.access.get(name).map(|policy| (policy.service(), policy.tier()));
        let after = policy.map(|policy| (policy.service(), policy.tier()));
        if after != before
            && let Some((target, tier)) = after
        {
            self.check_policy_limit(name, target, tier)?;
        }
        let [before, after] = [before, after].map(|known| known.map(|(target, _)| target));
        self.by_target.reindex(name, before, after);
        self.access_changed = self.revision;
        Ok(())
    }

    /// Refuses the policy `name` for `target` if a service would then have too many in `tier`.
    fn check_policy_limit(
        &self,
        name: &PolicyName,
        target: &AccessTarget,
        tier: PolicyTier,
    ) -> Result<(), CommandRefusal> {
        let count = |target: &AccessTarget| {
            let others =
                self.by_target.get(target).into_iter().flatten().filter(|one| *one != name);
            others.filter(|one| self.access.get(one).is_some_and(|one| one.tier() == tier)).count()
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
        let limit = match tier {
            PolicyTier::Namespace => CatalogLimit::ServicePolicies,
            PolicyTier::Platform => CatalogLimit::PlatformPolicies,
        };
        limit.check(most + count(&AccessTarget::Cluster) + 1)
    }
}
