//! Turns the events of a watch into changes to a cache.
//!
//! A watch lists all objects again after an error. The cache keeps its entries during that relist
//! and drops those that are gone at its end, so that it is never incomplete.

use crate::object_key::ObjectKey;
use kube::Resource;
use kube::runtime::watcher::{self, Event};
use std::collections::{BTreeMap, HashSet};
use std::hash::Hash;

pub(crate) type WatchResult<T> = Result<Event<T>, watcher::Error>;

/// What an event means for the cache.
pub(crate) enum CacheChange<K, T> {
    Set(K, T),
    Remove(K),
    /// A list is complete, and only these objects exist.
    Retain(HashSet<K>),
}

/// The state of the watch on one kind.
pub(crate) struct ListTracker<K = ObjectKey> {
    /// The objects that the list in progress has returned.
    listed: HashSet<K>,
    /// Whether the first list is complete.
    pub(crate) is_complete: bool,
}

impl<K> Default for ListTracker<K> {
    fn default() -> Self {
        Self { listed: HashSet::new(), is_complete: false }
    }
}

impl<K: Clone + Eq + Hash> ListTracker<K> {
    pub(crate) fn change<T>(
        &mut self,
        event: Event<T>,
        key: impl Fn(&T) -> K,
    ) -> Option<CacheChange<K, T>> {
        match event {
            Event::Init => {
                self.listed.clear();
                None
            }
            Event::InitApply(object) => {
                let key = key(&object);
                self.listed.insert(key.clone());
                Some(CacheChange::Set(key, object))
            }
            Event::InitDone => {
                self.is_complete = true;
                Some(CacheChange::Retain(std::mem::take(&mut self.listed)))
            }
            Event::Apply(object) => Some(CacheChange::Set(key(&object), object)),
            Event::Delete(object) => Some(CacheChange::Remove(key(&object))),
        }
    }
}

impl ListTracker {
    /// Applies an event to a cache that holds the `value` of each object.
    pub(crate) fn update<T: Resource, V>(
        &mut self,
        cache: &mut BTreeMap<ObjectKey, V>,
        event: Event<T>,
        value: impl FnOnce(T) -> V,
    ) {
        match self.change(event, |object| ObjectKey::of(object.meta())) {
            Some(CacheChange::Set(key, object)) => drop(cache.insert(key, value(object))),
            Some(CacheChange::Remove(key)) => drop(cache.remove(&key)),
            Some(CacheChange::Retain(keys)) => cache.retain(|key, _| keys.contains(key)),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::Service;

    fn service(name: &str) -> Service {
        let mut service = Service::default();
        service.metadata.name = Some(name.to_owned());
        service
    }

    #[test]
    fn a_relist_removes_objects_only_at_its_end() {
        let mut list = ListTracker::default();
        let mut cache = BTreeMap::new();
        for (event, expected) in [
            (Event::Init, ""),
            (Event::InitApply(service("a")), "a"),
            (Event::InitDone, "a"),
            (Event::Apply(service("b")), "ab"),
            // This relist is interrupted.
            (Event::Init, "ab"),
            (Event::InitApply(service("a")), "ab"),
            (Event::Init, "ab"),
            (Event::InitApply(service("b")), "ab"),
            (Event::InitDone, "b"),
            (Event::Delete(service("b")), ""),
        ] {
            list.update(&mut cache, event, drop);
            assert_eq!(cache.keys().map(|key| &*key.name).collect::<String>(), expected);
        }
    }
}
