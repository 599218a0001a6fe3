//! An object, and how far it has been applied.

use super::references::ResolvedRoute;
use super::translate::ObjectRejection;
use super::validation::valid_document;
use crate::kinds::SourceKind;
use crate::object_key::ObjectKey;
use crate::quota::QuotaRules;
use causeway_model::Backoff;
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde_json::json;
use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::Instant;

/// The delays before an object that failed is applied again.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
/// Interval at which objects are reapplied, to undo outside changes. Resyncs are staggered in
/// shards, because new changes have to wait for them.
pub(super) const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
const RESYNC_SHARDS: u32 = 12;

/// The index of an object's kind in [`SOURCES`](crate::kinds::SOURCES), and its name.
pub(super) type KubeObjectId = (usize, ObjectKey);

/// What follows from an object alone.
#[derive(Clone, Debug)]
pub(super) enum ObjectValidity {
    Valid,
    Invalid(ObjectRejection),
    /// A route whose references are not resolved yet.
    Unresolved,
    /// A route without usable parents.
    Unused,
}

/// An object and its sync state.
pub(super) struct TrackedObject {
    pub(super) object: DynamicObject,
    /// The resolved route, once the objects that it refers to are listed.
    route: Option<ResolvedRoute>,
    validity: OnceLock<ObjectValidity>,
    /// When to apply it next, and the number of failed attempts.
    pub(super) due: Instant,
    attempts: u32,
    /// Why this controller does not apply it.
    pub(super) excluded: Option<ObjectRejection>,
    /// Why it was rejected last time, by this controller or the registry.
    pub(super) rejection: Option<ObjectRejection>,
}

impl TrackedObject {
    pub(super) fn new(object: DynamicObject) -> Self {
        Self {
            object,
            route: None,
            validity: OnceLock::new(),
            due: Instant::now(),
            attempts: 0,
            excluded: None,
            rejection: None,
        }
    }

    pub(super) fn route(&self) -> Option<&ResolvedRoute> {
        self.route.as_ref()
    }

    /// Makes it due if `route` is a change.
    pub(super) fn set_route(&mut self, route: Option<ResolvedRoute>) {
        if self.route != route {
            self.route = route;
            self.validity.take();
            self.due = Instant::now();
        }
    }

    pub(super) fn reschedule(&mut self, is_settled: bool) {
        if is_settled {
            let later = RESYNC_INTERVAL / RESYNC_SHARDS * self.shard();
            self.due = Instant::now() + RESYNC_INTERVAL + later;
            self.attempts = 0;
        } else {
            self.due = Instant::now() + RETRY_BACKOFF.delay_after(self.attempts);
            self.attempts = self.attempts.saturating_add(1);
        }
    }

    /// The object to translate; `None` for a route whose references are not resolved yet.
    pub(super) fn resolved(&self, source: &SourceKind) -> Option<Cow<'_, DynamicObject>> {
        if !source.is_route() {
            return Some(Cow::Borrowed(&self.object));
        }
        let data = json!({ "spec": self.route.as_ref()?.spec });
        Some(Cow::Owned(DynamicObject {
            types: None,
            metadata: self.object.metadata.clone(),
            data,
        }))
    }

    /// It is computed once for each version of the object.
    pub(super) fn validity(&self, source: &SourceKind, rules: &QuotaRules) -> &ObjectValidity {
        self.validity.get_or_init(|| {
            let Some(object) = self.resolved(source) else { return ObjectValidity::Unresolved };
            match valid_document(source, &self.object, &object, rules) {
                Ok(Some(_)) => ObjectValidity::Valid,
                Ok(None) => ObjectValidity::Unused,
                Err(rejection) => ObjectValidity::Invalid(rejection),
            }
        })
    }

    /// The object's resync shard.
    fn shard(&self) -> u32 {
        let mut hasher = DefaultHasher::new();
        (self.object.namespace(), self.object.name_any()).hash(&mut hasher);
        u32::try_from(hasher.finish() % u64::from(RESYNC_SHARDS)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn resyncs_of_many_objects_are_spread_over_time() {
        let stored = |number: u32| {
            let object = json!({
                "apiVersion": "v1", "kind": "Service",
                "metadata": { "name": format!("service-{number}") }
            });
            let mut stored = TrackedObject::new(serde_json::from_value(object).unwrap());
            stored.reschedule(true);
            (stored.due.duration_since(Instant::now()) + Duration::from_millis(500)).as_secs()
        };
        let mut parts: BTreeMap<u64, usize> = BTreeMap::new();
        (0..1000).for_each(|number| *parts.entry(stored(number)).or_default() += 1);
        assert_eq!(parts.len(), RESYNC_SHARDS as usize, "{parts:?}");
        assert!(
            parts.iter().all(|(due, count)| (60..=120).contains(due) && *count < 150),
            "{parts:?}"
        );
    }
}
