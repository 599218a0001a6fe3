mod merge;

use super::*;
use causeway_model::{ClusterFacts, ClusterId, PortSet};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

pub(super) fn name(text: &str) -> ServiceName {
    text.parse().unwrap()
}

pub(super) fn view(service: &str, healthy: u32) -> ServiceView {
    let offer = Offer {
        cluster: ClusterFacts {
            name: "iad".parse().unwrap(),
            id: ClusterId::new(7).unwrap(),
            trust_domain: "iad.mesh".parse().unwrap(),
            locality: Locality { region: "r".to_owned(), zone: "z".to_owned() },
        },
        handle: None,
        ports: PortSet::try_from(vec!["80".parse().unwrap()]).unwrap(),
        identities: Vec::new(),
        healthy,
        total: healthy,
        stale_for: None,
        endpoints: Vec::new(),
        evacuated: Default::default(),
        policy_digest: None,
        has_silent: false,
        scope: Default::default(),
        listing: Default::default(),
    };
    ServiceView { name: name(service), offers: vec![offer] }
}

fn views(saved: Vec<ServiceView>) -> (Arc<ServiceCache>, ClientMetrics) {
    let metrics = ClientMetrics::default();
    (Arc::new(ServiceCache::new(saved, Instant::now(), metrics.clone())), metrics)
}

fn in_use(views: &ServiceCache) -> Vec<ServiceName> {
    views.lists(&mut SubscriptionCursor::default()).concat()
}

#[tokio::test]
async fn the_latest_view_wins_and_a_repeat_is_no_change() {
    let (views, _) = views(Vec::new());
    let mut subscription = views.subscribe(&name("pay.shop"));
    assert!(subscription.current().is_none());
    assert_eq!(views.publish(A, view("pay.shop", 1), Instant::now()), PublishOutcome::Changed);
    subscription.changed().await;
    assert_eq!(subscription.current().unwrap().offers[0].healthy, 1);
    // The second gateway sends the same view, then the first sends a different one.
    assert_eq!(views.publish(B, view("pay.shop", 1), Instant::now()), PublishOutcome::Ignored);
    assert!(!subscription.receiver.has_changed().unwrap());
    assert_eq!(views.publish(A, view("pay.shop", 2), Instant::now()), PublishOutcome::Changed);
    assert!(subscription.receiver.has_changed().unwrap());
}

#[test]
fn a_service_is_in_use_until_its_last_user_goes() {
    let (views, metrics) = views(Vec::new());
    let mut version = views.version();
    let first = views.subscribe(&name("pay.shop"));
    let second = views.subscribe(&name("pay.shop"));
    assert!(version.has_changed().unwrap());
    version.mark_unchanged();
    drop(first);
    assert!(!version.has_changed().unwrap(), "there is a user left");
    assert_eq!((in_use(&views), metrics.subscriptions.get()), (vec![name("pay.shop")], 1));
    drop(second);
    assert!(version.has_changed().unwrap());
    assert_eq!((in_use(&views).len(), metrics.subscriptions.get()), (0, 0));
    assert_eq!(
        views.publish(A, view("pay.shop", 1), Instant::now()),
        PublishOutcome::Ignored,
        "nobody uses it"
    );
}

#[test]
fn saved_services_are_available_at_once_and_unused_ones_stay_for_an_hour() {
    let (views, _) = views(vec![view("pay.shop", 3)]);
    assert!(in_use(&views).is_empty());
    let subscription = views.subscribe(&name("pay.shop"));
    assert_eq!(subscription.current().unwrap().offers[0].healthy, 3);
    views.publish(A, view("pay.shop", 4), Instant::now());
    drop(subscription);
    assert_eq!(views.subscribe(&name("pay.shop")).current().unwrap().offers[0].healthy, 4);
    assert_eq!(views.snapshot(Instant::now()), [view("pay.shop", 4)]);
    assert!(views.snapshot(Instant::now() + 2 * IDLE_RETENTION).is_empty());
    assert_eq!(views.count_known(), 0);
}

#[test]
fn a_view_without_ports_is_not_cached_for_the_next_subscriber() {
    let mut declared = view("pay.shop", 0);
    declared.offers[0].ports = PortSet::default();
    for empty in [ServiceView { name: name("pay.shop"), offers: Vec::new() }, declared] {
        let (views, _) = views(vec![empty.clone()]);
        let subscription = views.subscribe(&name("pay.shop"));
        assert!(subscription.current().is_none(), "no gateway was asked since the start");
        views.publish(A, empty.clone(), Instant::now());
        assert_eq!(subscription.current().as_deref(), Some(&empty));
        assert!(views.snapshot(Instant::now()).is_empty(), "nor is it saved");
        drop(subscription);
        assert!(views.subscribe(&name("pay.shop")).current().is_none());
    }
}

#[test]
fn a_subscription_that_was_interrupted_between_two_lists_is_requested_again() {
    let (views, _) = views(Vec::new());
    let mut cursor = SubscriptionCursor::default();
    let both = [name("cart.shop"), name("pay.shop")];
    let _cart = views.subscribe(&both[0]);
    let pay = views.subscribe(&both[1]);
    assert_eq!(views.lists(&mut cursor), [&both[..]]);
    drop(pay);
    let _pay = views.subscribe(&both[1]);
    assert_eq!(views.lists(&mut cursor), [&both[..1], &both[..]]);
    assert_eq!(views.lists(&mut cursor), [&both[..]]);
}

#[test]
fn services_in_use_are_bounded_and_idle_ones_make_room() {
    let saved = (0..MAX_SUBSCRIPTIONS + 5).map(|n| view(&format!("s{n}.shop"), 1)).collect();
    let (views, metrics) = views(saved);
    assert_eq!(views.count_known(), MAX_SUBSCRIPTIONS);
    let held: Vec<ServiceSubscription> =
        (0..MAX_SUBSCRIPTIONS).map(|n| views.subscribe(&name(&format!("t{n}.shop")))).collect();
    assert_eq!(views.count_known(), 0, "all that was idle made room");
    let mut beyond = views.subscribe(&name("beyond.shop"));
    assert_eq!(metrics.subscriptions_refused.get(), 1);
    assert_eq!(views.publish(A, view("beyond.shop", 1), Instant::now()), PublishOutcome::Ignored);
    assert!(beyond.current().is_none());
    let waiting = std::pin::pin!(beyond.changed());
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(waiting.poll(&mut context).is_pending());
    drop(held);
    assert!(in_use(&views).is_empty());
}

#[test]
fn a_view_beyond_the_limits_is_refused() {
    let (views, _) = views(Vec::new());
    let _subscription = views.subscribe(&name("pay.shop"));
    let mut wide = view("pay.shop", 1);
    wide.offers[0].cluster.locality.zone = "z".repeat(Locality::MAX_LEN + 1);
    assert_eq!(views.publish(A, wide, Instant::now()), PublishOutcome::Refused);
    let mut many = view("pay.shop", 1);
    many.offers[0].identities =
        vec!["spiffe://iad.mesh/ns/shop/sa/pay".parse().unwrap(); MAX_IDENTITIES + 1];
    assert_eq!(views.publish(A, many, Instant::now()), PublishOutcome::Refused);
}

#[test]
fn offers_outlive_an_empty_gateway_restart_for_a_grace_period() {
    let (views, _) = views(Vec::new());
    let subscription = views.subscribe(&name("pay.shop"));
    let healthy = || subscription.current().unwrap().offers.first().map(|offer| offer.healthy);
    let now = Instant::now();
    let empty = ServiceView { name: name("pay.shop"), offers: Vec::new() };
    views.publish(A, view("pay.shop", 1), now);
    views.publish(B, view("pay.shop", 2), now);
    assert_eq!(views.publish(A, empty.clone(), now), PublishOutcome::Ignored);
    assert_eq!(healthy(), Some(2));
    assert!(views.remove_gateway(B), "what is left is what A says");
    assert_eq!(healthy(), None);
    views.publish(A, view("pay.shop", 3), now);
    assert!(!views.remove_gateway(A));
    views.publish(A, empty, now);
    assert!(!views.expire(now));
    assert_eq!(healthy(), Some(3));
    assert!(
        views.expire(now + Duration::from_secs(60)) && !views.expire(now + Duration::from_secs(60))
    );
    assert_eq!(healthy(), None);
}

#[test]
fn unknown_names_do_not_displace_cached_services() {
    let (views, _) = views(vec![view("pay.shop", 1)]);
    (0..=MAX_SUBSCRIPTIONS).for_each(|n| drop(views.subscribe(&name(&format!("t{n}.shop")))));
    assert!(views.subscribe(&name("pay.shop")).current().is_some());
}
