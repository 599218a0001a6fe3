//! An ordered map whose clones share structure.
//!
//! Readers hold the previous catalog revision while the next one is built. An update copies only
//! the nodes on the path to one entry. The encoding is the same as a [`BTreeMap`]'s.

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;

/// An ordered map with the part of [`BTreeMap`]'s interface that the catalog uses.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PersistentMap<K: Ord, V> {
    entries: RedBlackTreeMapSync<K, V>,
}

impl<K: Ord + Clone, V: Clone> PersistentMap<K, V> {
    /// Mutable access to the value at `key`. Copies it first if it is shared with a clone.
    pub(crate) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.entries.get_mut(key)
    }

    /// Inserts `value` and returns the previous one.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let before = self.entries.get(&key).cloned();
        self.entries.insert_mut(key, value);
        before
    }

    /// Removes and returns the value at `key`.
    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let before = self.entries.get(key).cloned()?;
        self.entries.remove_mut(key);
        Some(before)
    }

    /// Applies `change` to the value at `key`, creating the value with `new` if absent.
    pub(crate) fn update<R>(
        &mut self,
        key: &K,
        new: impl FnOnce() -> V,
        change: impl FnOnce(&mut V) -> R,
    ) -> R {
        let mut value = self.entries.get(key).cloned().unwrap_or_else(new);
        let changed = change(&mut value);
        self.entries.insert_mut(key.clone(), value);
        changed
    }

    /// Removes the entries for which `keep` is false, at the cost of one removal each.
    pub(crate) fn retain(&mut self, keep: impl Fn(&K, &V) -> bool) {
        let gone: Vec<K> = self
            .iter()
            .filter(|(key, value)| !keep(key, value))
            .map(|(key, _)| key.clone())
            .collect();
        for key in gone {
            self.entries.remove_mut(&key);
        }
    }

    /// Applies `change` to the values that match `predicate`. Returns whether any did.
    pub(crate) fn update_where(
        &mut self,
        concerned: impl Fn(&V) -> bool,
        mut change: impl FnMut(&mut V),
    ) -> bool {
        let keys: Vec<K> =
            self.iter().filter(|(_, value)| concerned(value)).map(|(key, _)| key.clone()).collect();
        for key in &keys {
            self.entries.get_mut(key).map(&mut change);
        }
        !keys.is_empty()
    }
}

impl<'a, K: Ord + Clone + 'a, N: Ord + Clone> PersistentMap<K, BTreeSet<N>> {
    /// Moves `name` from the sets at the keys `from` to those at `to`. Drops empty sets.
    pub(crate) fn reindex<I: IntoIterator<Item = &'a K>>(&mut self, name: &N, from: I, to: I) {
        for key in from {
            if self.get_mut(key).is_some_and(|names| names.remove(name) && names.is_empty()) {
                self.remove(key);
            }
        }
        for key in to {
            self.update(key, BTreeSet::new, |names| names.insert(name.clone()));
        }
    }
}

impl<K: Ord, V> PersistentMap<K, V> {
    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.entries.get(key)
    }

    pub(crate) fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.entries.contains_key(key)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.size()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        self.entries.get_key_value(key)
    }

    /// Iterates in key order.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&K, &V)> {
        self.entries.iter()
    }

    pub(crate) fn keys(&self) -> impl ExactSizeIterator<Item = &K> {
        self.entries.keys()
    }

    pub(crate) fn values(&self) -> impl ExactSizeIterator<Item = &V> {
        self.entries.values()
    }

    /// The entries after `key`, without scanning earlier ones; all entries if `key` is `None`.
    pub(crate) fn after(&self, key: Option<&K>) -> impl Iterator<Item = (&K, &V)> {
        let from = key.map_or(Bound::Unbounded, Bound::Excluded);
        self.entries.range::<K, _>((from, Bound::Unbounded))
    }
}

impl<K: Ord, V> Default for PersistentMap<K, V> {
    fn default() -> Self {
        Self { entries: RedBlackTreeMapSync::new_sync() }
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for PersistentMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for PersistentMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        Self { entries: entries.into_iter().collect() }
    }
}

impl<K: Ord + Serialize, V: Serialize> Serialize for PersistentMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de, K, V> Deserialize<'de> for PersistentMap<K, V>
where
    K: Ord + Clone + Deserialize<'de>,
    V: Clone + Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(|entries| entries.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::cell::Cell;

    #[derive(Clone, Debug)]
    enum Step {
        Insert(u8, u32),
        Update(u8),
        Remove(u8),
        Retain(u8),
        ChangeWhere(u8),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            (any::<u8>(), any::<u32>()).prop_map(|(key, value)| Step::Insert(key, value)),
            any::<u8>().prop_map(Step::Update),
            any::<u8>().prop_map(Step::Remove),
            any::<u8>().prop_map(Step::Retain),
            any::<u8>().prop_map(Step::ChangeWhere),
        ]
    }

    proptest! {
        #[test]
        fn it_behaves_like_a_btree_map(
            steps in prop::collection::vec(step(), 0..200), from in any::<u8>()
        ) {
            let mut map = PersistentMap::default();
            let mut model = BTreeMap::new();
            for step in steps {
                let before = map.clone();
                let expected = model.clone();
                match step {
                    Step::Insert(key, value) => prop_assert_eq!(
                        map.insert(key, value), model.insert(key, value)
                    ),
                    Step::Update(key) => {
                        let add = |value: &mut u32| { *value = value.wrapping_add(1); *value };
                        prop_assert_eq!(
                            map.update(&key, || 7, add), add(model.entry(key).or_insert(7))
                        );
                    }
                    Step::Remove(key) => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                    Step::Retain(least) => {
                        map.retain(|key, _| *key >= least);
                        model.retain(|key, _| *key >= least);
                    }
                    Step::ChangeWhere(bits) => {
                        let bits = u32::from(bits);
                        let any = map.update_where(
                            |value| value & bits == bits, |value| *value ^= bits
                        );
                        let changed = model.values_mut().filter(|value| **value & bits == bits);
                        prop_assert_eq!(any, changed.map(|value| *value ^= bits).count() > 0);
                    }
                }
                // A reader's clone is not affected by the change.
                prop_assert!(before.iter().eq(expected.iter()));
                prop_assert!(map.iter().eq(model.iter()));
            }
            prop_assert_eq!(map.len(), model.len());
            prop_assert!(
                map.after(Some(&from)).eq(model.range((Bound::Excluded(from), Bound::Unbounded)))
            );
            let text = serde_json::to_string(&map).unwrap();
            prop_assert_eq!(&text, &serde_json::to_string(&model).unwrap());
            prop_assert_eq!(serde_json::from_str::<PersistentMap<u8, u32>>(&text).unwrap(), map);
        }
    }

    thread_local! {
        static COPIES: Cell<usize> = const { Cell::new(0) };
    }

    struct Counted;

    impl Clone for Counted {
        fn clone(&self) -> Self {
            COPIES.set(COPIES.get() + 1);
            Self
        }
    }

    #[test]
    fn changing_a_shared_map_copies_at_most_one_value() {
        let mut map: PersistentMap<u32, Counted> = (0..100_000).map(|key| (key, Counted)).collect();
        let reader = map.clone();
        COPIES.set(0);
        map.update(&70_000, || Counted, |_| ());
        map.insert(200_000, Counted);
        assert!(COPIES.get() <= 1, "{} values were copied", COPIES.get());
        assert_eq!((reader.len(), map.len()), (100_000, 100_001));
    }
}
