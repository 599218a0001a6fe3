//! A bounded two-way cache of names and virtual addresses, with second-chance eviction. Pure.

use super::NamedVip;
use causeway_model::{Vip, VipName};
use causeway_wire::control::MAX_SUBSCRIPTIONS;
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Maximum number of entries.
const CAPACITY: usize = MAX_SUBSCRIPTIONS;

#[derive(Debug)]
struct VipCacheEntry {
    vip: Vip,
    /// Set on lookup and cleared by eviction scans. Atomic so that lookups only need a read lock.
    used: AtomicBool,
}

impl VipCacheEntry {
    fn touch(&self) {
        // an unconditional write would bounce the cache line between cores
        if !self.used.load(Relaxed) {
            self.used.store(true, Relaxed);
        }
    }
}

/// Names and virtual addresses.
#[derive(Debug, Default)]
pub(super) struct VipCache {
    by_name: HashMap<VipName, VipCacheEntry>,
    by_vip: HashMap<Vip, VipName>,
    /// The keys of `by_name` in eviction order.
    order: VecDeque<VipName>,
}

impl VipCache {
    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    pub(super) fn vip(&self, name: &VipName) -> Option<Vip> {
        let entry = self.by_name.get(name)?;
        entry.touch();
        Some(entry.vip)
    }

    pub(super) fn name(&self, vip: Vip) -> Option<VipName> {
        let name = self.by_vip.get(&vip)?;
        if let Some(entry) = self.by_name.get(name) {
            entry.touch();
        }
        Some(name.clone())
    }

    pub(super) fn all(&self) -> Vec<NamedVip> {
        let entry = |name: &VipName| self.by_name.get(name).map(|entry| (name.clone(), entry.vip));
        self.order.iter().filter_map(entry).collect()
    }

    /// Inserts an entry and returns whether it is new. Conflicting entries are removed; they occur
    /// after the registry is restored from an older backup.
    pub(super) fn insert(&mut self, name: VipName, vip: Vip) -> bool {
        if self.by_name.get(&name).is_some_and(|entry| entry.vip == vip) {
            return false;
        }
        self.invalidate(&name);
        if let Some(other) = self.by_vip.get(&vip).cloned() {
            self.invalidate(&other);
        }
        if self.len() >= CAPACITY {
            self.evict();
        }
        self.by_vip.insert(vip, name.clone());
        self.order.push_back(name.clone());
        self.by_name.insert(name, VipCacheEntry { vip, used: AtomicBool::new(false) });
        true
    }

    fn invalidate(&mut self, name: &VipName) {
        if self.remove(name) {
            self.order.retain(|entry| entry != name);
        }
    }

    fn remove(&mut self, name: &VipName) -> bool {
        let Some(entry) = self.by_name.remove(name) else { return false };
        self.by_vip.remove(&entry.vip);
        true
    }

    /// Evicts the first entry that has not been used since the last scan.
    fn evict(&mut self) {
        while let Some(name) = self.order.pop_front() {
            let used = self.by_name.get(&name).is_some_and(|entry| entry.used.swap(false, Relaxed));
            if used {
                self.order.push_back(name);
            } else {
                self.remove(&name);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(n: usize) -> VipName {
        format!("s{n}.shop").parse().unwrap()
    }

    fn vip(n: usize) -> Vip {
        Vip::new(u32::try_from(n).unwrap() + 1).unwrap()
    }

    fn sound(memory: &VipCache) {
        assert!(memory.len() <= CAPACITY);
        assert_eq!((memory.by_name.len(), memory.by_vip.len()), (memory.len(), memory.len()));
        assert!(memory.all().iter().all(|(name, vip)| memory.by_vip[vip] == *name));
        assert_eq!(memory.all().len(), memory.len());
    }

    #[test]
    fn used_entries_outlive_unused_ones() {
        let mut memory = VipCache::default();
        for n in 0..4 * CAPACITY {
            assert!(memory.insert(name(n), vip(n)) && !memory.insert(name(n), vip(n)));
            // Lookups by name and by address both count as use.
            assert_eq!(memory.vip(&name(0)), Some(vip(0)), "{n}");
            if n > 0 {
                assert_eq!(memory.name(vip(1)), Some(name(1)), "{n}");
            }
        }
        sound(&memory);
        assert_eq!(memory.len(), CAPACITY);
        let last = 4 * CAPACITY - 1;
        assert_eq!((memory.vip(&name(2)), memory.vip(&name(last))), (None, Some(vip(last))));
    }

    #[test]
    fn the_cache_stays_bounded_when_all_entries_are_used() {
        let mut memory = VipCache::default();
        for n in 0..CAPACITY {
            memory.insert(name(n), vip(n));
            memory.vip(&name(n));
        }
        memory.insert(name(CAPACITY), vip(CAPACITY));
        sound(&memory);
        assert_eq!(
            (memory.vip(&name(0)), memory.vip(&name(CAPACITY))),
            (None, Some(vip(CAPACITY)))
        );
    }

    #[test]
    fn a_new_entry_replaces_conflicting_ones() {
        let mut memory = VipCache::default();
        memory.insert(name(1), vip(1));
        memory.insert(name(2), vip(2));
        assert!(memory.insert(name(1), vip(2)), "both are given up");
        assert_eq!(memory.all(), [(name(1), vip(2))]);
        assert_eq!((memory.name(vip(1)), memory.vip(&name(2))), (None, None));
        sound(&memory);
    }
}
