//! Tracks the local instances that a sidecar or linked cluster is connected to, and which of them
//! it must be told are dead. No I/O.

use causeway_model::WorkloadId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// An instance without a lease counts as dead after this long. A direct path may keep working, but
/// a server would miss changes to its policies. Each session counts by itself, so that an outage of
/// the gateways does not count.
const MAX_ABSENCE: Duration = Duration::from_secs(180);
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// The instances that one session watches, and pending notifications.
#[derive(Debug, Default)]
pub struct WatchedInstances {
    instances: BTreeSet<WorkloadId>,
    gone: BTreeSet<WorkloadId>,
    absent_since: BTreeMap<WorkloadId, Instant>,
    next_check: Option<Instant>,
}

impl WatchedInstances {
    /// Replaces the set of watched instances.
    pub fn set(
        &mut self,
        instances: impl IntoIterator<Item = WorkloadId>,
        is_dead: impl Fn(WorkloadId) -> bool,
    ) {
        self.instances = instances.into_iter().collect();
        self.gone.clear();
        self.check(is_dead);
    }

    /// Rechecks every instance, in case a change was missed.
    pub fn check(&mut self, is_dead: impl Fn(WorkloadId) -> bool) {
        self.gone.extend(self.instances.extract_if(.., |instance| is_dead(*instance)));
    }

    /// Records that an instance is dead, and stops watching it.
    pub fn handle_gone(&mut self, instance: WorkloadId) {
        self.gone.extend(self.instances.take(&instance));
    }

    /// Looks for long absences if that is due. Call it after [`Self::set`] too.
    pub fn handle_timeout(&mut self, now: Instant, has_lease: impl Fn(WorkloadId) -> bool) {
        if self.next_check > Some(now) {
            return;
        }
        let earlier = std::mem::take(&mut self.absent_since);
        let since = |instance| earlier.get(&instance).copied().unwrap_or(now);
        self.check(|instance| since(instance) + MAX_ABSENCE <= now && !has_lease(instance));
        let absent = self.instances.iter().copied().filter(|instance| !has_lease(*instance));
        self.absent_since = absent.map(|instance| (instance, since(instance))).collect();
        self.next_check = (!self.instances.is_empty()).then(|| now + CHECK_INTERVAL);
    }

    /// When to call [`Self::handle_timeout`].
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.next_check
    }

    /// Takes the instances to report as gone.
    pub fn take_gone(&mut self) -> Option<Vec<WorkloadId>> {
        (!self.gone.is_empty()).then(|| std::mem::take(&mut self.gone).into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_three_minutes_without_a_lease_count_as_death() {
        let [absent, returning] = [1, 2].map(WorkloadId);
        let start = Instant::now();
        let mut watched = WatchedInstances::default();
        watched.set([absent, returning], |_| false);
        for second in 0..=200 {
            let has_lease = |id| id == returning && (90..110).contains(&second);
            watched.handle_timeout(start + Duration::from_secs(second), has_lease);
            assert_eq!(watched.take_gone(), (second == 180).then(|| vec![absent]));
        }
    }

    #[test]
    fn each_watched_death_is_reported_once() {
        let [early, announced, missed, unwatched] = [1, 2, 3, 4].map(WorkloadId);
        let mut watched = WatchedInstances::default();
        watched.set([early, announced, missed], |id| id == early);
        watched.handle_gone(announced);
        watched.handle_gone(unwatched);
        assert_eq!(watched.take_gone(), Some(vec![early, announced]));
        watched.check(|_| true);
        assert_eq!(watched.take_gone(), Some(vec![missed]));
        watched.handle_gone(announced);
        assert_eq!(watched.take_gone(), None);
    }
}
