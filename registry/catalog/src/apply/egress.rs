//! The egress policies of a workload, and their limit per namespace.

use crate::{Catalog, CatalogLimit, CommandRefusal};
use causeway_model::{EgressPolicy, Label, PolicyName, PolicyTier, Revision, SpiffeId, SpiffeRole};
use std::collections::BTreeMap;
use std::sync::Arc;

impl Catalog {
    /// The revision of the last change to an egress policy.
    pub fn egress_revision(&self) -> Revision {
        self.egress_changed
    }

    /// The egress policies that restrict `identity`.
    pub fn egress_policies_of(&self, identity: &SpiffeId) -> Vec<(PolicyName, Arc<EgressPolicy>)> {
        let SpiffeRole::Workload { namespace, account } = identity.role() else {
            return Vec::new();
        };
        let own = self.egress.after(None).filter(|(name, policy)| {
            policy.covers(name.namespace(), &namespace) && policy.selects(&account)
        });
        own.map(|(name, policy)| (name.clone(), Arc::clone(policy))).collect()
    }

    /// Prepares for `name` to become `policy`, or to be removed.
    pub(super) fn index_egress(
        &mut self,
        name: &PolicyName,
        policy: Option<&EgressPolicy>,
    ) -> Result<(), CommandRefusal> {
        let others = self.egress.after(None).filter(|(other, _)| *other != name);
        let mut counts = BTreeMap::<Option<&Label>, usize>::new();
        let mut platform = 0;
        for (name, policy) in
            others.map(|(name, policy)| (name, &**policy)).chain(Some(name).zip(policy))
        {
            if policy.tier == PolicyTier::Platform {
                platform += 1;
                continue;
            }
            *counts.entry((!policy.all_namespaces).then(|| name.namespace())).or_default() += 1;
        }
        CatalogLimit::PlatformPolicies.check(platform)?;
        let wide = counts.remove(&None).unwrap_or(0);
        CatalogLimit::NamespaceEgressPolicies
            .check(wide + counts.into_values().max().unwrap_or(0))?;
        self.egress_changed = self.revision;
        Ok(())
    }
}
