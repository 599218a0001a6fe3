//! Tracks workloads that disappeared without deregistering, because they were killed or cut off. No
//! I/O.

use causeway_model::{SpiffeId, WorkloadId};
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// Maximum number of lost workloads kept.
const MAX_RECENT: usize = 100;
/// How long a lost workload is reported.
const RETENTION: Duration = Duration::from_secs(600);
/// A disconnected workload is expected to reconnect or expire within this time.
const CLOSED_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of disconnected workloads tracked.
const MAX_CLOSED: usize = 4096;

/// A workload that disappeared without deregistering.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostWorkload {
    pub workload: WorkloadId,
    pub identity: SpiffeId,
    pub at: Instant,
}

/// Recently lost workloads that were attached to this gateway.
#[derive(Debug, Default)]
pub struct LostWorkloads {
    /// Attached here and not deregistered.
    attached: BTreeMap<WorkloadId, SpiffeId>,
    /// Recently disconnected.
    closed: BTreeMap<WorkloadId, (SpiffeId, Instant)>,
    /// When a full `closed` may be scanned for expired entries again.
    next_sweep: Option<Instant>,
    recent: VecDeque<LostWorkload>,
}

impl LostWorkloads {
    /// Records a control connection of `workload`.
    pub(super) fn open(&mut self, workload: WorkloadId, identity: &SpiffeId) {
        self.attached.insert(workload, identity.clone());
        self.closed.remove(&workload);
    }

    /// Forgets a workload that deregistered.
    pub(super) fn deregister(&mut self, workload: WorkloadId) {
        self.attached.remove(&workload);
        self.closed.remove(&workload);
    }

    /// Records that the workload's last control connection closed.
    pub(super) fn close(&mut self, now: Instant, workload: WorkloadId) {
        let Some(identity) = self.attached.remove(&workload) else { return };
        if self.closed.len() >= MAX_CLOSED && self.next_sweep.is_none_or(|at| at <= now) {
            self.next_sweep = Some(now + CLOSED_TIMEOUT / 10);
            self.closed.retain(|_, (_, at)| now.saturating_duration_since(*at) < CLOSED_TIMEOUT);
        }
        if self.closed.len() < MAX_CLOSED {
            self.closed.insert(workload, (identity, now));
        }
    }

    /// Records that no gateway reports the workload as alive. Returns whether it is lost.
    pub(super) fn handle_gone(&mut self, now: Instant, workload: WorkloadId) -> bool {
        let closed = self.closed.remove(&workload);
        let closed = closed.filter(|(_, at)| now.saturating_duration_since(*at) < CLOSED_TIMEOUT);
        // it stays attached, because a frozen process may resume on the same connection
        let Some(identity) =
            self.attached.get(&workload).cloned().or(closed.map(|(identity, _)| identity))
        else {
            return false;
        };
        if self.recent.len() >= MAX_RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back(LostWorkload { workload, identity, at: now });
        true
    }

    /// Up to 100 workloads lost in the last ten minutes, oldest first.
    pub fn recent(&self, now: Instant) -> impl Iterator<Item = &LostWorkload> {
        self.recent.iter().filter(move |lost| now.saturating_duration_since(lost.at) < RETENTION)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id() -> SpiffeId {
        "spiffe://iad.mesh/ns/shop/sa/payments".parse().unwrap()
    }

    fn recent(lost: &LostWorkloads, now: Instant) -> Vec<u64> {
        lost.recent(now).map(|lost| lost.workload.0).collect()
    }

    #[test]
    fn only_workloads_that_did_not_deregister_are_lost() {
        let mut lost = LostWorkloads::default();
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        (1..=5).for_each(|workload| lost.open(WorkloadId(workload), &id()));
        // Killed: its probes stop before its connection times out.
        lost.handle_gone(at(2), WorkloadId(1));
        lost.close(at(4), WorkloadId(1));
        // Graceful shutdown, as seen by the last of its gateways.
        lost.deregister(WorkloadId(2));
        lost.handle_gone(at(3), WorkloadId(2));
        lost.deregister(WorkloadId(3));
        lost.close(at(3), WorkloadId(3));
        lost.handle_gone(at(4), WorkloadId(3));
        // Its connection closes first.
        lost.close(at(3), WorkloadId(4));
        lost.handle_gone(at(5), WorkloadId(4));
        // It moved to another gateway and stopped there later.
        lost.close(at(3), WorkloadId(5));
        lost.handle_gone(at(60), WorkloadId(5));
        // It was never attached to this gateway.
        lost.handle_gone(at(60), WorkloadId(9));
        assert_eq!(recent(&lost, at(60)), [1, 4]);
        assert_eq!(lost.recent(at(60)).next().unwrap().identity, id());
        assert!(recent(&lost, at(700)).is_empty(), "it is forgotten");
        assert!(lost.attached.is_empty());
    }

    #[test]
    fn lost_workloads_are_bounded() {
        let mut lost = LostWorkloads::default();
        let now = Instant::now();
        for workload in 0..20_000 {
            lost.open(WorkloadId(workload), &id());
            if workload % 2 == 1 {
                lost.handle_gone(now, WorkloadId(workload));
            }
            lost.close(now, WorkloadId(workload));
        }
        assert_eq!(
            (recent(&lost, now).len(), lost.closed.len(), lost.attached.len()),
            (MAX_RECENT, MAX_CLOSED, 0)
        );
        assert_eq!(recent(&lost, now).last(), Some(&19_999), "the newest are kept");
    }
}
