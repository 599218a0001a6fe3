//! Trust changes at run time: bundles, root rotation and revocations.

use super::fake::{FakeGateway, World, unix_now};
use super::{DEADLINE, Sidecar, config, join, until};
use causeway_control::BootstrapError;
use causeway_identity::{ClusterCa, OperatorCa, TrustBundle};
use causeway_model::{NodeId, Revision, SpiffeId};
use causeway_wire::control::{Bundles, RenewNow, ToGateway, TrustReport};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyUsagePurpose};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

fn two(world: &Arc<World>) -> [FakeGateway; 2] {
    [FakeGateway::start(world, 1, "127.0.0.1:0"), FakeGateway::start(world, 2, "127.0.0.1:0")]
}

fn root(ca: &ClusterCa) -> [u8; 8] {
    ca.root_fingerprint()[..8].try_into().unwrap()
}

/// The trust reports that gateway `node` received, in order.
fn reports(world: &World, node: u64) -> Vec<TrustReport> {
    let heard = world.heard.lock().unwrap();
    let of_node = heard.iter().filter(|(from, _)| *from == NodeId(node));
    let reports = of_node.filter_map(|(_, message)| match message {
        ToGateway::Trust(report) => Some(report.clone()),
        _ => None,
    });
    reports.collect()
}

fn renewals(world: &World) -> usize {
    let heard = world.heard.lock().unwrap();
    heard.iter().filter(|(_, message)| matches!(message, ToGateway::Renew(_))).count()
}

async fn start(world: &Arc<World>, gateways: &[FakeGateway], dir: Option<&Path>) -> Sidecar {
    let token = world.token(&[gateways[0].addr], &["web.shop"]);
    let sidecar = Sidecar::start(join(config(Some(token), dir)).await.unwrap());
    sidecar.connected(gateways.len()).await;
    sidecar
}

fn own_id(world: &World) -> SpiffeId {
    format!("spiffe://{}/ns/shop/sa/web", world.facts.trust_domain).parse().unwrap()
}

fn other_id(world: &World) -> SpiffeId {
    format!("spiffe://{}/ns/shop/sa/pay", world.facts.trust_domain).parse().unwrap()
}

/// Whether the sidecar refuses certificates of `id`.
fn refuses(sidecar: &Sidecar, world: &World, id: &SpiffeId) -> bool {
    let bundle = sidecar.control.bundles().get(&world.facts.trust_domain).unwrap();
    bundle.revoked.iter().any(|revoked| revoked.subject.to_string() == id.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trust_is_reported_to_all_gateways_and_renewal_happens_once() {
    let world = World::new("iad.mesh");
    let gateways = two(&world);
    let sidecar = start(&world, &gateways, None).await;
    let report = |bundles, ca| TrustReport { bundles: Revision(bundles), root: root(ca) };
    for node in [1, 2] {
        until("the first report", || !reports(&world, node).is_empty()).await;
        assert_eq!(reports(&world, node), [report(0, &world.ca)]);
    }
    world.stage();
    world.tell_trust(Some(NodeId(1)), world.told(6));
    for node in [1, 2] {
        until("the bundles are reported", || reports(&world, node).len() == 2).await;
        assert_eq!(reports(&world, node)[1], report(6, &world.ca));
    }
    assert_eq!(sidecar.control.bundles().get(&world.facts.trust_domain).unwrap().roots.len(), 2);

    world.rotated.store(true, Ordering::Relaxed);
    let old = sidecar.control.svid().current();
    world.tell(None, RenewNow { root: root(&world.next), within_ms: 200 });
    world.tell(Some(NodeId(2)), RenewNow { root: root(&world.next), within_ms: 100 });
    for node in [1, 2] {
        until("the renewal is reported", || {
            reports(&world, node).contains(&report(6, &world.next))
        })
        .await;
    }
    assert_ne!(sidecar.control.svid().current().key_hash(), old.key_hash());
    // The SVID already has that root. The next message on the same stream shows that the request
    // was processed.
    world.tell(None, RenewNow { root: root(&world.next), within_ms: 0 });
    world.tell_trust(None, world.told(7));
    for node in [1, 2] {
        until("what follows is reported", || {
            reports(&world, node).contains(&report(7, &world.next))
        })
        .await;
    }
    assert_eq!((renewals(&world), sidecar.metrics.renewals.get()), (1, 1));
    // The control connections stayed up.
    assert_eq!(sidecar.metrics.reconnects.get(), 0);
    sidecar.stop().await;
}

/// The number of the cluster's own roots in the state file, or 0 if it cannot be read.
fn saved_roots(dir: &Path) -> usize {
    let Ok(bytes) = std::fs::read(dir.join("state.json")) else { return 0 };
    let mut file: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
    let bundle: TrustBundle = serde_json::from_value(file["known"]["bundles"][0].take()).unwrap();
    bundle.roots.len()
}

/// Announces a second root and waits until the sidecar acknowledges it.
async fn announce_root(world: &World) {
    until("the first report", || !reports(world, 1).is_empty()).await;
    world.stage();
    world.tell_trust(None, world.told(6));
    until("the new root is acknowledged", || {
        reports(world, 1).iter().any(|report| report.bundles == Revision(6))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_root_is_saved_before_it_is_acknowledged() {
    let world = World::new("iad.mesh");
    let dir = tempfile::tempdir().unwrap();
    let gateways = two(&world);
    let sidecar = start(&world, &gateways, Some(dir.path())).await;
    assert_eq!(saved_roots(dir.path()), 1);
    announce_root(&world).await;
    assert_eq!(saved_roots(dir.path()), 2);
    sidecar.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_root_that_cannot_be_saved_is_acknowledged_and_saved_later() {
    let world = World::new("iad.mesh");
    let dir = tempfile::tempdir().unwrap();
    let gateways = two(&world);
    let token = world.token(&[gateways[0].addr], &["web.shop"]);
    let joined = join(config(Some(token), Some(dir.path()))).await.unwrap();
    // A file cannot replace a directory, whatever the user's privileges.
    let file = dir.path().join("state.json");
    std::fs::remove_file(&file).unwrap();
    std::fs::create_dir(&file).unwrap();
    let sidecar = Sidecar::start(joined);
    sidecar.connected(2).await;
    announce_root(&world).await;
    assert!(sidecar.metrics.save_errors.get() > 0);
    std::fs::remove_dir(&file).unwrap();
    until("the write is retried", || saved_roots(dir.path()) == 2).await;
    sidecar.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_does_not_roll_back_revocations_or_roots() {
    let world = World::new("iad.mesh");
    let gateways = two(&world);
    let sidecar = start(&world, &gateways, None).await;
    let other = other_id(&world);
    let behind = world.bundle();
    world.stage();
    world.revoke(&other, 5);
    world.tell_trust(None, world.told(6));
    until("the revocation is known", || refuses(&sidecar, &world, &other)).await;
    // The issuing gateway lags.
    *world.issues.lock().unwrap() = Some(behind);
    world.tell(None, RenewNow { root: root(&world.next), within_ms: 0 });
    until("the identity is renewed", || sidecar.metrics.renewals.get() == 1).await;
    assert!(refuses(&sidecar, &world, &other));
    assert_eq!(sidecar.control.bundles().get(&world.facts.trust_domain).unwrap().roots.len(), 2);
    sidecar.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_gateway_does_not_roll_back_trust_after_a_restart() {
    let world = World::new("iad.mesh");
    let dir = tempfile::tempdir().unwrap();
    let gateways = two(&world);
    let other = other_id(&world);
    let sidecar = start(&world, &gateways, Some(dir.path())).await;
    let before = world.told(5);
    world.revoke(&other, 5);
    world.tell_trust(None, world.told(6));
    until("the revocation is known", || refuses(&sidecar, &world, &other)).await;
    sidecar.stop().await;

    let sidecar = Sidecar::start(join(config(None, Some(dir.path()))).await.unwrap());
    sidecar.connected(2).await;
    assert!(refuses(&sidecar, &world, &other), "known before any gateway says so");
    until("what was saved is reported", || {
        reports(&world, 1).last().is_some_and(|report| report.bundles == Revision(6))
    })
    .await;
    let generation = sidecar.control.bundles().generation();
    world.tell_trust(None, before);
    // Once this later message on the same stream is refused, the earlier ones have been processed.
    world.tell(None, Bundles { revision: Revision(9), domains: Vec::new() });
    until("all is heard", || sidecar.metrics.refused_messages.get() == 2).await;
    assert_eq!(sidecar.control.bundles().generation(), generation);
    assert!(refuses(&sidecar, &world, &other));
    sidecar.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_sidecar_without_a_token_exits_with_the_cause() {
    let world = World::new("iad.mesh");
    let dir = tempfile::tempdir().unwrap();
    let gateways = two(&world);
    let sidecar = start(&world, &gateways, Some(dir.path())).await;
    sidecar.stop().await;
    let sidecar = Sidecar::start(join(config(None, Some(dir.path()))).await.unwrap());
    sidecar.connected(2).await;
    world.revoke(&own_id(&world), unix_now());
    let ended = tokio::time::timeout(DEADLINE, sidecar.tasks.cancelled());
    assert!(ended.await.is_ok(), "it goes on");
    let failure = sidecar.tasks.failure().unwrap().to_string();
    for part in
        ["this workload's SVID was revoked", "/ns/shop/sa/web", "to join again, create a token"]
    {
        assert!(failure.contains(part), "{failure}");
    }
    sidecar.tasks.shutdown(DEADLINE).await.unwrap();
    drop(sidecar);
    // It cannot restart with the saved identity either.
    let error = join(config(None, Some(dir.path()))).await.unwrap_err();
    assert!(matches!(error, BootstrapError::Revoked { .. }), "{error}");
    assert_eq!(error.reason(), "revoked");
    // With a token it joins again.
    world.uses.store(1, Ordering::Relaxed);
    wait_a_second().await;
    let token = world.token(&[gateways[0].addr], &["web.shop"]);
    let joined = join(config(Some(token), Some(dir.path()))).await.unwrap();
    assert_eq!(joined.svid().current().id(), &own_id(&world));
    assert_eq!(world.joined.lock().unwrap().len(), 2, "with another key");
    drop(joined);
    join(config(None, Some(dir.path()))).await.unwrap();
}

/// Waits for the next second, because revocations have one-second resolution.
async fn wait_a_second() {
    let now = unix_now();
    until("the next second", || unix_now() > now).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_sidecar_rejoins_only_once_with_a_valid_token() {
    let world = World::new("iad.mesh");
    let gateways = two(&world);
    world.uses.store(10, Ordering::Relaxed);
    let sidecar = start(&world, &gateways, None).await;
    let first = sidecar.control.svid().current();
    // Revoke up to the previous second, so that a certificate issued now is valid.
    wait_a_second().await;
    let issued = first.issued_at().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    world.revoke(&own_id(&world), issued);
    let anew = || sidecar.control.svid().current().key_hash() != first.key_hash();
    until("it joined again", anew).await;
    let told = Instant::now();
    sidecar.connected(2).await;
    assert!(told.elapsed() < Duration::from_secs(10));
    assert_eq!(world.joined.lock().unwrap().len(), 2, "with another key");
    assert_eq!(sidecar.tasks.failure(), None);

    world.revoke(&own_id(&world), u64::MAX);
    assert!(tokio::time::timeout(DEADLINE, sidecar.tasks.cancelled()).await.is_ok(), "it goes on");
    assert!(
        sidecar
            .tasks
            .failure()
            .unwrap()
            .to_string()
            .contains("for the second time after rejoining")
    );
    assert_eq!(world.joined.lock().unwrap().len(), 2);
    sidecar.tasks.shutdown(DEADLINE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exhausted_token_cannot_rejoin() {
    let world = World::new("iad.mesh");
    let gateways = two(&world);
    let sidecar = start(&world, &gateways, None).await;
    // The gateways do not close the connections, so only the bundle signals the revocation.
    let subject = own_id(&world).to_string().parse().unwrap();
    let revoked = vec![causeway_model::Revocation { subject, issued_before: unix_now() }];
    let mut told = world.told(3);
    told.bundles[0].revoked = revoked;
    world.tell_trust(Some(NodeId(1)), told);
    assert!(tokio::time::timeout(DEADLINE, sidecar.tasks.cancelled()).await.is_ok(), "it goes on");
    let failure = sidecar.tasks.failure().unwrap().to_string();
    assert!(failure.contains("SVID was revoked") && failure.contains("token-used-up"), "{failure}");
    sidecar.tasks.shutdown(DEADLINE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_works_with_an_operator_root_without_a_trust_domain() {
    let make = || {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        (params, rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap())
    };
    let (mut root, root_key) = make();
    let (mut signer, signer_key) = make();
    root.distinguished_name.push(rcgen::DnType::CommonName, "Root");
    signer.distinguished_name.push(rcgen::DnType::CommonName, "Mesh");
    let root_der = root.self_signed(&root_key).unwrap();
    let signer = signer.signed_by(&signer_key, &Issuer::from_params(&root, &root_key)).unwrap();
    let brought =
        OperatorCa::from_pem(&(signer.pem() + &root_der.pem()), &signer_key.serialize_pem())
            .unwrap();
    let ca = brought.for_trust_domain(&"iad.mesh".parse().unwrap(), SystemTime::now()).unwrap();
    let world = World::of(ca);
    let gateway = FakeGateway::start(&world, 1, "127.0.0.1:0");
    let joined =
        join(config(Some(world.token(&[gateway.addr], &["web.shop"])), None)).await.unwrap();
    assert_eq!(joined.svid().current().id(), &own_id(&world));
}
