//! Aggregates sidecars' subscriptions per cluster.

use causeway_model::{ClusterId, WorkloadId};
use std::collections::{BTreeMap, BTreeSet};

/// The result of replacing a subscription list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InterestOutcome {
    /// The number of entries skipped because of the per-list or total limit.
    pub skipped: usize,
}

/// Sidecars' subscriptions to items in other clusters. Per-list and total limits bound its size.
#[derive(Debug)]
pub struct InterestIndex<K> {
    max_per_watcher: usize,
    max_total: usize,
    count: usize,
    watchers: BTreeMap<WorkloadId, BTreeSet<(ClusterId, K)>>,
    wanted: BTreeMap<ClusterId, BTreeMap<K, BTreeSet<WorkloadId>>>,
    changed: BTreeSet<ClusterId>,
}

impl<K: Ord + Copy> InterestIndex<K> {
    pub(crate) fn new(max_per_watcher: usize, max_total: usize) -> Self {
        Self {
            max_per_watcher,
            max_total,
            count: 0,
            watchers: BTreeMap::new(),
            wanted: BTreeMap::new(),
            changed: BTreeSet::new(),
        }
    }

    /// Replaces the subscriptions of `watcher`.
    pub fn set(
        &mut self,
        watcher: WorkloadId,
        list: impl IntoIterator<Item = (ClusterId, K)>,
    ) -> InterestOutcome {
        let old = self.watchers.remove(&watcher).unwrap_or_default();
        let room = self.max_per_watcher.min(self.max_total.saturating_sub(self.count - old.len()));
        let mut new = BTreeSet::new();
        let mut skipped = 0;
        for entry in list {
            if new.len() < room || new.contains(&entry) {
                new.insert(entry);
            } else {
                skipped += 1;
            }
        }
        self.count = self.count - old.len() + new.len();
        old.difference(&new).for_each(|&(cluster, key)| self.detach(watcher, cluster, key));
        new.difference(&old).for_each(|&(cluster, key)| self.attach(watcher, cluster, key));
        if !new.is_empty() {
            self.watchers.insert(watcher, new);
        }
        InterestOutcome { skipped }
    }

    /// The subscribed keys of `cluster`, in order.
    pub(crate) fn keys(&self, cluster: ClusterId) -> impl Iterator<Item = K> + '_ {
        self.wanted.get(&cluster).into_iter().flat_map(|keys| keys.keys().copied())
    }

    /// Removes the list of `watcher`.
    pub fn remove(&mut self, watcher: WorkloadId) {
        self.set(watcher, []);
    }

    /// The clusters whose subscribed keys changed since the last call.
    pub fn take_changed(&mut self) -> BTreeSet<ClusterId> {
        std::mem::take(&mut self.changed)
    }

    /// Removes `key` of `cluster` from all lists and returns its watchers.
    pub fn handle_gone(&mut self, cluster: ClusterId, key: K) -> Vec<WorkloadId> {
        let watchers: Vec<WorkloadId> = self
            .wanted
            .get(&cluster)
            .and_then(|keys| keys.get(&key))
            .into_iter()
            .flatten()
            .copied()
            .collect();
        for watcher in &watchers {
            self.detach(*watcher, cluster, key);
            self.count -= 1;
            if let Some(list) = self.watchers.get_mut(watcher) {
                list.remove(&(cluster, key));
                if list.is_empty() {
                    self.watchers.remove(watcher);
                }
            }
        }
        watchers
    }

    fn attach(&mut self, watcher: WorkloadId, cluster: ClusterId, key: K) {
        let watchers = self.wanted.entry(cluster).or_default().entry(key).or_default();
        if watchers.is_empty() {
            self.changed.insert(cluster);
        }
        watchers.insert(watcher);
    }

    fn detach(&mut self, watcher: WorkloadId, cluster: ClusterId, key: K) {
        let Some(keys) = self.wanted.get_mut(&cluster) else { return };
        let Some(watchers) = keys.get_mut(&key) else { return };
        watchers.remove(&watcher);
        if watchers.is_empty() {
            keys.remove(&key);
            self.changed.insert(cluster);
        }
        if keys.is_empty() {
            self.wanted.remove(&cluster);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn it_is_the_union_of_the_lists_and_reports_when_it_changes(
            steps in prop::collection::vec(
                (0u64..5, prop::collection::vec((1u32..4, 0u8..6), 0..6), any::<bool>()), 0..40
            )
        ) {
            let mut interest = InterestIndex::new(4, 12);
            let mut lists: BTreeMap<u64, BTreeSet<(u32, u8)>> = BTreeMap::new();
            for (watcher, list, forget) in steps {
                let before = lists.clone();
                if let (true, Some(&(cluster, key))) = (forget, list.first()) {
                    let told = interest.handle_gone(ClusterId::new(cluster).unwrap(), key);
                    let had: Vec<_> = lists.iter_mut().filter_map(
                        |(w, l)| l.remove(&(cluster, key)).then_some(WorkloadId(*w))
                    ).collect();
                    prop_assert_eq!(told, had);
                } else {
                    let left = interest.set(
                        WorkloadId(watcher),
                        list.iter().map(|(c, k)| (ClusterId::new(*c).unwrap(), *k))
                    ).skipped;
                    let others: usize = lists.iter().filter(
                        |(w, _)| **w != watcher
                    ).map(|(_, l)| l.len()).sum();
                    let mut kept = BTreeSet::new();
                    for entry in &list {
                        if kept.len() < 4.min(12 - others) { kept.insert(*entry); }
                    }
                    prop_assert_eq!(left, list.iter().filter(|e| !kept.contains(e)).count());
                    lists.insert(watcher, kept);
                }
                let changed = interest.take_changed();
                for cluster in 1..4 {
                    let of = |lists: &BTreeMap<u64, BTreeSet<(u32, u8)>>| -> BTreeSet<u8> {
                        lists.values().flatten().filter(
                            |(c, _)| *c == cluster
                        ).map(|(_, k)| *k).collect()
                    };
                    let id = ClusterId::new(cluster).unwrap();
                    prop_assert_eq!(interest.keys(id).collect::<BTreeSet<u8>>(), of(&lists));
                    if of(&lists) != of(&before) {
                        prop_assert!(changed.contains(&id));
                    }
                }
            }
        }
    }
}
