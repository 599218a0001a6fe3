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
    assert_eq!(after(&[PendingEvents::changed, PendingEvents::gone]), Some(PresenceEvent::Gone(w)));
    assert_eq!(after(&[PendingEvents::gone, PendingEvents::up]), Some(PresenceEvent::Changed(w)));
    assert_eq!(
        after(&[PendingEvents::gone, PendingEvents::up, PendingEvents::gone]),
        Some(PresenceEvent::Gone(w))
    );
}

#[test]
fn a_service_that_changes_all_the_time_is_reported_at_once_and_then_once_an_interval() {
    let mut events = PendingEvents::default();
    let start = Instant::now();
    let slot = Duration::from_millis(100);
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
        events
            .throttle
            .is_some_and(|throttle| throttle.emitted.is_empty() && throttle.deadlines.is_empty())
    );
}
