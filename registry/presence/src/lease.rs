//! Lease expiry for local workloads.
//!
//! Renewal only writes a timestamp, in constant time. Each lease sits in one slot of a coarse
//! schedule. When the slot is due, the lease either expires or moves to the slot of its current
//! deadline. A lease is therefore checked about once per lease period, however often it is renewed.

use causeway_model::WorkloadId;
use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

/// The schedule's granularity. A lease expires at most this late.
const SLOT: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct LeaseTable {
    lease: Duration,
    start: Instant,
    /// Every lease counts as renewed at this time or later.
    floor: Instant,
    /// The latest renewal of any lease.
    last_renewal: Instant,
    /// Never iterated, so its order does not affect determinism.
    leases: HashMap<WorkloadId, WorkloadLease>,
    schedule: BTreeSet<(u64, WorkloadId)>,
}

#[derive(Debug)]
struct WorkloadLease {
    last_seen: Instant,
    slot: u64,
}

impl LeaseTable {
    pub(crate) fn new(lease: Duration, now: Instant) -> Self {
        Self {
            lease,
            start: now,
            floor: now,
            last_renewal: now,
            leases: HashMap::new(),
            schedule: BTreeSet::new(),
        }
    }

    /// Renews the workload's lease. Returns false if it has none.
    pub(crate) fn renew(&mut self, now: Instant, workload: WorkloadId) -> bool {
        let Some(lease) = self.leases.get_mut(&workload) else { return false };
        lease.last_seen = lease.last_seen.max(now);
        self.last_renewal = self.last_renewal.max(now);
        true
    }

    pub(crate) fn was_any_renewed_since(&self, time: Instant) -> bool {
        self.last_renewal >= time
    }

    /// Starts or renews a lease.
    pub(crate) fn grant(&mut self, now: Instant, workload: WorkloadId) {
        if !self.renew(now, workload) {
            let slot = slot_of(self.start, now + self.lease);
            self.leases.insert(workload, WorkloadLease { last_seen: now, slot });
            self.schedule.insert((slot, workload));
        }
    }

    pub(crate) fn end(&mut self, workload: WorkloadId) {
        if let Some(lease) = self.leases.remove(&workload) {
            self.schedule.remove(&(lease.slot, workload));
        }
    }

    /// Restarts every lease at `now`.
    pub(crate) fn extend_all(&mut self, now: Instant) {
        self.floor = self.floor.max(now);
    }

    /// The workloads whose leases would expire at `now`.
    pub(crate) fn expiring(&self, now: Instant) -> Vec<WorkloadId> {
        let due = self.schedule.iter().take_while(|(slot, _)| self.time(*slot) <= now);
        due.map(|&(_, workload)| workload)
            .filter(|id| {
                self.leases.get(id).is_some_and(|lease| lease.last_seen + self.lease <= now)
            })
            .collect()
    }

    /// Removes and returns one workload whose lease has expired.
    pub(crate) fn expire(&mut self, now: Instant) -> Option<WorkloadId> {
        while let Some(&(slot, workload)) = self.schedule.first() {
            if self.time(slot) > now {
                return None;
            }
            self.schedule.pop_first();
            let Some(lease) = self.leases.get_mut(&workload) else { continue };
            let deadline = lease.last_seen.max(self.floor) + self.lease;
            if deadline <= now {
                self.leases.remove(&workload);
                return Some(workload);
            }
            let slot = slot_of(self.start, deadline);
            lease.slot = slot;
            self.schedule.insert((slot, workload));
        }
        None
    }

    /// The earliest time at which a lease may expire.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.schedule.first().map(|&(slot, _)| self.time(slot))
    }

    fn time(&self, slot: u64) -> Instant {
        let millis = u64::try_from(SLOT.as_millis()).unwrap_or(u64::MAX);
        self.start + Duration::from_millis(slot.saturating_mul(millis))
    }
}

/// The first slot that is not before `time`.
fn slot_of(start: Instant, time: Instant) -> u64 {
    let nanos = time.saturating_duration_since(start).as_nanos();
    u64::try_from(nanos.div_ceil(SLOT.as_nanos())).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(1500);

    fn drain(leases: &mut LeaseTable, now: Instant) -> Vec<WorkloadId> {
        std::iter::from_fn(|| leases.expire(now)).collect()
    }

    #[test]
    fn a_lease_expires_within_one_slot_of_its_deadline() {
        let start = Instant::now();
        let mut leases = LeaseTable::new(LEASE, start);
        let granted = start + Duration::from_millis(13);
        leases.grant(granted, WorkloadId(1));
        assert!(drain(&mut leases, granted + LEASE - Duration::from_millis(1)).is_empty());
        let due = leases.next_deadline().unwrap();
        assert!(due >= granted + LEASE && due <= granted + LEASE + SLOT);
        assert_eq!(drain(&mut leases, due), [WorkloadId(1)]);
        assert_eq!(leases.next_deadline(), None);
        assert!(!leases.renew(due, WorkloadId(1)));
    }

    #[test]
    fn repeated_grant_and_end_leaks_nothing() {
        let start = Instant::now();
        let mut leases = LeaseTable::new(LEASE, start);
        for i in 0..1000u64 {
            leases.grant(start + Duration::from_millis(i), WorkloadId(1));
            leases.end(WorkloadId(1));
        }
        assert!(leases.schedule.is_empty() && leases.leases.is_empty());
    }

    #[test]
    fn each_lease_is_checked_about_once_per_lease_time() {
        let start = Instant::now();
        let mut leases = LeaseTable::new(LEASE, start);
        let count = 50_000u64;
        (0..count).for_each(|w| leases.grant(start, WorkloadId(w)));
        let mut looked_at = 0;
        for step in 1..=600u64 {
            let now = start + Duration::from_millis(10 * step);
            if step % 50 == 0 {
                (0..count).for_each(|w| assert!(leases.renew(now, WorkloadId(w))));
            }
            let due =
                leases.schedule.iter().take_while(|(slot, _)| leases.time(*slot) <= now).count();
            looked_at += due;
            assert_eq!(leases.expire(now), None);
        }
        assert!(looked_at as u64 <= count * 6, "{looked_at}");
    }

    #[test]
    fn extending_gives_everyone_a_full_lease() {
        let start = Instant::now();
        let mut leases = LeaseTable::new(LEASE, start);
        leases.grant(start, WorkloadId(1));
        let late = start + 4 * LEASE;
        leases.extend_all(late);
        assert!(drain(&mut leases, late).is_empty());
        assert_eq!(drain(&mut leases, late + LEASE + SLOT), [WorkloadId(1)]);
    }
}
