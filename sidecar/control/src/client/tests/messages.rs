//! Incomplete, unreadable and excessive messages, and kinds that a gateway's release lacks.

use super::cluster::{Log, Registry};
use super::kinds::{Kind, access, placement, route, service};
use super::sidecar::Sidecar;
use crate::client::ControlClient;
use crate::client::configuration_feed::ConfigurationFeed;
use crate::store::PLATFORM_GRACE;
use causeway_model::{NodeId, Revision, ServiceName};
use causeway_wire::addresses::Placement;
use causeway_wire::control::*;
use causeway_wire::view::{RouteView, ServiceRoutes};
use std::time::Instant;

/// A sidecar and its sessions with gateways 1 and 2, of which the first has `protocol`.
fn connected(protocol: u16) -> (ControlClient, [ConfigurationFeed; 2]) {
    let mut registry = Registry::new(0, Vec::new(), Log::new());
    registry.gateways[0].protocol = protocol;
    let sidecar = Sidecar::start(None, &registry, 0).unwrap();
    let feeds = [0, 1].map(|gateway| sidecar.connect(&registry, gateway));
    (sidecar.client, feeds)
}

/// Returns whether the message was valid.
fn send(feed: &mut ConfigurationFeed, message: impl Into<ToSidecar>) -> bool {
    feed.handle(message.into(), Instant::now()).is_ok()
}

fn set(feed: &mut ConfigurationFeed, kind: Kind, revision: u64, value: u16) {
    assert!(kind.messages(revision, value).into_iter().all(|message| send(feed, message)));
}

fn numbered(number: usize) -> ServiceName {
    format!("s{number}.shop").parse().unwrap()
}

#[tokio::test]
async fn policies_and_ingress_entries_apply_only_when_they_are_complete() {
    let (client, [mut feed, mut other]) = connected(INCARNATIONS);
    send(&mut feed, access(7));
    let changes = [("key".into(), Some("v7".into()))].into();
    send(&mut feed, IngressUpdate { revision: None, changes });
    let observed = || [Kind::Access, Kind::Ingress].map(|kind| kind.observe(&client));
    assert_eq!(observed(), [None, None]);
    send(&mut feed, AccessKnown { revision: Revision(5), services: vec![service()] });
    send(&mut feed, IngressUpdate { revision: Some(5), changes: Default::default() });
    assert_eq!(observed(), [Some(7), Some(7)]);

    send(&mut other, AccessKnown { revision: Revision(6), services: Vec::new() });
    assert_eq!(Kind::Access.observe(&client), Some(7), "its registration is still on the way");
    send(&mut other, AccessKnown { revision: Revision(6), services: vec![service()] });
    assert_eq!(Kind::Access.observe(&client), None, "its policies were unreadable");
}

#[tokio::test]
async fn a_lagging_gateway_can_add_a_served_service() {
    let (client, [mut feed, mut lagging]) = connected(INCARNATIONS);
    set(&mut feed, Kind::Access, 9, 7);
    send(&mut lagging, access(0));
    send(&mut lagging, ServiceAccess { service: numbered(1), ..access(0) });
    let services = vec![service(), numbered(1)];
    send(&mut lagging, AccessKnown { revision: Revision(8), services });
    assert_eq!(Kind::Access.observe(&client), Some(7));
    assert!(client.access().borrow().get(&numbered(1)).is_some());
}

#[tokio::test]
async fn a_release_without_a_kind_does_not_undo_what_another_has_sent() {
    for kind in [Kind::Access, Kind::Egress, Kind::Defaults] {
        let (client, [mut old, mut new]) = connected(ACCESS_POLICIES - 1);
        send(&mut old, Registered { request: 1 });
        assert_eq!(kind.observe(&client), Some(0), "{kind:?}");
        set(&mut new, kind, 1, 1);
        send(&mut old, Registered { request: 2 });
        assert_eq!(kind.observe(&client), Some(1), "{kind:?}");
    }
}

#[tokio::test]
async fn unreadable_routes_change_nothing_even_when_they_are_confirmed() {
    let (client, [mut feed, mut other]) = connected(INCARNATIONS);
    set(&mut feed, Kind::Routes, 5, 1);
    set(&mut other, Kind::Routes, 6, 2);
    let revision = Revision(7);
    let routes = vec![RouteView { spec: "teleport".into(), ..route(3) }];
    assert!(!send(&mut feed, ServiceRoutes { service: service(), revision, routes }));
    send(&mut feed, RoutesKnown { revision, services: vec![service()] });
    assert_eq!(Kind::Routes.observe(&client), Some(2));
}

#[tokio::test]
async fn an_ingress_leaves_a_revision_that_no_controller_repeats() {
    let (client, [mut silent, mut restored]) = connected(INCARNATIONS);
    set(&mut silent, Kind::Ingress, 90, 1);
    for (after, expected) in [(PLATFORM_GRACE / 2, 1), (PLATFORM_GRACE * 2, 2)] {
        let now = Instant::now() + after;
        restored.handle(Kind::Ingress.messages(4, 2).remove(0), now).unwrap();
        client.shared.expire(now);
        assert_eq!(Kind::Ingress.observe(&client), Some(expected));
    }
}

#[tokio::test]
async fn only_a_gateway_that_knows_the_workload_applies_its_egress_rules() {
    let (client, [mut feed, _]) = connected(INCARNATIONS);
    let trusted = || [1, 2].map(|node| client.shared.config.applies_egress_rules(NodeId(node)));
    for restricts_egress in [false, true] {
        send(&mut feed, Placement { restricts_egress, ..placement(1, 0) });
        assert_eq!(trusted(), [true, !restricts_egress]);
    }
    client.shared.on_session_closed(NodeId(1), Instant::now());
    client.shared.on_session_opened(NodeId(1), INCARNATIONS);
    assert_eq!(trusted(), [false, false]);
}

#[tokio::test]
async fn a_flood_of_services_is_bounded_and_evicts_none_in_use() {
    let (client, [mut feed, _]) = connected(INCARNATIONS);
    send(&mut feed, Registered { request: 1 });
    let used = [Kind::Routes, Kind::Exports];
    used.into_iter().for_each(|kind| set(&mut feed, kind, 1, 7));
    let revision = Revision(2);
    let services: Vec<_> = (0..9_000).map(numbered).collect();
    let mut pending = 0;
    for service in services.iter().cloned() {
        let access = ServiceAccess { service: service.clone(), ..access(0) };
        pending += usize::from(send(&mut feed, access.clone()));
        send(&mut feed, BackendAccess { revision, access });
        send(&mut feed, ServiceRoutes { service, revision, routes: Vec::new() });
    }
    for chunk in services.chunks(MAX_SERVED) {
        let services = chunk.iter().map(|service| (service.clone(), Vec::new())).collect();
        send(&mut feed, ExportedTo { revision, services });
    }
    let routes = client.shared.config.read(|store| store.routes.iter().count());
    let backends = client.backend_policies().borrow().len();
    let sizes = [pending, routes, backends, client.exported().borrow().len()];
    assert!(sizes.iter().all(|size| *size < 1_000), "{sizes:?}");
    assert_eq!(used.map(|kind| kind.observe(&client)), [Some(7); 2]);
}

#[tokio::test]
async fn only_a_revision_that_the_registry_never_had_is_given_up() {
    for kind in
        [Kind::Access, Kind::Egress, Kind::Trust, Kind::Exports, Kind::Routes, Kind::BackendAccess]
    {
        let (client, [mut earlier, mut feed]) = connected(INCARNATIONS);
        send(&mut earlier, Registered { request: 1 });
        send(&mut feed, Registered { request: 1 });
        set(&mut feed, Kind::Access, 10, 3);
        set(&mut earlier, kind, 90, 7);
        for (unknown, expected) in [(89, 7), (90, 3)] {
            set(&mut feed, kind, 10, 3);
            let reports = feed.lag_reports(Instant::now());
            let [ToGateway::NewerRevisions(report)] = &reports[..] else { panic!("{reports:?}") };
            assert_eq!(report.policies.max(report.trust), Revision(90), "{kind:?}");
            send(&mut feed, UnknownRevision { revision: Revision(unknown) });
            set(&mut feed, kind, 10, 3);
            assert_eq!(kind.observe(&client), Some(expected), "{kind:?}");
        }
        assert_eq!(feed.lag_reports(Instant::now()), []);
    }
}

#[tokio::test]
async fn only_a_policy_that_may_deny_more_makes_a_service_outdated() {
    for (newer, older, expected) in
        [(7, 0, Some(vec![service()])), (0, 7, Some(vec![])), (7, 7, None)]
    {
        let (_client, [mut current, mut lagging]) = connected(INCARNATIONS);
        set(&mut lagging, Kind::Access, 10, older);
        set(&mut current, Kind::Access, 20, newer);
        let report = |services| {
            NewerRevisions { policies: Revision(20), trust: Revision(0), services }.into()
        };
        assert_eq!(lagging.lag_reports(Instant::now()).pop(), expected.map(report));
        assert_eq!(current.lag_reports(Instant::now()), []);
    }
}

#[tokio::test]
async fn only_a_sidecar_that_lacks_a_missed_change_stops_using_its_policies() {
    for (revision, held, expected) in
        [(5, 0, None), (12, 0, None), (15, 7, Some(7)), (25, 0, Some(0))]
    {
        let (client, [mut other, mut lagging]) = connected(INCARNATIONS);
        set(&mut other, Kind::Access, revision, held);
        send(&mut lagging, OutdatedPolicies { services: vec![(service(), Revision(20))] });
        set(&mut lagging, Kind::Access, 10, 0);
        assert_eq!(Kind::Access.observe(&client), expected, "revision {revision}");
        set(&mut other, Kind::Access, revision, held);
        assert_eq!(Kind::Access.observe(&client), expected, "another gateway knows no better");
        send(&mut lagging, OutdatedPolicies { services: Vec::new() });
        set(&mut lagging, Kind::Access, 10, 0);
        assert_eq!(Kind::Access.observe(&client), Some(held), "revision {revision}");
    }
}

#[tokio::test]
async fn unconfirmed_policies_replace_older_ones_but_open_no_service() {
    let (client, [mut confirmed, mut restarted]) = connected(INCARNATIONS);
    let services = vec![(service(), OutdatedPolicies::UNCONFIRMED)];
    send(&mut restarted, OutdatedPolicies { services });
    set(&mut restarted, Kind::Access, 10, 0);
    assert_eq!(Kind::Access.observe(&client), None);
    set(&mut confirmed, Kind::Access, 10, 0);
    assert_eq!(Kind::Access.observe(&client), Some(0));
    set(&mut restarted, Kind::Access, 20, 7);
    assert_eq!(Kind::Access.observe(&client), Some(7));
}

#[tokio::test]
async fn an_older_assignment_applies_only_if_its_gateway_repeats_it() {
    let (client, [mut lost, mut feed]) = connected(INCARNATIONS);
    set(&mut feed, Kind::Assignment, 10, 3);
    set(&mut lost, Kind::Assignment, 20, 7);
    client.shared.on_session_closed(NodeId(1), Instant::now());
    assert_eq!(feed.lag_reports(Instant::now()), []);
    let later = Instant::now() + PLATFORM_GRACE;
    client.shared.expire(later);
    assert_eq!(Kind::Assignment.observe(&client), Some(7));
    assert!(matches!(feed.lag_reports(later)[..], [ToGateway::RunsAs(_)]));
    feed.handle(Kind::Assignment.messages(10, 3).remove(0), later).unwrap();
    assert_eq!(Kind::Assignment.observe(&client), Some(3));
}

#[tokio::test]
async fn outdated_policies_are_asked_for_again_when_their_gateway_is_lost() {
    let (client, [mut lost, mut other]) = connected(INCARNATIONS);
    set(&mut other, Kind::Access, 10, 0);
    send(&mut lost, OutdatedPolicies { services: vec![(service(), Revision(20))] });
    set(&mut lost, Kind::Access, 10, 0);
    assert_eq!(other.lag_reports(Instant::now()), []);
    client.shared.on_session_closed(NodeId(1), Instant::now());
    assert_eq!(Kind::Access.observe(&client), None);
    assert_eq!(other.lag_reports(Instant::now()), [NewerRevisions::default().into()]);
    set(&mut other, Kind::Access, 10, 0);
    assert_eq!(Kind::Access.observe(&client), Some(0));
}
