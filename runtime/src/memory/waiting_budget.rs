//! Limits the memory of accepted connections that wait for their admission.

use super::cgroup;
use super::pressure::is_measured_full;
use super::reserve::AdmissionClass;
use std::collections::HashMap;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Waiting connections may always take this much of the limit.
const GUARANTEED_PERCENT: u64 = 4;
/// They may take this much while it is free. With more, too few calls could run.
const MAX_PERCENT: u64 = 25;
/// Further room, only for small classes.
const SMALL_CLASS_PERCENT: u64 = 1;
/// A class is small if it has at most the total divided by this.
const SMALL_CLASS_DIVISOR: u64 = 4;
/// How long a burst may block the kernel's backlog before its connections are refused.
const OVERFLOW_GRACE: Duration = Duration::from_secs(2);
/// An overflow is over once all connections have found room for this long.
const OVERFLOW_END: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// There is no memory even to let a call wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "too many calls wait at the cgroup's memory limit of {} MiB: raise that limit",
    cgroup::limit().unwrap_or(0) >> 20
)]
pub struct MemoryLimitError;

/// Counts a waiting connection until it is dropped.
#[derive(Debug)]
pub struct WaitingConnectionPermit(WaitingMemoryCharge);

impl WaitingConnectionPermit {
    /// Takes `bytes` of the budget for a connection of `class`.
    ///
    /// # Errors
    /// The budget has been too small for a few seconds.
    pub async fn acquire(class: AdmissionClass, bytes: u64) -> Result<Self, MemoryLimitError> {
        loop {
            let is_memory_full = is_measured_full();
            if let Some(charge) = budget().charge(class, bytes, is_memory_full) {
                return Ok(Self(charge));
            }
            if budget().record_overflow(Instant::now()) >= OVERFLOW_GRACE {
                return Err(MemoryLimitError);
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}

impl Drop for WaitingConnectionPermit {
    fn drop(&mut self) {
        budget().release(&self.0);
    }
}

fn budget() -> MutexGuard<'static, WaitingConnectionBudget> {
    static BUDGET: LazyLock<Mutex<WaitingConnectionBudget>> =
        LazyLock::new(|| Mutex::new(WaitingConnectionBudget::new(cgroup::limit().unwrap_or(0))));
    BUDGET.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug)]
struct WaitingMemoryCharge {
    class: AdmissionClass,
    bytes: u64,
    uses_small_class_room: bool,
}

/// The bytes of the waiting connections of all listeners.
#[derive(Default)]
struct WaitingConnectionBudget {
    limit: u64,
    total: u64,
    /// The part of the total that is in the room for small classes.
    small_class_total: u64,
    by_class: HashMap<AdmissionClass, u64>,
    /// The first and the last time at which a connection found no room.
    overflow: Option<(Instant, Instant)>,
}

impl WaitingConnectionBudget {
    fn new(limit: u64) -> Self {
        Self { limit, ..Self::default() }
    }

    fn charge(
        &mut self,
        class: AdmissionClass,
        bytes: u64,
        is_memory_full: bool,
    ) -> Option<WaitingMemoryCharge> {
        let fits = |used: u64, percent: u64| used + bytes <= self.limit / 100 * percent;
        let percent = if is_memory_full { GUARANTEED_PERCENT } else { MAX_PERCENT };
        let uses_small_class_room = !fits(self.total, percent);
        if uses_small_class_room {
            let of_class = self.by_class.get(&class).copied().unwrap_or(0);
            let is_small = of_class <= self.total / SMALL_CLASS_DIVISOR;
            if !is_small || !fits(self.small_class_total, SMALL_CLASS_PERCENT) {
                return None;
            }
            self.small_class_total += bytes;
        }
        self.total += bytes;
        *self.by_class.entry(class).or_default() += bytes;
        Some(WaitingMemoryCharge { class, bytes, uses_small_class_room })
    }

    fn release(&mut self, charge: &WaitingMemoryCharge) {
        self.total -= charge.bytes;
        if charge.uses_small_class_room {
            self.small_class_total -= charge.bytes;
        }
        let of_class = self.by_class.remove(&charge.class).unwrap_or(0);
        if of_class > charge.bytes {
            self.by_class.insert(charge.class, of_class - charge.bytes);
        }
    }

    /// Returns how long connections have been without room.
    fn record_overflow(&mut self, now: Instant) -> Duration {
        let current = self.overflow.filter(|(_, last)| now < *last + OVERFLOW_END);
        let first = current.map_or(now, |(first, _)| first);
        self.overflow = Some((first, now));
        now.saturating_duration_since(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(
        budget: &mut WaitingConnectionBudget,
        key: &str,
        is_full: bool,
    ) -> Vec<WaitingMemoryCharge> {
        let class = AdmissionClass::for_connection(key);
        std::iter::from_fn(|| budget.charge(class, 10, is_full)).collect()
    }

    #[test]
    fn a_large_class_leaves_room_for_small_ones() {
        for (is_memory_full, room) in [(true, 40), (false, 250)] {
            let mut budget = WaitingConnectionBudget::new(10_000);
            let uploads = fill(&mut budget, "uploads", is_memory_full);
            let calls = fill(&mut budget, "calls", true);
            assert_eq!((uploads.len(), calls.len()), (room, 10));
            assert!(fill(&mut budget, "others", true).is_empty());
            uploads.iter().chain(&calls).for_each(|charge| budget.release(charge));
            assert_eq!((budget.total, budget.small_class_total, budget.by_class.len()), (0, 0, 0));
        }
    }

    #[test]
    fn each_burst_gets_its_own_grace() {
        let mut budget = WaitingConnectionBudget::new(0);
        let start = Instant::now();
        let lengths = [0, 1, 9, 19, 20]
            .map(|second| budget.record_overflow(start + Duration::from_secs(second)).as_secs());
        assert_eq!(lengths, [0, 1, 9, 0, 1]);
    }
}
