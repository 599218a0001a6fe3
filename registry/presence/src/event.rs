//! Changes to the merged view, queued until polled.

use causeway_model::{ServiceName, WorkloadId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

/// A change to the merged view. Changes to one workload or service between polls are coalesced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PresenceEvent {
    /// The workload is new in the view.
    Up(WorkloadId),
    /// The workload's row, its gateways or their liveness changed. Certificate changes raise no
    /// event; query them when needed.
    Changed(WorkloadId),
    /// No gateway reports the workload, not even a dead one in its grace period.
    Gone(WorkloadId),
    /// An endpoint of the service was added, removed or changed. At most one event per service per
    /// [`service_interval`](crate::PresenceConfig::service_interval).
    ServiceChanged(ServiceName),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WorkloadEventKind {
    Up,
    Changed,
    Gone,
}

/// Events not yet polled, relative to the last poll.
#[derive(Debug, Default)]
pub(crate) struct PendingEvents {
    workloads: BTreeMap<WorkloadId, WorkloadEventKind>,
    services: BTreeSet<ServiceName>,
    throttle: Option<ServiceEventThrottle>,
}

/// Rate-limits events per service.
#[derive(Debug)]
struct ServiceEventThrottle {
    interval: Duration,
    now: Instant,
    /// Services with an event in the last `interval`, and whether each changed since.
    emitted: BTreeMap<ServiceName, bool>,
    /// When each of them may have its next event, in order.
    deadlines: VecDeque<(Instant, ServiceName)>,
    /// The number of them that changed since.
    pending: usize,
}

impl PendingEvents {
    pub(crate) fn up(&mut self, workload: WorkloadId) {
        // it left and returned between polls
        let kind = if self.workloads.contains_key(&workload) {
            WorkloadEventKind::Changed
        } else {
            WorkloadEventKind::Up
        };
        self.workloads.insert(workload, kind);
    }

    pub(crate) fn changed(&mut self, workload: WorkloadId) {
        self.workloads.entry(workload).or_insert(WorkloadEventKind::Changed);
    }

    pub(crate) fn gone(&mut self, workload: WorkloadId) {
        if self.workloads.insert(workload, WorkloadEventKind::Gone) == Some(WorkloadEventKind::Up) {
            // its `Up` event was never polled
            self.workloads.remove(&workload);
        }
    }

    pub(crate) fn service(&mut self, name: &ServiceName) {
        if let Some(throttle) = &mut self.throttle
            && let Some(again) = throttle.emitted.get_mut(name)
        {
            throttle.pending += usize::from(!std::mem::replace(again, true));
        } else if !self.services.contains(name) {
            self.services.insert(name.clone());
        }
    }

    /// Limits each service to one event per `interval`.
    pub(crate) fn throttle(&mut self, interval: Duration, now: Instant) {
        let (emitted, deadlines) = (BTreeMap::new(), VecDeque::new());
        self.throttle = (!interval.is_zero()).then_some(ServiceEventThrottle {
            interval,
            now,
            emitted,
            deadlines,
            pending: 0,
        });
    }

    /// Advances the clock and releases the service events that are due.
    pub(crate) fn advance(&mut self, now: Instant) {
        let Some(throttle) = &mut self.throttle else { return };
        throttle.now = now;
        while let Some((_, name)) = throttle.deadlines.pop_front_if(|(due, _)| *due <= now) {
            if throttle.emitted.remove(&name) == Some(true) {
                throttle.pending -= 1;
                self.services.insert(name);
            }
        }
    }

    /// When to call [`Self::advance`].
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let throttle = self.throttle.as_ref().filter(|throttle| throttle.pending > 0)?;
        throttle.deadlines.front().map(|(due, _)| *due)
    }

    pub(crate) fn poll(&mut self) -> Option<PresenceEvent> {
        match self.workloads.pop_first() {
            Some((workload, WorkloadEventKind::Up)) => Some(PresenceEvent::Up(workload)),
            Some((workload, WorkloadEventKind::Changed)) => Some(PresenceEvent::Changed(workload)),
            Some((workload, WorkloadEventKind::Gone)) => Some(PresenceEvent::Gone(workload)),
            None => self.poll_service().map(PresenceEvent::ServiceChanged),
        }
    }

    fn poll_service(&mut self) -> Option<ServiceName> {
        let name = self.services.pop_first()?;
        if let Some(throttle) = &mut self.throttle {
            throttle.emitted.insert(name.clone(), false);
            throttle.deadlines.push_back((throttle.now + throttle.interval, name.clone()));
        }
        Some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(steps: &[fn(&mut PendingEvents, WorkloadId)]) -> Option<PresenceEvent> {
        let mut events = PendingEvents::default();
        steps.iter().for_each(|step| step(&mut events, WorkloadId(1)));
        let event = events.poll();
        assert_eq!(events.poll(), None);
        event
    }

    #[test]
    fn changes_of_one_workload_become_one_event() {
        let w = WorkloadId(1);
        assert_eq!(after(&[PendingEvents::up, PendingEvents::changed]), Some(PresenceEvent::Up(w)));
        assert_eq!(after(&[PendingEvents::up, PendingEvents::gone]), None);
        assert_eq!(
            after(&[PendingEvents::changed, PendingEvents::gone]),
            Some(PresenceEvent::Gone(w))
        );
        assert_eq!(
            after(&[PendingEvents::gone, PendingEvents::up]),
            Some(PresenceEvent::Changed(w))
        );
        assert_eq!(
            after(&[PendingEvents::gone, PendingEvents::up, PendingEvents::gone]),
            Some(PresenceEvent::Gone(w))
        );
    }

    #[test]
    fn a_service_that_changes_all_the_time_is_reported_at_once_and_then_once_an_interval() {
        let (mut events, start, slot) =
            (PendingEvents::default(), Instant::now(), Duration::from_millis(100));
        let name: ServiceName = "a.b".parse().unwrap();
        events.throttle(slot, start);
        let mut emitted = Vec::new();
        for step in 0..1000 {
            let now = start + Duration::from_millis(step);
            events.advance(now);
            events.service(&name);
            emitted.extend(std::iter::from_fn(|| events.poll()).map(|_| step));
        }
        assert_eq!(emitted, (0..10).map(|slot| slot * 100).collect::<Vec<_>>());
        let due = events.next_deadline().unwrap();
        assert_eq!(due, start + Duration::from_millis(1000));
        events.advance(due);
        assert_eq!(
            (events.next_deadline(), events.poll()),
            (None, Some(PresenceEvent::ServiceChanged(name)))
        );
        events.advance(due + slot);
        assert!(events.poll().is_none() && events.next_deadline().is_none());
        assert!(
            events.throttle.is_some_and(
                |throttle| throttle.emitted.is_empty() && throttle.deadlines.is_empty()
            )
        );
    }
}
