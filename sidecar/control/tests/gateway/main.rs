//! The client against scripted gateways, over loopback, with real certificates and the real
//! overlay.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test that cannot go on must fail")]

mod attest;
mod dry_runs;
mod fake;
mod placement;
mod traffic_reports;
mod trust;
mod vips;

use causeway_control::{
    BootstrapError, ClientMetrics, ControlClient, ControlConfig, ControlStatus, DryRunBuffer,
    JoinedSidecar, WorkloadConfig, bootstrap,
};
use causeway_model::{
    ClusterFacts, ClusterId, Health, Locality, NodeId, PortSet, Revision, ServiceName, WorkloadId,
};
use causeway_runtime::Tasks;
use causeway_transport::{Overlay, OverlayEndpoint, TransportSettings};
use causeway_wire::control::{ExportedTo, InstancesGone, ServedService, ToGateway};
use causeway_wire::join_token::JoinToken;
use causeway_wire::view::{Offer, Refusal, ServiceView};
use fake::{FakeGateway, Trust, World};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const DEADLINE: Duration = Duration::from_secs(20);

fn name(text: &str) -> ServiceName {
    text.parse().unwrap()
}

fn served(service: &str) -> ServedService {
    ServedService { name: name(service), ports: PortSet::default(), health: Health::Healthy }
}

fn config(token: Option<JoinToken>, state_dir: Option<&Path>) -> WorkloadConfig {
    let state_dir = state_dir.map(Path::to_owned);
    let credential = token.map(Into::into);
    WorkloadConfig {
        credential,
        state_dir,
        serve: vec![served("web.shop")],
        weight: 100,
        ..WorkloadConfig::default()
    }
}

async fn join(config: WorkloadConfig) -> Result<JoinedSidecar, BootstrapError> {
    let settings = TransportSettings::default();
    let joining = bootstrap(config, LOOPBACK, &settings);
    tokio::time::timeout(DEADLINE, joining).await.expect("joining takes too long")
}

/// Waits until `condition` holds.
async fn until(what: &str, condition: impl Fn() -> bool) {
    let waited = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(
        tokio::time::timeout(DEADLINE, waited).await.is_ok(),
        "not within {DEADLINE:?}: {what}"
    );
}

/// A running sidecar.
struct Sidecar {
    control: ControlClient,
    metrics: ClientMetrics,
    tasks: Tasks,
    endpoint: OverlayEndpoint,
}

impl Sidecar {
    fn start(joined: JoinedSidecar) -> Self {
        Self::with(joined, DryRunBuffer::default())
    }

    fn with(joined: JoinedSidecar, dry_runs: DryRunBuffer) -> Self {
        Self::configured(joined, ControlConfig { dry_runs, ..ControlConfig::default() })
    }

    fn configured(joined: JoinedSidecar, config: ControlConfig) -> Self {
        let settings = TransportSettings::default();
        let tasks = Tasks::new();
        let overlay = Overlay::bind((LOOPBACK, 0).into(), &settings).unwrap();
        let endpoint = OverlayEndpoint::new(&overlay, None, &settings).unwrap();
        tasks.spawn("prober", overlay.run_prober(tasks.token()));
        let metrics = config.metrics.clone();
        let control = ControlClient::start(joined, endpoint.clone(), &overlay, config, &tasks);
        Self { control, metrics, tasks, endpoint }
    }

    fn state(&self) -> ControlStatus {
        self.control.status().borrow().clone()
    }

    async fn connected(&self, count: usize) {
        until(&format!("{count} gateways are connected"), || {
            self.state().connected.len() == count && self.state().registered
        })
        .await;
    }

    async fn stop(self) {
        self.tasks.shutdown(DEADLINE).await.unwrap();
        assert_eq!(self.tasks.failure(), None);
        drop(self.endpoint);
    }
}

fn three(world: &Arc<World>) -> Vec<FakeGateway> {
    (1..=3).map(|node| FakeGateway::start(world, node, "127.0.0.1:0")).collect()
}

fn view(service: &str) -> ServiceView {
    let offer = Offer {
        cluster: ClusterFacts {
            name: "phx".parse().unwrap(),
            id: ClusterId::new(8).unwrap(),
            trust_domain: "phx.mesh".parse().unwrap(),
            locality: Locality { region: "us-phoenix-1".to_owned(), zone: "AD-1".to_owned() },
        },
        handle: None,
        ports: PortSet::try_from(vec!["80".parse().unwrap()]).unwrap(),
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
    ServiceView { name: name(service), offers: vec![offer] }
}

/// Deregisters, and waits until `sessions` have read all messages, which they acknowledge earlier.
async fn deregister(world: &World, sidecar: &Sidecar, sessions: usize) {
    sidecar.control.deregister().await;
    until("the gateways read the last message", || {
        let heard = world.heard.lock().unwrap();
        heard.iter().filter(|(_, m)| matches!(m, ToGateway::Deregister(_))).count() == sessions
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sidecar_joins_registers_and_receives_its_subscriptions() {
    let world = World::new("iad.mesh");
    let gateways = three(&world);
    world.services.lock().unwrap().insert(name("pay.shop"), view("pay.shop"));
    let joined =
        join(config(Some(world.token(&[gateways[0].addr], &["web.shop"])), None)).await.unwrap();
    assert_eq!(joined.svid().current().id().to_string(), "spiffe://iad.mesh/ns/shop/sa/web");
    let sidecar = Sidecar::start(joined);
    sidecar.connected(2).await;
    // Every registration uses the zone of the gateway that the sidecar joined through.
    let near = Locality { region: "us-ashburn-1".to_owned(), zone: "AD-1".to_owned() };
    let place = |(_, message): &(NodeId, ToGateway)| match message {
        ToGateway::Register(register) => Some(register.locality.clone()),
        _ => None,
    };
    let places = || world.heard.lock().unwrap().iter().filter_map(place).collect::<Vec<_>>();
    until("both gateways are told where it is", || places().len() >= 2).await;
    assert!(places().iter().all(|place| place.as_ref() == Some(&near)), "{:?}", places());

    let mut pay = sidecar.control.subscribe(&name("pay.shop"));
    tokio::time::timeout(DEADLINE, pay.changed()).await.unwrap();
    assert_eq!(*pay.current().unwrap(), view("pay.shop"));

    let instance = sidecar.control.watch_instance(world.facts.id, WorkloadId(5));
    until("the instance is watched at two gateways", || {
        let heard = world.heard.lock().unwrap();
        let watching = |message: &ToGateway| {
            matches!(
                message, ToGateway::WatchInstances(w) if !w.instances.is_empty()
            )
        };
        heard.iter().filter(|(_, message)| watching(message)).count() >= 2
    })
    .await;
    world.tell(None, InstancesGone { instances: vec![(world.facts.id, WorkloadId(5))] });
    tokio::time::timeout(DEADLINE, instance.gone()).await.unwrap();

    let exported = ExportedTo {
        revision: Revision(1),
        services: vec![(name("web.shop"), vec!["phx.mesh".parse().unwrap()])],
    };
    world.tell(None, exported);
    let told = sidecar.control.exported();
    until("the export is known", || told.borrow().contains_key(&name("web.shop"))).await;

    sidecar.control.report_health(&name("web.shop"), Health::Unhealthy);
    until("the health is reported", || {
        world.has_heard(|_, message| {
            matches!(
                message, ToGateway::ReportHealth(r) if r.health == Health::Unhealthy
            )
        })
    })
    .await;
    sidecar.control.drain();
    until("the draining is registered", || {
        world.has_heard(|_, message| {
            matches!(message, ToGateway::Register(r) if r.services[0].health == Health::Draining)
        })
    })
    .await;
    deregister(&world, &sidecar, 2).await;
    assert_eq!(sidecar.metrics.refused_messages.get(), 0);
    sidecar.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sidecar_fails_over_and_then_runs_on_cached_state() {
    let world = World::new("iad.mesh");
    let mut gateways = three(&world);
    world.services.lock().unwrap().insert(name("pay.shop"), view("pay.shop"));
    let joined =
        join(config(Some(world.token(&[gateways[0].addr], &["web.shop"])), None)).await.unwrap();
    let sidecar = Sidecar::start(joined);
    let mut pay = sidecar.control.subscribe(&name("pay.shop"));
    sidecar.connected(2).await;
    tokio::time::timeout(DEADLINE, pay.changed()).await.unwrap();

    let before = sidecar.state().connected;
    let third = (1..=3).map(NodeId).find(|node| !before.contains(node)).unwrap();
    gateways.iter().filter(|gateway| gateway.node == before[0]).for_each(FakeGateway::crash);
    let killed = std::time::Instant::now();
    until("the third gateway took over", || sidecar.state().connected.contains(&third)).await;
    let took = killed.elapsed();
    assert!(took < Duration::from_secs(2), "{took:?}");

    gateways.clear();
    until("the sidecar knows that it is alone", || sidecar.state().isolated_since.is_some()).await;
    assert_eq!(sidecar.metrics.alone.get(), 1);
    assert_eq!(*sidecar.control.subscribe(&name("pay.shop")).current().unwrap(), view("pay.shop"));

    let addr =
        world.gateways.lock().unwrap().iter().find(|g| g.node == third).unwrap().cluster_addrs[0]
            .to_string();
    until("the port is free", || std::net::UdpSocket::bind(&addr).is_ok()).await;
    let _back = FakeGateway::start(&world, third.0, &addr);
    until("it is not alone any more", || sidecar.state().isolated_since.is_none()).await;
    assert_eq!(sidecar.metrics.alone.get(), 0);
    sidecar.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sidecar_waits_for_its_gateway_and_starts_again_without_a_token() {
    let world = World::new("iad.mesh");
    let dir = tempfile::tempdir().unwrap();
    let silent = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let free = silent.local_addr().unwrap();
    let token = world.token(&[free], &["web.shop"]);
    world.services.lock().unwrap().insert(name("pay.shop"), view("pay.shop"));
    let joining = tokio::spawn(join(config(Some(token), Some(dir.path()))));
    tokio::time::timeout(DEADLINE, silent.recv_from(&mut [0; 2048])).await.unwrap().unwrap();
    assert!(!joining.is_finished(), "there is no gateway yet");
    drop(silent);
    // A lifetime short enough that renewal is due soon.
    *world.ttl.lock().unwrap() = Duration::from_secs(4);
    let gateway = FakeGateway::start(&world, 1, &free.to_string());
    let sidecar = Sidecar::start(joining.await.unwrap().unwrap());
    sidecar.connected(1).await;
    until("the identity is renewed", || sidecar.metrics.renewals.get() == 1).await;
    let mut pay = sidecar.control.subscribe(&name("pay.shop"));
    tokio::time::timeout(DEADLINE, pay.changed()).await.unwrap();
    let first = sidecar.control.workload();
    let id = sidecar.control.svid().current().id().clone();
    drop(pay);
    sidecar.stop().await;

    let joined = join(config(None, Some(dir.path()))).await.unwrap();
    assert_eq!(joined.svid().current().id(), &id);
    assert!(
        joined.svid().current().expires_in(std::time::SystemTime::now())
            > Duration::from_secs(3600)
    );
    drop(gateway);
    let sidecar = Sidecar::start(joined);
    assert_ne!(sidecar.control.workload(), first, "a new start is a new instance");
    let saved = sidecar.control.subscribe(&name("pay.shop"));
    assert_eq!(*saved.current().unwrap(), view("pay.shop"), "known before any gateway answers");
    sidecar.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_overloaded_gateway_is_not_retried_forever() {
    let world = World::new("iad.mesh");
    let gateways = [
        FakeGateway::start(&world, 1, "127.0.0.1:0"),
        FakeGateway::start(&world, 2, "127.0.0.1:0"),
    ];
    world.full.lock().unwrap().push(NodeId(1));
    let token = world.token(&[gateways[0].addr, gateways[1].addr], &["web.shop"]);
    join(config(Some(token.clone()), None)).await.unwrap();
    // the order of the addresses does not matter
    *world.full.lock().unwrap() = vec![NodeId(2)];
    world.uses.store(1, Ordering::Relaxed);
    let dir = tempfile::tempdir().unwrap();
    join(config(Some(token), Some(dir.path()))).await.unwrap();
    // The same holds with a saved identity instead of the token.
    *world.full.lock().unwrap() = vec![NodeId(1)];
    join(config(None, Some(dir.path()))).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_after_a_lost_join_reply_uses_the_token_only_once() {
    let world = World::new("iad.mesh");
    let gateway = FakeGateway::start(&world, 1, "127.0.0.1:0");
    let token = world.token(&[gateway.addr], &["web.shop"]);
    let dir = tempfile::tempdir().unwrap();
    world.mute.store(true, Ordering::Relaxed);
    let first = tokio::spawn(join(config(Some(token.clone()), Some(dir.path()))));
    until("the token is used", || !world.joined.lock().unwrap().is_empty()).await;
    first.abort();
    assert!(first.await.unwrap_err().is_cancelled(), "it had no answer");

    world.mute.store(false, Ordering::Relaxed);
    let key = dir.path().join("join-key.der");
    assert_eq!(std::fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
    join(config(Some(token), Some(dir.path()))).await.unwrap();
    assert_eq!(world.joined.lock().unwrap().len(), 1);
    assert!(!key.exists(), "the identity has it now");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_are_final_and_have_a_reason() {
    let world = World::new("iad.mesh");
    let gateway = FakeGateway::start(&world, 1, "127.0.0.1:0");
    let good = world.token(&[gateway.addr], &["web.shop"]);

    world.uses.store(0, Ordering::Relaxed);
    let error = join(config(Some(good.clone()), None)).await.unwrap_err();
    assert_eq!(error.reason(), "token-used-up");
    assert!(error.to_string().contains(&gateway.addr.to_string()), "{error}");

    let mut wrong = good.clone();
    wrong.core.secret = [3; 32];
    assert_eq!(join(config(Some(wrong), None)).await.unwrap_err().reason(), "token-unknown");

    let mut other_root = good.clone();
    other_root.core.root_fingerprint = [3; 32];
    assert_eq!(
        join(config(Some(other_root), None)).await.unwrap_err().reason(),
        "wrong-fingerprint"
    );

    world.ahead.store(3600, Ordering::Relaxed);
    let error = join(config(Some(good.clone()), None)).await.unwrap_err();
    assert_eq!(error.reason(), "clock");
    assert!(
        error.to_string().contains("3600 s") || error.to_string().contains("3599 s"),
        "{error}"
    );

    let mut other_cluster = good;
    other_cluster.core.trust_domain = "phx.mesh".parse().unwrap();
    let error = join(config(Some(other_cluster), None)).await.unwrap_err();
    assert_eq!(error.reason(), "wrong-cluster");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_registration_is_reported_and_retried_if_transient() {
    let world = World::new("iad.mesh");
    let gateway = FakeGateway::start(&world, 1, "127.0.0.1:0");
    let refusal = |reason: &str| {
        Some(Refusal { request: 0, reason: reason.into(), message: "the ports differ".to_owned() })
    };
    *world.refuse.lock().unwrap() = refusal("no-quorum");
    let joined =
        join(config(Some(world.token(&[gateway.addr], &["web.shop"])), None)).await.unwrap();
    let sidecar = Sidecar::start(joined);
    until("the refusal is known", || sidecar.state().error.is_some()).await;
    assert_eq!(sidecar.state().registration_error, None, "it may pass");
    *world.refuse.lock().unwrap() = None;
    sidecar.connected(1).await;
    assert_eq!(sidecar.state().error, None);

    *world.refuse.lock().unwrap() = refusal("ports-differ");
    sidecar.control.drain();
    until("the later refusal is known", || sidecar.state().error.is_some()).await;
    assert_eq!(sidecar.state().registration_error, None, "a running sidecar does not exit");
    sidecar.stop().await;

    let world = World::new("iad.mesh");
    let gateway = FakeGateway::start(&world, 1, "127.0.0.1:0");
    *world.refuse.lock().unwrap() = refusal("ports-differ");
    let joined =
        join(config(Some(world.token(&[gateway.addr], &["web.shop"])), None)).await.unwrap();
    let sidecar = Sidecar::start(joined);
    until("the mistake is known", || sidecar.state().registration_error.is_some()).await;
    let error = sidecar.state().registration_error.unwrap();
    assert_eq!(error.reason.as_str(), "ports-differ");
    assert!(error.to_string().contains("the ports differ"), "{error}");
    sidecar.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_gateway_does_not_roll_back_trust_or_exports() {
    let world = World::new("iad.mesh");
    let phx = World::new("phx.mesh");
    let lhr = World::new("lhr.mesh");
    let gateways = [
        FakeGateway::start(&world, 1, "127.0.0.1:0"),
        FakeGateway::start(&world, 2, "127.0.0.1:0"),
    ];
    let joined =
        join(config(Some(world.token(&[gateways[0].addr], &["web.shop"])), None)).await.unwrap();
    let sidecar = Sidecar::start(joined);
    sidecar.connected(2).await;
    until("both have the registration", || {
        let heard = world.heard.lock().unwrap();
        heard.iter().filter(|(_, message)| matches!(message, ToGateway::Register(_))).count() == 2
    })
    .await;
    let bundles = |revision, of: &[&World]| Trust {
        revision,
        bundles: of.iter().map(|world| world.bundle()).collect(),
    };
    let exported = |revision, to: &[&World]| ExportedTo {
        revision: Revision(revision),
        services: vec![(
            name("web.shop"),
            to.iter().map(|world| world.facts.trust_domain.clone()).collect(),
        )],
    };
    let old = [&*world, &*phx];
    let new = [&*world, &*phx, &*lhr];
    let told = sidecar.control.exported();
    for (revision, now) in [(5, &old[..]), (7, &new[..])] {
        world.tell_trust(Some(NodeId(1)), bundles(revision, now));
        world.tell(Some(NodeId(1)), exported(revision, now));
        until("the bundles are believed", || {
            sidecar.control.bundles().domains().len() == now.len()
        })
        .await;
        until("the exports are known", || told.borrow().values().any(|to| to.len() == now.len()))
            .await;
    }
    let believed = sidecar.control.bundles().generation();
    world.tell_trust(Some(NodeId(2)), bundles(6, &old));
    world.tell(Some(NodeId(2)), exported(6, &old));
    // Once this later message on the same stream is refused, the earlier ones have been processed.
    world.tell_trust(Some(NodeId(2)), bundles(8, &[&phx]));
    until("all is taken", || sidecar.metrics.refused_messages.get() == 1).await;
    assert_eq!(sidecar.control.bundles().domains().len(), new.len());
    assert_eq!(told.borrow()[&name("web.shop")].len(), new.len());
    assert_eq!(sidecar.control.bundles().generation(), believed);
    // A removed link loses trust as soon as any gateway reports it, even though the bundles match
    // an earlier revision.
    world.tell_trust(Some(NodeId(2)), bundles(8, &old));
    until("the link's bundle is gone", || sidecar.control.bundles().domains().len() == old.len())
        .await;
    sidecar.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_persistent_may_not_serve_refusal_soon_becomes_an_error() {
    let world = World::new("iad.mesh");
    let gateway = FakeGateway::start(&world, 1, "127.0.0.1:0");
    world.uses.store(2, Ordering::Relaxed);
    let reason = "may-not-serve".into();
    let message = "ask the operator".to_owned();
    *world.refuse.lock().unwrap() = Some(Refusal { request: 0, reason, message });
    let joined =
        join(config(Some(world.token(&[gateway.addr], &["web.shop"])), None)).await.unwrap();
    let sidecar = Sidecar::start(joined);
    until("the refusal is known", || sidecar.state().error.is_some()).await;
    let refused = Instant::now();
    assert_eq!(sidecar.state().registration_error, None, "the registry may lag");
    until("the mistake is known", || sidecar.state().registration_error.is_some()).await;
    let took = refused.elapsed();
    // Nominally 500 ms, longer on a busy machine. The number of refusals is tested in virtual time.
    assert!(took < Duration::from_secs(4), "{took:?}");
    let asked = {
        let heard = world.heard.lock().unwrap();
        heard.iter().filter(|(_, message)| matches!(message, ToGateway::Register(_))).count()
    };
    assert!(asked >= 2, "it asked {asked} times before it believed the refusal");
    assert_eq!(sidecar.state().registration_error.unwrap().reason.as_str(), "may-not-serve");
    sidecar.stop().await;

    // Brief registry lag is not a configuration error.
    let sidecar = Sidecar::start(
        join(config(Some(world.token(&[gateway.addr], &["web.shop"])), None)).await.unwrap(),
    );
    until("the refusal is known", || sidecar.state().error.is_some()).await;
    *world.refuse.lock().unwrap() = None;
    sidecar.connected(1).await;
    assert_eq!(sidecar.state().registration_error, None);
    sidecar.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_restart_reconnects_at_once_and_keeps_cached_state() {
    let world = World::new("iad.mesh");
    let gateway = FakeGateway::start(&world, 1, "127.0.0.1:0");
    let joined =
        join(config(Some(world.token(&[gateway.addr], &["web.shop"])), None)).await.unwrap();
    let sidecar = Sidecar::start(joined);
    sidecar.connected(1).await;
    let web = |domains: &[&str]| {
        let domains = domains.iter().map(|domain| domain.parse().unwrap()).collect();
        ExportedTo { revision: Revision(1), services: vec![(name("web.shop"), domains)] }
    };
    world.tell(None, web(&["phx.mesh"]));
    let told = sidecar.control.exported();
    until("the export is known", || told.borrow().contains_key(&name("web.shop"))).await;
    let registrations = || {
        let heard = world.heard.lock().unwrap();
        heard.iter().filter(|(_, message)| matches!(message, ToGateway::Register(_))).count()
    };
    assert_eq!(registrations(), 1);

    let restarted = Instant::now();
    gateway.restart();
    until("the workload is registered anew", || registrations() == 2).await;
    let took = restarted.elapsed();
    // An idle timeout alone would take 4 s.
    assert!(took < Duration::from_secs(3), "{took:?}");
    sidecar.connected(1).await;
    assert_eq!(sidecar.metrics.reconnects.get(), 1);
    world.tell(None, ExportedTo { revision: Revision(1), services: Vec::new() });
    world.tell(None, web(&[]));
    until("the export is withdrawn", || told.borrow()[&name("web.shop")].is_empty()).await;
    sidecar.stop().await;
}

/// All gateways were lost and the registry was restored from a backup. A gateway with an unknown
/// node ID appears at an address that the sidecar knows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_gateway_at_a_known_address_is_found_soon() {
    let world = World::new("iad.mesh");
    let gateways = three(&world);
    let reserved = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let known = [gateways[0].addr, reserved.local_addr().unwrap()];
    let joined = join(config(Some(world.token(&known, &["web.shop"])), None)).await.unwrap();
    let sidecar = Sidecar::start(joined);
    sidecar.connected(2).await;
    let addr = known[1].to_string();
    gateways.iter().for_each(FakeGateway::crash);
    until("the sidecar knows that it is alone", || sidecar.state().isolated_since.is_some()).await;
    drop(reserved);
    world.gateways.lock().unwrap().clear();
    let _restored = FakeGateway::start(&world, 9, &addr);
    let restored = Instant::now();
    sidecar.connected(1).await;
    let took = restored.elapsed();
    assert_eq!(sidecar.state().connected, [NodeId(9)]);
    assert!(took < Duration::from_secs(6), "{took:?}");
    sidecar.stop().await;
}
