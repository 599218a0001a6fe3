//! The egress policies of a workload, and their limit per namespace.

use crate::{Catalog, CatalogLimit, CommandRefusal};
use causeway_model::{EgressPolicy, Label, PolicyName, Revision, SpiffeId, SpiffeRole};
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
        let own = self.egress_in(&namespace).filter(|(_, policy)| policy.selects(&account));
        own.map(|(name, policy)| (name.clone(), Arc::clone(policy))).collect()
    }

    fn egress_in(
        &self,
        namespace: &Label,
    ) -> impl Iterator<Item = (&PolicyName, &Arc<EgressPolicy>)> {
        self.egress.after(None).filter(move |(name, _)| name.namespace() == namespace)
    }

    /// Prepares for `name` to become `policy`, or to be removed.
    pub(super) fn index_egress(
        &mut self,
        name: &PolicyName,
        policy: Option<&EgressPolicy>,
    ) -> Result<(), CommandRefusal> {
        let others = self.egress_in(name.namespace()).filter(|(other, _)| *other != name).count();
        CatalogLimit::NamespaceEgressPolicies.check(others + usize::from(policy.is_some()))?;
        self.egress_changed = self.revision;
        Ok(())
    }
}
