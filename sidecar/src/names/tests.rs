//! The name table, with a fake service directory.

use super::*;
use crate::names::resolver::MeshNameResolver;
use causeway_dns::{MeshNameError, MeshNames};
use causeway_model::{ClusterFacts, ClusterId, Locality};
use causeway_wire::view::Offer;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::sync::watch;

type Told = watch::Sender<Option<Arc<ServiceView>>>;

/// A directory that serves the views set by the test, counts subscriptions and allocates VIPs
/// sequentially.
#[derive(Default)]
struct Fake {
    views: Mutex<BTreeMap<String, Told>>,
    vips: Mutex<Vec<VipName>>,
    subscribed: AtomicUsize,
    /// Whether VIP queries fail because no gateway is reachable.
    silent: std::sync::atomic::AtomicBool,
}

impl Fake {
    fn told(&self, service: &str) -> Told {
        self.views
            .lock()
            .entry(service.to_owned())
            .or_insert_with(|| watch::channel(None).0)
            .clone()
    }

    /// Publishes the ports of `service` in each cluster.
    fn tell(&self, service: &str, offers: &[&str]) {
        self.told(service).send_replace(Some(Arc::new(view(service, offers))));
    }

    fn asked(&self) -> usize {
        self.subscribed.load(Relaxed)
    }
}

impl ServiceDirectory for Fake {
    fn subscribe(&self, name: &VipName) -> SubscribedService {
        self.subscribed.fetch_add(1, Relaxed);
        let told = self.told(&name.service.to_string());
        SubscribedService { view: told.subscribe(), guard: Box::new(told) }
    }

    fn vip(&self, name: VipName) -> DirectoryFuture<Result<Vip, VipQueryError>> {
        if self.silent.load(Relaxed) {
            return Box::pin(async { Err(VipQueryError::NoGateway) });
        }
        let mut vips = self.vips.lock();
        let at = vips.iter().position(|known| *known == name).unwrap_or_else(|| {
            vips.push(name);
            vips.len() - 1
        });
        Box::pin(async move { Ok(vip(at)) })
    }

    fn name_of(&self, vip: Vip) -> DirectoryFuture<Result<VipName, VipQueryError>> {
        let known = self.vips.lock().get(vip.get() as usize - 1).cloned();
        let unknown =
            || VipQueryError::Unknown { reason: "vip-unknown".into(), message: String::new() };
        Box::pin(async move { known.ok_or_else(unknown) })
    }

    fn endpoint_at(
        &self,
        _: ServiceName,
        _: IpAddr,
    ) -> DirectoryFuture<Result<Option<EndpointView>, EndpointLookupError>> {
        Box::pin(async { Ok(None) })
    }
}

/// The VIP allocated after `count` others.
fn vip(count: usize) -> Vip {
    Vip::new(u32::try_from(count).unwrap() + 1).unwrap()
}

pub(super) fn view(service: &str, offers: &[&str]) -> ServiceView {
    let offer = |(id, ports): (u32, &&str)| Offer {
        cluster: ClusterFacts {
            name: format!("c{id}").parse().unwrap(),
            id: ClusterId::new(id).unwrap(),
            trust_domain: format!("c{id}.mesh").parse().unwrap(),
            locality: Locality { region: "east".into(), zone: "1".into() },
        },
        handle: None,
        ports: ports
            .split(' ')
            .map(|port| port.parse().unwrap())
            .collect::<Vec<_>>()
            .try_into()
            .unwrap(),
        identities: Vec::new(),
        healthy: 1,
        total: 1,
        stale_for: None,
        endpoints: Vec::new(),
        evacuated: Default::default(),
        policy_digest: None,
        has_silent: false,
        scope: Default::default(),
        listing: Default::default(),
    };
    ServiceView { name: service.parse().unwrap(), offers: (1..).zip(offers).map(offer).collect() }
}

fn name(name: &str) -> VipName {
    name.parse().unwrap()
}

/// A table for up to `most` names, and the queue of names whose connections should be warmed.
fn table(most: usize) -> (Arc<Fake>, Arc<NameTable>, mpsc::Receiver<Arc<ActiveName>>) {
    let (warm, warmed) = mpsc::channel(WARM_QUEUE_LEN);
    let fake = Arc::new(Fake::default());
    let names = NameTable::new(Arc::clone(&fake) as _, most, warm);
    (fake, names, warmed)
}

fn numbers(ports: &PortSet) -> Vec<String> {
    ports.iter().map(|port| port.to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_name_is_looked_up_once_and_cached() {
    let (fake, names, mut warmed) = table(8);
    let questions = MeshNameResolver::of(&names);
    fake.tell("pay.shop", &["80/http 443"]);
    assert_eq!(questions.cached(&name("pay.shop")), None);
    let resolved = questions.resolve(name("pay.shop")).await.unwrap();
    assert_eq!(
        (resolved.vip, numbers(&resolved.ports)),
        (vip(0), vec!["80/http".into(), "443/tcp".into()])
    );
    assert_eq!(questions.cached(&name("pay.shop")), Some(resolved.clone()));
    assert_eq!(questions.resolve(name("pay.shop")).await, Ok(resolved));
    assert_eq!((questions.name_of(vip(0)), fake.asked()), (Some(name("pay.shop")), 1));

    // The first query warms the connection. Later ones within `WARM_INTERVAL` do not.
    assert_eq!(warmed.try_recv().unwrap().name, name("pay.shop"));
    assert!(warmed.try_recv().is_err());
    tokio::time::advance(WARM_INTERVAL).await;
    questions.cached(&name("pay.shop")).unwrap();
    assert!(warmed.try_recv().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_name_without_offers_is_cached_as_unknown() {
    let (fake, names, _warmed) = table(8);
    fake.tell("gone.shop", &[]);
    for _ in 0..3 {
        assert_eq!(names.find(name("gone.shop")).await.unwrap_err(), MeshNameError::Unknown);
    }
    assert_eq!(fake.asked(), 1, "asked for once");
    // The name resolves as soon as it has an offer.
    fake.tell("gone.shop", &["80"]);
    assert_eq!(names.find(name("gone.shop")).await.unwrap().vip, vip(0));

    // A name in use that loses its offers becomes unknown but keeps its VIP.
    let questions = MeshNameResolver::of(&names);
    fake.tell("gone.shop", &[]);
    assert_eq!(questions.cached(&name("gone.shop")), None);
    assert_eq!(questions.resolve(name("gone.shop")).await, Err(MeshNameError::Unknown));
    fake.tell("gone.shop", &["81"]);
    let back = questions.cached(&name("gone.shop")).unwrap();
    assert_eq!((back.vip, numbers(&back.ports)), (vip(0), vec!["81/tcp".into()]));
}

#[tokio::test(start_paused = true)]
async fn an_unavailable_lookup_fails_in_time_and_is_not_cached() {
    let (fake, names, _warmed) = table(8);
    let began = Instant::now();
    let error = names.find(name("late.shop")).await.unwrap_err().to_string();
    assert_eq!(
        (error.as_str(), began.elapsed()),
        ("no gateway has sent information about late.shop yet", LOOKUP_TIMEOUT)
    );
    fake.silent.store(true, Relaxed);
    fake.tell("late.shop", &["80"]);
    let error = MeshNameResolver::of(&names).resolve(name("late.shop")).await.unwrap_err();
    assert!(
        matches!(&error, MeshNameError::Unavailable(why) if why.contains("no gateway")),
        "{error:?}"
    );
    fake.silent.store(false, Relaxed);
    assert!(names.find(name("late.shop")).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn lookups_beyond_the_limit_wait() {
    let (fake, names, _warmed) = table(4 * MAX_PENDING);
    let finding: Vec<_> = (0..2 * MAX_PENDING)
        .map(|n| {
            let names = Arc::clone(&names);
            tokio::spawn(async move { names.find(name(&format!("s{n}.shop"))).await })
        })
        .collect();
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(fake.asked(), MAX_PENDING);
    (0..2 * MAX_PENDING).for_each(|n| fake.tell(&format!("s{n}.shop"), &["80"]));
    for found in finding {
        found.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn queries_wait_until_the_sidecar_has_joined() {
    let (fake, names, _warmed) = table(8);
    fake.tell("pay.shop", &["80"]);
    let questions = MeshNameResolver::default();
    assert_eq!((questions.cached(&name("pay.shop")), questions.name_of(vip(0))), (None, None));
    let early = questions.resolve(name("pay.shop"));
    let reverse = questions.resolve_name_of(vip(0));
    let early = tokio::spawn(early);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!early.is_finished() && fake.asked() == 0);
    questions.set_table(&names);
    assert_eq!(early.await.unwrap().unwrap().vip, vip(0));
    assert_eq!(reverse.await, Ok(name("pay.shop")));
}

#[tokio::test(start_paused = true)]
async fn a_vip_resolves_whether_or_not_its_name_is_in_use() {
    let (fake, names, _warmed) = table(8);
    let questions = MeshNameResolver::of(&names);
    fake.tell("pay.shop", &["80"]);
    fake.vips.lock().push(name("pay.shop"));
    assert_eq!(questions.name_of(vip(0)), None);
    assert_eq!(questions.resolve_name_of(vip(0)).await, Ok(name("pay.shop")));
    assert_eq!(fake.asked(), 0, "a reverse question does not bring it into use");
    assert_eq!(names.by_vip(vip(0)).await.unwrap().name, name("pay.shop"));
    assert_eq!(
        (fake.asked(), names.by_vip(vip(1)).await.unwrap_err()),
        (1, MeshNameError::Unknown)
    );
}

#[tokio::test(start_paused = true)]
async fn the_least_recently_used_name_is_evicted() {
    #[derive(Default)]
    struct Heard(Mutex<Vec<String>>);
    impl NameObserver for Heard {
        fn name_in_use(&self, name: &Arc<ActiveName>) {
            self.0.lock().push(format!("+{}", name.name));
        }
        fn name_evicted(&self, name: &VipName) {
            self.0.lock().push(format!("-{name}"));
        }
    }
    let (fake, names, _warmed) = table(2);
    let heard = Arc::new(Heard::default());
    names.set_observer(Arc::clone(&heard) as _);
    for service in ["a.shop", "b.shop", "a.shop", "c.shop"] {
        fake.tell(service, &["80"]);
        names.find(name(service)).await.unwrap();
    }
    assert_eq!(*heard.0.lock(), ["+a.shop", "+b.shop", "+a.shop", "-b.shop", "+c.shop"]);
    let table = names.table();
    assert!(table.by_name(&name("b.shop")).is_none() && table.by_vip(vip(1)).is_none());
    assert_eq!(table.all().count(), 2);
}

#[test]
fn the_cache_of_unknown_names_is_bounded() {
    let mut table = NameCache::new(8);
    let now = Instant::now();
    (0..2_000)
        .for_each(|n| table.add_unknown(name(&format!("s{n}.shop")), MissingNamePart::Vip, now));
    let known = |table: &NameCache, at| {
        (0..2_000).filter(|n| table.is_unknown(&name(&format!("s{n}.shop")), at)).count()
    };
    assert_eq!(known(&table, now), 1_024);
    let later = now + Duration::from_secs(2);
    assert_eq!(known(&table, later), 0);
    table.add_unknown(name("late.shop"), MissingNamePart::Vip, later);
    assert!(table.is_unknown(&name("late.shop"), later), "those that are over make room");
}

#[test]
fn a_new_unknown_name_displaces_the_one_queried_longest_ago() {
    for capacity in [8, 4_000] {
        let mut table = NameCache::new(capacity);
        let start = Instant::now();
        let at = |n: u64| start + Duration::from_millis(n);
        for n in 0..1_100 {
            let (_tell, view) = watch::channel(Some(Arc::new(view("s.shop", &[]))));
            let missing = MissingNamePart::Offers(SubscribedService { view, guard: Box::new(()) });
            table.add_unknown(name(&format!("s{n}.shop")), missing, at(n));
            assert!(table.is_unknown(&name("s0.shop"), at(n)));
        }
        assert!(table.is_unknown(&name("s1099.shop"), at(1_100)));
        assert!(!table.is_unknown(&name("s1.shop"), at(1_100)));
    }
}

#[test]
fn names_in_use_displace_names_without_offers() {
    let mut table = NameCache::new(2);
    let now = Instant::now();
    let held = Arc::new(());
    let subscribed = |name: &str| {
        let (_tell, view) = watch::channel(Some(Arc::new(view(name, &[]))));
        SubscribedService { view, guard: Box::new(Arc::clone(&held)) }
    };
    for late in ["a.shop", "b.shop", "c.shop"] {
        table.add_unknown(name(late), MissingNamePart::Offers(subscribed(late)), now);
    }
    assert_eq!(Arc::strong_count(&held), 3, "two of them");
    for n in 0..3 {
        let used = format!("s{n}.shop");
        table.add(ActiveName::new(name(&used), vip(n), subscribed(&used)));
        assert_eq!(Arc::strong_count(&held), 3, "two names in all");
    }
    assert_eq!(table.all().count(), 2);
}

#[test]
fn a_name_without_offers_stays_subscribed_while_queried() {
    let mut table = NameCache::new(8);
    let now = Instant::now();
    let held = Arc::new(());
    let (_tell, view) = watch::channel(Some(Arc::new(view("late.shop", &[]))));
    let subscribed = SubscribedService { view, guard: Box::new(Arc::clone(&held)) };
    table.add_unknown(name("late.shop"), MissingNamePart::Offers(subscribed), now);
    let minute = Duration::from_secs(60);
    assert!(table.is_unknown(&name("late.shop"), now + minute / 2));
    table.expire_unknown(now + minute);
    assert_eq!(Arc::strong_count(&held), 2);
    table.expire_unknown(now + minute * 3 / 2);
    assert_eq!(Arc::strong_count(&held), 1);
}

#[test]
fn the_nearest_cluster_wins_a_port_conflict() {
    let ports = offered_ports(&view("pay.shop", &["80/http", "80/tcp 443 53/udp"]));
    assert_eq!(ports.iter().find(|port| port.port == 80).unwrap().to_string(), "80/http");
    assert_eq!(ports.iter().count(), 3);
}

#[tokio::test(start_paused = true)]
async fn restored_names_are_in_use_before_the_first_query() {
    /// Records each name and the ports it was notified of.
    #[derive(Default)]
    struct Followed(Mutex<Vec<(VipName, Option<Vec<String>>)>>);

    impl NameObserver for Followed {
        fn name_in_use(&self, name: &Arc<ActiveName>) {
            let ports = name.ports().map(|ports| numbers(&ports));
            self.0.lock().push((name.name.clone(), ports));
        }

        fn name_evicted(&self, _: &VipName) {}
    }

    let (fake, names, _warm) = table(2);
    let followed = Arc::new(Followed::default());
    names.set_observer(Arc::clone(&followed) as _);
    fake.tell("b.shop", &["80/tcp"]);
    // Above the limit, the first name is dropped.
    names.restore((0..3).map(|at| (name(["a.shop", "b.shop", "c.shop"][at]), vip(at))).collect());
    assert_eq!(names.by_vip(vip(1)).await.unwrap().name, name("b.shop"));
    assert_eq!(names.table().by_name(&name("a.shop")).map(|name| name.vip), None);
    // A restored name without a view yet is unavailable, not unknown.
    assert!(matches!(names.find(name("c.shop")).await, Err(MeshNameError::Unavailable(_))));
    // The observer is notified of new ports even if a query sees them first.
    let stop = CancellationToken::new();
    tokio::spawn(Arc::clone(&names).run_refresh(stop.clone()));
    fake.tell("c.shop", &["53/udp"]);
    assert!(names.find(name("c.shop")).await.unwrap().ports().is_some());
    tokio::time::sleep(2 * REFRESH_INTERVAL).await;
    stop.cancel();
    let told = followed.0.lock();
    let last = |of: &str| told.iter().rev().find(|(told, _)| *told == name(of)).unwrap().1.clone();
    assert_eq!((told[0].0.clone(), told[1].1.clone()), (name("b.shop"), None));
    assert_eq!(
        (last("b.shop"), last("c.shop")),
        (Some(vec!["80/tcp".into()]), Some(vec!["53/udp".into()]))
    );
}

#[tokio::test(start_paused = true)]
async fn a_name_with_an_unusable_address_fails_with_the_reason() {
    /// An observer that cannot listen while another socket has the port.
    #[derive(Default)]
    struct Taken(std::sync::atomic::AtomicBool);

    impl NameObserver for Taken {
        fn name_in_use(&self, name: &Arc<ActiveName>) {
            name.set_unavailable_reason(
                self.0.load(Relaxed).then(|| "another socket has the port".to_owned()),
            );
        }

        fn name_evicted(&self, _: &VipName) {}
    }

    let (fake, names, mut warmed) = table(8);
    let taken = Arc::new(Taken::default());
    names.set_observer(Arc::clone(&taken) as _);
    let questions = MeshNameResolver::of(&names);
    fake.tell("pay.shop", &["8080"]);
    taken.0.store(true, Relaxed);
    for _ in 0..2 {
        let error = questions.resolve(name("pay.shop")).await.unwrap_err();
        assert_eq!(error, MeshNameError::Unavailable("another socket has the port".to_owned()));
        assert_eq!(questions.cached(&name("pay.shop")), None);
    }
    assert!(warmed.try_recv().is_err(), "nobody is about to connect");
    // The next query finds the port free.
    taken.0.store(false, Relaxed);
    assert_eq!(questions.resolve(name("pay.shop")).await.unwrap().vip, vip(0));
    assert!(questions.cached(&name("pay.shop")).is_some());
}
