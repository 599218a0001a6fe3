//! Tracks the local instances that a sidecar or linked cluster is connected to, and decides when
//! one is gone. No I/O.

use causeway_model::WorkloadId;
use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

/// After startup, unknown instances do not count as gone for this long. By then sidecars have
/// reattached, at the latest after their old connections time out.
const STARTUP_GRACE: Duration = Duration::from_secs(30);
/// How long an instance may be unknown before it counts as gone. Its presence may still be in
/// flight.
const UNKNOWN_GRACE: Duration = Duration::from_secs(2);

/// The instances that one session watches, and pending notifications.
#[derive(Debug)]
pub struct WatchedInstances {
    /// End of the startup grace period.
    grace_until: Instant,
    instances: BTreeSet<WorkloadId>,
    /// Instances not known to be alive and when they count as gone, soonest first.
    deadlines: VecDeque<(Instant, WorkloadId)>,
    suspects: BTreeSet<WorkloadId>,
    gone: BTreeSet<WorkloadId>,
}

impl WatchedInstances {
    /// Creates an empty watch for a process with this `uptime`.
    pub fn with_uptime(now: Instant, uptime: Duration) -> Self {
        Self::new(now + STARTUP_GRACE.saturating_sub(uptime))
    }

    /// Creates an empty watch. Unknown instances do not count as gone before `grace_until`.
    pub(crate) fn new(grace_until: Instant) -> Self {
        Self {
            grace_until,
            instances: BTreeSet::new(),
            deadlines: VecDeque::new(),
            suspects: BTreeSet::new(),
            gone: BTreeSet::new(),
        }
    }

    /// Replaces the set of watched instances.
    pub fn set(
        &mut self,
        now: Instant,
        instances: impl IntoIterator<Item = WorkloadId>,
        alive: impl Fn(WorkloadId) -> bool,
    ) {
        self.instances = instances.into_iter().collect();
        let instances = &self.instances;
        self.deadlines.retain(|(_, instance)| instances.contains(instance));
        self.suspects.retain(|instance| instances.contains(instance));
        self.gone.retain(|instance| instances.contains(instance));
        self.check(now, alive);
    }

    /// Rechecks every instance, in case a change was missed.
    pub fn check(&mut self, now: Instant, alive: impl Fn(WorkloadId) -> bool) {
        let due = self.grace_until.max(now + UNKNOWN_GRACE);
        for &instance in &self.instances {
            if !alive(instance) && !self.gone.contains(&instance) && self.suspects.insert(instance)
            {
                self.deadlines.push_back((due, instance));
            }
        }
    }

    /// Marks an instance as definitely gone.
    pub fn handle_gone(&mut self, instance: WorkloadId) {
        if self.instances.contains(&instance) {
            self.gone.insert(instance);
        }
    }

    /// Handles the deadline from [`Self::poll_timeout`].
    pub fn handle_timeout(&mut self, now: Instant, alive: impl Fn(WorkloadId) -> bool) {
        while let Some((_, instance)) = self.deadlines.pop_front_if(|(due, _)| *due <= now) {
            self.suspects.remove(&instance);
            if !alive(instance) {
                self.handle_gone(instance);
            }
        }
    }

    /// When the next suspect instance counts as gone.
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.deadlines.front().map(|(due, _)| *due)
    }

    /// Takes the instances to report as gone and stops watching them.
    pub fn take_gone(&mut self) -> Option<Vec<WorkloadId>> {
        if self.gone.is_empty() {
            return None;
        }
        let gone: Vec<WorkloadId> = std::mem::take(&mut self.gone).into_iter().collect();
        for instance in &gone {
            self.instances.remove(instance);
        }
        Some(gone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[u64]) -> Vec<WorkloadId> {
        ids.iter().copied().map(WorkloadId).collect()
    }

    #[test]
    fn an_instance_still_unknown_after_the_grace_period_is_gone() {
        let start = Instant::now();
        let mut watched = WatchedInstances::new(start);
        watched.set(start, ids(&[1, 2, 3]), |id| id.0 == 1);
        assert_eq!(watched.take_gone(), None);
        assert_eq!(watched.poll_timeout(), Some(start + UNKNOWN_GRACE));
        let later = start + UNKNOWN_GRACE / 2;
        watched.set(later, ids(&[1, 2, 3, 4]), |id| id.0 == 1);
        assert_eq!(
            watched.poll_timeout(),
            Some(start + UNKNOWN_GRACE),
            "saying it again wins no time"
        );
        watched.handle_timeout(start + UNKNOWN_GRACE, |id| id.0 == 3);
        assert_eq!(watched.take_gone(), Some(ids(&[2])));
        assert_eq!(watched.poll_timeout(), Some(later + UNKNOWN_GRACE));
        watched.handle_timeout(later + UNKNOWN_GRACE, |_| false);
        assert_eq!(watched.take_gone(), Some(ids(&[4])));
        assert_eq!(watched.poll_timeout(), None);
    }

    #[test]
    fn a_gone_instance_is_reported_immediately_and_once() {
        let start = Instant::now();
        let mut watched = WatchedInstances::new(start);
        watched.set(start, ids(&[1, 2]), |_| true);
        watched.handle_gone(WorkloadId(2));
        watched.handle_gone(WorkloadId(9));
        assert_eq!(watched.take_gone(), Some(ids(&[2])));
        watched.handle_gone(WorkloadId(2));
        assert_eq!(watched.take_gone(), None);
        watched.handle_gone(WorkloadId(1));
        watched.set(start, ids(&[7]), |_| true);
        assert_eq!(watched.take_gone(), None, "nobody asks for it any longer");
    }

    #[test]
    fn no_instance_is_gone_during_the_startup_grace_period() {
        let start = Instant::now();
        let grace_until = start + 5 * UNKNOWN_GRACE;
        let mut watched = WatchedInstances::new(grace_until);
        watched.set(start, ids(&[1, 2]), |_| false);
        assert_eq!(watched.poll_timeout(), Some(grace_until));
        watched.handle_gone(WorkloadId(1));
        assert_eq!(watched.take_gone(), Some(ids(&[1])), "what it saw die is gone all the same");
        watched.handle_timeout(grace_until, |_| false);
        assert_eq!(watched.take_gone(), Some(ids(&[2])));
    }

    #[test]
    fn a_recheck_finds_missed_changes() {
        let start = Instant::now();
        let mut watched = WatchedInstances::new(start);
        watched.set(start, ids(&[1, 2]), |_| true);
        watched.check(start, |id| id.0 == 1);
        watched.check(start, |id| id.0 == 1);
        watched.handle_timeout(start + UNKNOWN_GRACE, |id| id.0 == 1);
        assert_eq!(watched.take_gone(), Some(ids(&[2])));
    }
}
