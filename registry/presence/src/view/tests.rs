mod events;

use super::*;
use crate::row::tests::row;

fn events(view: &mut PresenceView) -> Vec<PresenceEvent> {
    std::iter::from_fn(|| view.events.poll()).collect()
}

fn shared(workload: u64, services: &[&str], attached: bool) -> Arc<WorkloadRow> {
    Arc::new(WorkloadRow { attached, ..row(workload, services) })
}

fn changed(name: &str) -> PresenceEvent {
    PresenceEvent::ServiceChanged(name.parse().unwrap())
}

#[test]
fn a_workload_on_two_gateways_is_one_endpoint_until_both_drop_it() {
    let mut view = PresenceView::new(NodeId(2));
    let w = WorkloadId(1);
    view.put(NodeId(1), shared(1, &["a.b"], true), true);
    assert_eq!(events(&mut view), [PresenceEvent::Up(w), changed("a.b")]);
    view.put(NodeId(2), shared(1, &["a.b"], true), true);
    assert_eq!(events(&mut view), [PresenceEvent::Changed(w)]);
    assert_eq!(view.counts(&"a.b".parse().unwrap()), (1, 1));
    view.remove(NodeId(1), w);
    assert_eq!(events(&mut view), [PresenceEvent::Changed(w)]);
    view.remove(NodeId(2), w);
    assert_eq!(events(&mut view), [PresenceEvent::Gone(w), changed("a.b")]);
    assert!(view.entries.is_empty() && view.services.is_empty());
}

#[test]
fn gateways_are_ranked_by_live_then_attached_then_local() {
    let mut view = PresenceView::new(NodeId(1));
    let w = WorkloadId(1);
    view.put(NodeId(1), shared(1, &[], false), true);
    view.put(NodeId(2), shared(1, &[], true), false);
    view.put(NodeId(3), shared(1, &[], true), true);
    assert_eq!(view.get(w).unwrap().gateways, [NodeId(3), NodeId(1)]);
    assert_eq!(view.gateway_of(w), Some(NodeId(1)));
    assert_eq!(view.other_gateway_of(w), Some(NodeId(3)));
    view.put(NodeId(2), shared(1, &[], true), true);
    view.mark_dead(NodeId(1), w);
    assert_eq!(view.gateway_of(w), Some(NodeId(2)));
    view.mark_dead(NodeId(2), w);
    view.mark_dead(NodeId(3), w);
    assert!(!view.is_known_elsewhere(w) && view.other_gateway_of(w).is_some());
    let grace = view.get(w).unwrap();
    assert!(!grace.alive && grace.gateways.is_empty());
    assert_eq!(view.gateway_of(w), None);
}

#[test]
fn the_loss_of_the_only_other_path_is_reported_although_it_is_idle() {
    let mut view = PresenceView::new(NodeId(1));
    let w = WorkloadId(1);
    view.put(NodeId(1), shared(1, &[], true), true);
    view.put(NodeId(2), shared(1, &[], true), false);
    events(&mut view);
    assert_eq!(view.other_gateway_of(w), Some(NodeId(2)));
    view.remove(NodeId(2), w);
    assert_eq!(events(&mut view), [PresenceEvent::Changed(w)]);
    assert_eq!(view.other_gateway_of(w), None);
}

#[test]
fn only_the_service_whose_endpoint_changed_is_reported() {
    let mut view = PresenceView::new(NodeId(1));
    view.put(NodeId(1), shared(1, &["a.b", "c.d"], true), true);
    events(&mut view);
    let mut sick = row(1, &["a.b", "c.d", "e.f"]);
    sick.services[1].health = Health::Unhealthy;
    view.put(NodeId(1), Arc::new(sick), true);
    assert_eq!(
        events(&mut view),
        [PresenceEvent::Changed(WorkloadId(1)), changed("c.d"), changed("e.f")]
    );
    let counts = |name: &str| view.counts(&name.parse().unwrap());
    assert_eq!((counts("a.b"), counts("c.d"), counts("e.f")), ((1, 1), (0, 1), (1, 1)));
    assert_eq!(view.endpoints(&"c.d".parse().unwrap()).count(), 1);
}
