//! Keeps a little memory for calls that are unlike those that fill the limit.
//!
//! Each class of calls gets a few slots. Stalled transfers use up only those of their class, while
//! short calls return theirs at once.

use super::cgroup;
use super::pressure::is_at_hard_limit;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::time::sleep;

/// There is one slot for each such part of the limit, which makes a reserve of about 3 %.
const LIMIT_PER_SLOT: u64 = 2 << 20;
const MIN_SLOTS: usize = 16;
const MAX_SLOTS: usize = 256;
/// This many classes can have their full share.
const FULL_SHARES: usize = 8;
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Separate, because a connection with a slot needs another for its request.
static CONNECTIONS: Mutex<MemoryReserveTable> = Mutex::new(MemoryReserveTable::new());
static CALLS: Mutex<MemoryReserveTable> = Mutex::new(MemoryReserveTable::new());

tokio::task_local! {
    static TASK_SLOT: MemoryReserveSlot;
}

/// Calls or connections that probably need about the same memory and time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AdmissionClass {
    is_connection: bool,
    hash: u64,
}

impl AdmissionClass {
    /// The class of the requests and streams with this `key`.
    pub fn for_call(key: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        Self { is_connection: false, hash: hasher.finish() }
    }

    /// The class of the accepted TCP connections with this `key`.
    pub fn for_connection(key: impl Hash) -> Self {
        Self { is_connection: true, ..Self::for_call(key) }
    }

    /// Takes a slot, unless the class has used up its share.
    pub fn try_reserve(self) -> Option<MemoryReserveSlot> {
        let slots = usize::try_from(cgroup::limit()? / LIMIT_PER_SLOT).unwrap_or(MAX_SLOTS);
        let slots =
            if is_at_hard_limit() { FULL_SHARES } else { slots.clamp(MIN_SLOTS, MAX_SLOTS) };
        let table = if self.is_connection { &CONNECTIONS } else { &CALLS };
        table.lock().unwrap_or_else(PoisonError::into_inner).take(self.hash, slots)
    }

    /// Waits for a slot.
    pub async fn reserve(self) -> MemoryReserveSlot {
        let mut pause = FIRST_PAUSE;
        loop {
            if let Some(slot) = self.try_reserve() {
                return slot;
            }
            sleep(pause).await;
            pause = MAX_PAUSE.min(pause * 2);
        }
    }
}

/// Lets one call or connection run although memory is full. Dropping it frees the slot.
#[derive(Debug)]
pub struct MemoryReserveSlot {
    _holders: Arc<()>,
}

impl MemoryReserveSlot {
    /// A slot that no class has to give up.
    pub(super) fn extra() -> Self {
        Self { _holders: Arc::default() }
    }

    /// Holds the slot during `task`, whose handshake then needs no other.
    pub fn scope<F: Future>(self, task: F) -> impl Future<Output = F::Output> {
        TASK_SLOT.scope(self, task)
    }
}

/// Whether the current task runs in the [scope](MemoryReserveSlot::scope) of a slot.
pub(super) fn task_has_slot() -> bool {
    TASK_SLOT.try_with(|_| ()).is_ok()
}

/// Frees all slots after a shortage, so that long calls do not keep them until the next one.
pub(super) fn reset() {
    for table in [&CONNECTIONS, &CALLS] {
        table.lock().unwrap_or_else(PoisonError::into_inner).holders.clear();
    }
}

/// The slots in use.
struct MemoryReserveTable {
    /// By the hash of their class. Each slot is one strong reference.
    holders: BTreeMap<u64, Weak<()>>,
}

impl MemoryReserveTable {
    const fn new() -> Self {
        Self { holders: BTreeMap::new() }
    }

    fn take(&mut self, class: u64, slots: usize) -> Option<MemoryReserveSlot> {
        let share = slots / FULL_SHARES;
        if self.holders.get(&class).map_or(0, Weak::strong_count) >= share {
            return None;
        }
        self.holders.retain(|_, holders| holders.strong_count() > 0);
        // a class may have got more before the shares shrank
        let used = self.holders.values().map(|holders| holders.strong_count().min(share));
        if used.sum::<usize>() >= slots {
            return None;
        }
        let holders = self.holders.get(&class).and_then(Weak::upgrade).unwrap_or_default();
        self.holders.insert(class, Arc::downgrade(&holders));
        Some(MemoryReserveSlot { _holders: holders })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::iter::from_fn;

    #[test]
    fn a_class_gets_only_its_share_and_all_classes_only_the_reserve() {
        let mut table = MemoryReserveTable::new();
        let mut stalled: Vec<_> = from_fn(|| table.take(0, 64)).collect();
        assert_eq!(stalled.len(), 8);
        assert!(table.take(1, FULL_SHARES).is_some());
        let others: Vec<_> = (1..1000).filter_map(|class| table.take(class, 64)).collect();
        assert_eq!(others.len(), 56);
        stalled.pop();
        assert!(table.take(1000, 64).is_some());
    }
}
