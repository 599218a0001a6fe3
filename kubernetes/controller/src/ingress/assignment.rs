//! The entries of one ingress, kept between plans so that a change costs only its own work.

use super::backends::BackendKey;
use super::routes::RouteTranslation;
use causeway_model::ingress::{IngressChanges, IngressEntries, entry_size};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How often each key is in use. It has no zeros.
pub(super) type UseCounts<K> = BTreeMap<K, usize>;

/// Whether a route comes or goes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RouteChange {
    Added,
    Removed,
}

impl RouteChange {
    pub(super) fn count<K: Clone + Ord>(self, counts: &mut UseCounts<K>, key: &K) {
        let count = counts.entry(key.clone()).or_default();
        *count = if self == Self::Added { *count + 1 } else { count.saturating_sub(1) };
        if *count == 0 {
            counts.remove(key);
        }
    }
}

#[derive(Default)]
pub(super) struct IngressAssignment {
    pub(super) entries: IngressEntries,
    /// The size of `entries`.
    pub(super) bytes: usize,
    /// The changes of `entries` since they were last taken.
    pub(super) changes: IngressChanges,
    /// The backends of its valid routes.
    pub(super) backends: UseCounts<BackendKey>,
    /// The valid routes of each listener.
    pub(super) attached: UseCounts<Arc<str>>,
    /// The entries that are not routes.
    others: IngressEntries,
}

impl IngressAssignment {
    /// Adds or removes `route`, which has `entry` for `listeners` of this ingress.
    pub(super) fn change_route(
        &mut self,
        change: RouteChange,
        route: &RouteTranslation,
        listeners: &[Arc<str>],
        entry: &Arc<str>,
    ) {
        self.set(&route.key, (change == RouteChange::Added).then_some(entry));
        if route.error.is_none() {
            route.backends.iter().for_each(|(key, _)| change.count(&mut self.backends, key));
            listeners.iter().for_each(|key| change.count(&mut self.attached, key));
        }
    }

    /// Replaces the entries that are not routes.
    pub(super) fn set_others(&mut self, others: IngressEntries) {
        let before = std::mem::take(&mut self.others);
        causeway_model::ingress::changes(&before, &others)
            .for_each(|(key, entry)| self.set(key, entry));
        self.others = others;
    }

    fn set(&mut self, key: &Arc<str>, entry: Option<&Arc<str>>) {
        let size = |entry: Option<&Arc<str>>| entry.map_or(0, |entry| entry_size(key, Some(entry)));
        let old = match entry {
            Some(entry) => self.entries.insert(key.clone(), entry.clone()),
            None => self.entries.remove(key),
        };
        self.bytes = self.bytes + size(entry) - size(old.as_ref());
        self.changes.insert(key.clone(), entry.cloned());
    }
}
