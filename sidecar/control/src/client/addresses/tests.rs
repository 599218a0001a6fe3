use super::*;
use crate::metrics::ClientMetrics;
use crate::store::{ConfigStore, PLATFORM_GRACE, Source};
use causeway_model::{Incarnation, Revision};
use causeway_wire::addresses::{AddressAnswer, AddressFlags, AddressSummary, MAX_ADDRESS_QUERIES};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

fn cache() -> AddressCache {
    let services = ServiceCache::new(Vec::new(), Instant::now(), ClientMetrics::default());
    let (_, placement) = watch::channel(PlacementStatus::Pending);
    let cache = AddressCache::new(None, placement, Arc::new(services));
    cache.on_session_opened(A, ADDRESSES);
    cache.on_session_opened(B, ADDRESSES);
    cache
}

fn receive(cache: &AddressCache, gateway: NodeId, answer: AddressIs) {
    let source = Source { gateway, incarnation: Incarnation(0) };
    let delivery = ConfigStore::default().delivery(source, Revision(answer.revision));
    cache.update_answer(delivery, answer, Instant::now());
}

fn addr(port: usize) -> SocketAddr {
    ([10, 96, 0, 1], port.try_into().unwrap()).into()
}

fn summary(flags: AddressFlags) -> Vec<SummaryUpdate> {
    let mut summary = AddressSummary::default();
    summary.set(addr(80).ip(), flags);
    summary.snapshot()
}

fn send(cache: &AddressCache, node: NodeId, updates: Vec<SummaryUpdate>) {
    assert!(updates.into_iter().all(|update| cache.update_summary(node, update)));
}

#[test]
fn an_address_stays_meshed_through_lagging_lost_and_restarted_gateways() {
    let cache = cache();
    let status = || cache.summaries.borrow().status(addr(80));
    assert_eq!(status(), None);
    send(&cache, A, summary(AddressFlags { meshed: true, ..Default::default() }));
    send(&cache, B, summary(AddressFlags::default()));
    assert_eq!(status(), Some(AddressStatus::Meshed));
    cache.on_session_closed(B, Instant::now());
    cache.on_session_closed(A, Instant::now());
    cache.on_session_opened(A, ADDRESSES);
    let mut parts = summary(AddressFlags { node: true, ..Default::default() });
    let rest = parts.split_off(1);
    send(&cache, A, parts);
    assert_eq!(status(), Some(AddressStatus::Meshed), "the new summary is incomplete");
    send(&cache, A, rest);
    assert_eq!(status(), Some(AddressStatus::Outside));
    cache.on_session_opened(B, ADDRESSES - 1);
    assert_eq!(status(), Some(AddressStatus::Outside));
    cache.on_session_closed(A, Instant::now());
    assert_eq!(status(), Some(AddressStatus::Unsupported));
}

#[test]
fn an_address_is_closed_only_while_all_connected_gateways_say_so() {
    let cache = cache();
    send(&cache, A, summary(AddressFlags { closed: true, ..Default::default() }));
    send(&cache, B, summary(AddressFlags::default()));
    assert!(cache.closed().borrow().is_empty());
    cache.on_session_closed(B, Instant::now());
    assert_eq!(*cache.closed().borrow(), [addr(80).ip()].into());
    cache.on_session_closed(A, Instant::now());
    assert!(cache.closed().borrow().is_empty());
}

#[test]
fn the_newest_answer_wins_and_outlives_its_gateway() {
    let cache = cache();
    let answer = || cache.watch(AddressQuery::Destination(addr(80))).unwrap().borrow().clone();
    assert_eq!(answer(), None);
    let query = cache.query_changes(&mut BTreeSet::new())[0].add[0].0;
    let service = AddressAnswer::Service { name: "db.shop".parse().unwrap(), port: 80 };
    receive(&cache, A, AddressIs { query, revision: 9, answer: service.clone() });
    receive(&cache, B, AddressIs { query, revision: 8, answer: AddressAnswer::Outside });
    assert_eq!(answer().as_deref(), Some(&service));
    cache.on_session_closed(B, Instant::now());
    cache.on_session_closed(A, Instant::now());
    assert_eq!(answer().as_deref(), Some(&service));
    // The platform may have been restored from a backup.
    receive(&cache, B, AddressIs { query, revision: 1, answer: AddressAnswer::Outside });
    assert_eq!(answer().as_deref(), Some(&service), "or the gateway lags");
    cache.expire_answers(Instant::now() + PLATFORM_GRACE);
    assert_eq!(answer().as_deref(), Some(&AddressAnswer::Outside));
}

#[test]
fn unused_queries_make_room_before_new_ones_are_sent() {
    let cache = cache();
    let mut sent = BTreeSet::new();
    let watch = |port| cache.watch(AddressQuery::Destination(addr(port)));
    let mut held: Vec<_> = (0..MAX_ADDRESS_QUERIES).map(|port| watch(port).unwrap()).collect();
    cache.query_changes(&mut sent);
    assert!(watch(MAX_ADDRESS_QUERIES).is_none());
    held.pop();
    assert!(watch(MAX_ADDRESS_QUERIES).is_some());
    let changes = cache.query_changes(&mut sent);
    let sizes: Vec<_> = changes.iter().map(|one| (one.remove.len(), one.add.len())).collect();
    assert_eq!(sizes, [(1, 0), (0, 1)]);
}

#[test]
fn only_a_gateway_that_lists_an_address_can_declare_it_outside() {
    let cache = cache();
    send(&cache, A, summary(AddressFlags { meshed: true, ..Default::default() }));
    send(&cache, B, summary(AddressFlags::default()));
    let answer = cache.watch(AddressQuery::Destination(addr(80))).unwrap();
    let query = cache.query_changes(&mut BTreeSet::new())[0].add[0].0;
    for (node, is_reliable) in [(B, false), (A, true)] {
        receive(&cache, node, AddressIs { query, revision: 1, answer: AddressAnswer::Outside });
        assert_eq!(cache.is_reliable(addr(80), &answer), is_reliable);
    }
}

#[tokio::test]
async fn a_new_service_is_vacant_until_it_has_endpoints() {
    let cache = cache();
    let is_listed = async || {
        tokio::select! {
            biased;
            () = cache.wait_listed(addr(80)) => true,
            () = std::future::ready(()) => false,
        }
    };
    let mut empty = AddressSummary::default();
    empty.set_service_networks(vec!["10.96.0.0/16".parse().unwrap()]);
    send(&cache, A, empty.snapshot());
    send(&cache, B, empty.snapshot());
    assert!(!is_listed().await);
    let service = AddressFlags { service: true, ..Default::default() };
    send(&cache, A, summary(AddressFlags { closed: true, ..service }));
    assert!(!is_listed().await);
    send(&cache, A, summary(service));
    assert!(is_listed().await);

    let answer_outside = || {
        assert_eq!(*cache.watch(AddressQuery::Destination(addr(80))).unwrap().borrow(), None);
        let query = cache.query_changes(&mut BTreeSet::new())[0].add.last().unwrap().0;
        receive(&cache, A, AddressIs { query, revision: 1, answer: AddressAnswer::Outside });
    };
    answer_outside();
    send(&cache, A, empty.snapshot());
    assert!(!is_listed().await, "the answer was about a deleted service");
    answer_outside();
    cache.destination(addr(80)).await;
    assert!(is_listed().await, "a host waits only once");
}
