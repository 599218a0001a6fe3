//! Access policies.

use crate::catalog::{CommandEffect, done};
use crate::{
    Catalog, CatalogEvent, CatalogLimit, CommandRefusal, RemoveAccessPolicy, SetAccessPolicy,
};
use causeway_model::{AccessTarget, PolicyName};
use std::collections::BTreeSet;

impl Catalog {
    pub(crate) fn set_access_policy(
        &mut self,
        c: &SetAccessPolicy,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let existing = self.access.get(&c.name);
        if existing == Some(&c.policy) {
            return Ok(done([]));
        }
        let before = existing.map(|policy| policy.service().clone());
        if before.is_none() {
            CatalogLimit::AccessPolicies.check(self.access.len() + 1)?;
        }
        let target = c.policy.service();
        if before.as_ref() != Some(target) {
            self.check_policy_limit(target, before.as_ref())?;
        }
        self.unindex_policy(&c.name);
        self.by_target.update(target, BTreeSet::new, |names| names.insert(c.name.clone()));
        self.access.insert(c.name.clone(), c.policy.clone());
        self.access_changed = self.revision;
        Ok(done([CatalogEvent::AccessChanged(c.name.clone())]))
    }

    pub(crate) fn remove_access_policy(
        &mut self,
        c: &RemoveAccessPolicy,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        if !self.access.contains_key(&c.name) {
            return Err(CommandRefusal::AccessPolicyUnknown { name: c.name.clone() });
        }
        self.unindex_policy(&c.name);
        self.access.remove(&c.name);
        self.access_changed = self.revision;
        Ok(done([CatalogEvent::AccessChanged(c.name.clone())]))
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
        let wide = count(&AccessTarget::Namespace(target.namespace().clone()));
        let own = match target {
            AccessTarget::Service(_) => count(target),
            AccessTarget::Namespace(namespace) => {
                let inside = |other: &&AccessTarget| {
                    matches!(
                        other, AccessTarget::Service(service) if service.namespace() == namespace
                    )
                };
                self.by_target.keys().filter(inside).map(count).max().unwrap_or(0)
            }
        };
        CatalogLimit::ServicePolicies.check(wide + own + 1)
    }

    fn unindex_policy(&mut self, name: &PolicyName) {
        let Some(target) = self.access.get(name).map(|policy| policy.service().clone()) else {
            return;
        };
        if let Some(names) = self.by_target.get_mut(&target) {
            names.remove(name);
            if names.is_empty() {
                self.by_target.remove(&target);
            }
        }
    }
}
