//! Joining with platform evidence.

use super::*;
use causeway_control::{CloudProvider, EvidenceSource, JoinCredential, PlatformCredential};
use causeway_wire::control::{ATTESTATION, INSTANCE_IDENTITIES};
use causeway_wire::join_token::ClusterPin;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn evidence_is_reread_and_sent_only_to_gateways_that_support_it() {
    let world = World::new("iad.mesh");
    let dir = tempfile::tempdir().unwrap();
    let gateway = FakeGateway::start(&world, 1, "127.0.0.1:0");
    let path = dir.path().join("token");
    let pin = ClusterPin::from(&world.token(&[gateway.addr], &[]).core);
    let with = |pin: ClusterPin| {
        let platform =
            PlatformCredential { pin, source: EvidenceSource::ServiceAccount(path.clone()) };
        WorkloadConfig {
            credential: Some(JoinCredential::Platform(platform)),
            ..config(None, None)
        }
    };
    let shown = |evidence: &str| {
        world.has_heard(|_, message| {
            matches!(
                message, ToGateway::Attest(attest) if attest.evidence.0 == evidence
            )
        })
    };

    std::fs::write(&path, "first").unwrap();
    let joining = tokio::spawn(join(with(pin.clone())));
    until("it has tried twice with a gateway of an earlier release", || {
        let heard = world.heard.lock().unwrap();
        heard.iter().filter(|(_, message)| matches!(message, ToGateway::Hello(_))).count() >= 2
    })
    .await;
    assert!(!joining.is_finished());
    std::fs::write(&path, "second\n").unwrap();
    world.version.lock().unwrap().protocol = ATTESTATION;
    joining.await.unwrap().unwrap();
    assert!(shown("second") && !shown("first"));
    let asks = |message: &ToGateway| {
        matches!(
            message, ToGateway::Attest(attest) if attest.services == [name("web.shop")]
        )
    };
    assert!(world.has_heard(|_, message| asks(message)));

    // A gateway with a different root never receives the evidence.
    std::fs::write(&path, "third").unwrap();
    let error = join(with(ClusterPin { roots: vec![[7; 32]], ..pin.clone() })).await.unwrap_err();
    assert_eq!(error.reason(), "wrong-fingerprint");
    assert!(error.to_string().contains("causeway ca pin"), "{error}");
    assert!(!shown("third"));

    std::fs::remove_file(&path).unwrap();
    let error = join(with(pin)).await.unwrap_err();
    assert_eq!(error.reason(), "no-evidence");
    assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_is_queried_once_a_gateway_supports_instance_identities() {
    let world = World::new("iad.mesh");
    let gateway = FakeGateway::start(&world, 1, "127.0.0.1:0");
    world.version.lock().unwrap().protocol = INSTANCE_IDENTITIES - 1;
    let pin = ClusterPin::from(&world.token(&[gateway.addr], &[]).core);
    // Nothing listens on this address.
    let metadata = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let platform =
        PlatformCredential { pin, source: EvidenceSource::Instance(CloudProvider::Aws, metadata) };
    let config = WorkloadConfig {
        credential: Some(JoinCredential::Platform(platform)),
        ..config(None, None)
    };
    let joining = tokio::spawn(join(config));
    until("it has tried twice with a gateway of an earlier release", || {
        let heard = world.heard.lock().unwrap();
        heard.iter().filter(|(_, message)| matches!(message, ToGateway::Hello(_))).count() >= 2
    })
    .await;
    assert!(!joining.is_finished());
    world.version.lock().unwrap().protocol = INSTANCE_IDENTITIES;
    let error = joining.await.unwrap().unwrap_err();
    assert!(error.to_string().contains(&metadata.to_string()), "{error}");
    assert!(!world.has_heard(|_, message| matches!(message, ToGateway::Attest(_))));
}
