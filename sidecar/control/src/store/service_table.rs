//! One versioned value per service.

use super::versioned::{Accepted, Decision, Delivery, Versioned};
use causeway_model::{Incarnation, Revision, ServiceName, Version};
use causeway_wire::control::{MAX_SERVED, MAX_SUBSCRIPTIONS};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Twice what can be in use, because old and new services overlap during a change.
const MAX_SERVICES: usize = 2 * (MAX_SUBSCRIPTIONS + MAX_SERVED);

/// Values by service. A deletion is an empty value, so it keeps its version.
///
/// A value is inactive while no gateway keeps it up to date. It is then not used, but still wins
/// against an older one when a gateway sends the service again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct ServiceTable<T> {
    values: BTreeMap<ServiceName, Versioned<T>>,
    #[serde(skip)]
    active: BTreeSet<ServiceName>,
}

impl<T> Default for ServiceTable<T> {
    fn default() -> Self {
        Self { values: BTreeMap::new(), active: BTreeSet::new() }
    }
}

impl<T: Clone + PartialEq> ServiceTable<T> {
    /// The value of `service`, if it is active.
    pub(crate) fn get(&self, service: &ServiceName) -> Option<&Versioned<T>> {
        self.values.get(self.active.get(service)?)
    }

    /// The revision that `service` has in `incarnation`, or 0.
    pub(crate) fn revision(&self, service: &ServiceName, incarnation: Incarnation) -> Revision {
        self.values.get(service).and_then(|held| held.revision_in(incarnation)).unwrap_or_default()
    }

    /// The active values.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ServiceName, &Versioned<T>)> {
        self.active.iter().filter_map(|service| self.values.get_key_value(service))
    }

    /// Whether `service` may be offered without exceeding the limit.
    pub(crate) fn has_room(&self, service: &ServiceName) -> bool {
        self.values.len() < MAX_SERVICES || self.values.contains_key(service)
    }

    /// Activates `service`, with `value` unless that is stale.
    pub(crate) fn offer(
        &mut self,
        delivery: Delivery,
        service: &ServiceName,
        value: T,
    ) -> Decision {
        delivery.version.may_replace(None, delivery.current)?;
        self.active.insert(service.clone());
        if let Some(held) = self.values.get_mut(service) {
            return held.offer(delivery, value);
        }
        self.values.insert(service.clone(), Versioned::new(delivery.version, value));
        Ok(Accepted::Changed)
    }

    /// Activates `service`, with `saved` unless it has a value.
    pub(crate) fn restore(&mut self, service: ServiceName, saved: Versioned<T>) {
        self.active.insert(service.clone());
        self.values.entry(service).or_insert(saved);
    }

    /// Deactivates all other services.
    pub(crate) fn keep_active(&mut self, is_kept: impl Fn(&ServiceName) -> bool) {
        self.active.retain(is_kept);
    }

    /// Forgets all other services, and their versions.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&ServiceName) -> bool) {
        self.values.retain(|service, _| is_kept(service));
        self.active.retain(|service| self.values.contains_key(service));
    }

    /// Keeps each value that has `version` until any other arrives.
    pub(crate) fn forget(&mut self, version: Version) {
        self.values.values_mut().for_each(|held| held.forget(version));
    }

    /// A copy with only the values from `incarnation`.
    pub(crate) fn only_from(&self, incarnation: Incarnation) -> Self {
        let mut copy = self.clone();
        copy.values.retain(|_, held| held.revision_in(incarnation).is_some());
        copy.active.retain(|service| copy.values.contains_key(service));
        copy
    }
}
