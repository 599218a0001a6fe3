//! The cache of names in use, by name and by virtual address, and of unknown names.

use super::{ActiveName, SubscribedService, offered_ports};
use causeway_model::{Vip, VipName};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::Instant;

/// How long a name without a virtual address is cached as unknown.
const NEGATIVE_TTL: Duration = Duration::from_secs(2);
/// How long a name without offers stays subscribed after its last query.
const AWAITED_TTL: Duration = Duration::from_secs(60);
/// Maximum number of cached unknown names.
const MAX_UNKNOWN: usize = 1024;

struct NameCacheEntry {
    name: Arc<ActiveName>,
    /// Sequence number of the last use.
    used: AtomicU64,
}

/// Why a name is unknown.
pub(super) enum MissingNamePart {
    /// No cluster offers the service. The subscription is kept, so that gateways report a new
    /// offer.
    Offers(SubscribedService),
    /// The gateways have no virtual address for it.
    Vip,
}

struct UnknownName {
    missing: MissingNamePart,
    last_query: Mutex<Instant>,
}

impl UnknownName {
    /// Whether the name is still unknown for a query at `now`.
    fn is_still_unknown(&self, now: Instant) -> bool {
        let mut last_query = self.last_query.lock();
        match &self.missing {
            MissingNamePart::Offers(subscribed) => {
                *last_query = now;
                subscribed
                    .view
                    .borrow()
                    .as_deref()
                    .is_some_and(|view| offered_ports(view).is_empty())
            }
            MissingNamePart::Vip => now < *last_query + NEGATIVE_TTL,
        }
    }

    /// Whether gateways have reported an offer since it was cached.
    fn is_offered(&self) -> bool {
        let MissingNamePart::Offers(subscribed) = &self.missing else { return false };
        subscribed.view.borrow().as_deref().is_some_and(|view| !offered_ports(view).is_empty())
    }

    /// Whether it is subscribed and waiting for an offer.
    fn is_awaited(&self) -> bool {
        matches!(self.missing, MissingNamePart::Offers(_))
    }

    fn is_expired(&self, now: Instant) -> bool {
        let keep = if self.is_awaited() { AWAITED_TTL } else { NEGATIVE_TTL };
        now >= self.last_query() + keep
    }

    fn last_query(&self) -> Instant {
        *self.last_query.lock()
    }
}

/// An LRU cache of names in use. Names without offers share the capacity that is left.
pub(super) struct NameCache {
    capacity: usize,
    by_name: FxHashMap<VipName, NameCacheEntry>,
    by_vip: FxHashMap<Vip, VipName>,
    unknown: FxHashMap<VipName, UnknownName>,
    uses: AtomicU64,
}

impl NameCache {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            capacity: capacity.max(1),
            by_name: FxHashMap::default(),
            by_vip: FxHashMap::default(),
            unknown: FxHashMap::default(),
            uses: AtomicU64::new(0),
        }
    }

    /// Maximum number of names in use.
    pub(super) fn capacity(&self) -> usize {
        self.capacity
    }

    pub(super) fn by_name(&self, name: &VipName) -> Option<Arc<ActiveName>> {
        let entry = self.by_name.get(name)?;
        entry.used.store(self.uses.fetch_add(1, Relaxed), Relaxed);
        Some(Arc::clone(&entry.name))
    }

    pub(super) fn by_vip(&self, vip: Vip) -> Option<Arc<ActiveName>> {
        self.by_vip.get(&vip).and_then(|name| self.by_name(name))
    }

    /// Every name in use.
    pub(super) fn all(&self) -> impl Iterator<Item = Arc<ActiveName>> {
        self.by_name.values().map(|entry| Arc::clone(&entry.name))
    }

    /// Adds `name` unless it is already present. Returns the cached name and the evicted one, if
    /// any.
    pub(super) fn add(&mut self, name: ActiveName) -> (Arc<ActiveName>, Option<VipName>) {
        if let Some(known) = self.by_name(&name.name) {
            return (known, None);
        }
        self.unknown.remove(&name.name);
        let full = self.by_name.len() >= self.capacity;
        let evicted = full.then(|| self.evict_oldest()).flatten();
        if !self.has_room() {
            self.evict_unknown(UnknownName::is_awaited);
        }
        let name = Arc::new(name);
        self.by_vip.insert(name.vip, name.name.clone());
        let used = AtomicU64::new(self.uses.fetch_add(1, Relaxed));
        self.by_name.insert(name.name.clone(), NameCacheEntry { name: Arc::clone(&name), used });
        (name, evicted)
    }

    fn evict_oldest(&mut self) -> Option<VipName> {
        let oldest = self.by_name.iter().min_by_key(|(_, entry)| entry.used.load(Relaxed));
        let name = oldest.map(|(name, _)| name.clone())?;
        let entry = self.by_name.remove(&name)?;
        self.by_vip.remove(&entry.name.vip);
        Some(name)
    }

    /// Whether another name fits. Awaited names count, because they also hold a subscription.
    fn has_room(&self) -> bool {
        let awaited = self.unknown.values().filter(|unknown| unknown.is_awaited()).count();
        self.by_name.len() + awaited < self.capacity
    }

    /// Removes the unknown name that was queried longest ago, among those that are `eligible`.
    fn evict_unknown(&mut self, eligible: fn(&UnknownName) -> bool) {
        let names = self.unknown.iter().filter(|(_, unknown)| eligible(unknown));
        let oldest = names.min_by_key(|(_, unknown)| unknown.last_query());
        if let Some(name) = oldest.map(|(name, _)| name.clone()) {
            self.unknown.remove(&name);
        }
    }

    /// Whether `name` is cached as unknown for a query at `now`.
    pub(super) fn is_unknown(&self, name: &VipName, now: Instant) -> bool {
        self.unknown.get(name).is_some_and(|unknown| unknown.is_still_unknown(now))
    }

    /// Whether `name` is cached as unknown, but has an offer now.
    pub(super) fn has_appeared(&self, name: &VipName) -> bool {
        self.unknown.get(name).is_some_and(UnknownName::is_offered)
    }

    /// Caches `name` as unknown. It displaces another unknown name if necessary.
    pub(super) fn add_unknown(&mut self, name: VipName, missing: MissingNamePart, now: Instant) {
        let unknown = UnknownName { missing, last_query: Mutex::new(now) };
        self.unknown.remove(&name);
        if unknown.is_awaited() && !self.has_room() {
            self.evict_unknown(UnknownName::is_awaited);
        }
        if self.unknown.len() >= MAX_UNKNOWN {
            self.evict_unknown(|_| true);
        }
        if !unknown.is_awaited() || self.has_room() {
            self.unknown.insert(name, unknown);
        }
    }

    /// Removes unknown names that were not queried recently.
    pub(super) fn expire_unknown(&mut self, now: Instant) {
        self.unknown.retain(|_, unknown| !unknown.is_expired(now));
    }
}
