mod access;
mod addresses;
mod advice;
mod attest;
pub(crate) mod clouds;
pub(crate) mod kubernetes;
#[expect(dead_code, reason = "other crates use more of it")]
#[path = "../../../proto/identity/jwks/src/tests/tokens.rs"]
pub(crate) mod login;
mod near;
mod reattach;
mod revocations;
mod routes;
mod versions;

use crate::attached_sidecar::AttachedSidecar;
use crate::fixture::{Client, Fixture, SOON};
use crate::registration;
use causeway_catalog::{CreateToken, TokenKind, TokenVerifier};
use causeway_identity::KeyPair;
use causeway_model::SpiffeId;
use causeway_model::{Health, RevokedSubject, WorkloadId};
use causeway_transport::{FrameReader, FrameWriter};
use causeway_transport::{close_reason_text, exporter};
use causeway_wire::alpn;
use causeway_wire::control::{AskVip, FindVip, Hello, Join, Register, Renew, ReportHealth};
use causeway_wire::control::{ToGateway, ToSidecar};
use causeway_wire::join_token::{EXPORTER_LABEL, join_proof};
use causeway_wire::view::VersionInfo;
use std::time::Duration;
use std::time::Instant;
use tokio::time::timeout;

const ID: &str = "spiffe://iad.mesh/ns/shop/sa/payments";

/// A mock sidecar that can send arbitrary messages.
struct Sidecar {
    client: Client,
    writer: FrameWriter,
    reader: FrameReader,
}

impl Sidecar {
    async fn start(gateway: &Fixture, workload: Option<WorkloadId>) -> Self {
        Self::start_with(gateway, Hello { version: VersionInfo::current(), workload }).await
    }

    async fn start_with(gateway: &Fixture, hello: Hello) -> Self {
        let id = id(gateway);
        let client = gateway.connect(alpn::CTL, &gateway.state.replica.ca().unwrap(), &id).await;
        let (send, receive) = client.connection.open_bi().await.unwrap();
        let mut sidecar =
            Self { client, writer: FrameWriter::new(send), reader: FrameReader::new(receive) };
        sidecar.send(hello).await;
        sidecar
    }

    async fn send(&mut self, message: impl Into<ToGateway>) {
        timeout(SOON, self.writer.send::<ToGateway>(&message.into())).await.unwrap().unwrap();
    }

    /// Returns the next message that `pick` accepts, discarding earlier ones.
    async fn receive<T>(&mut self, pick: impl Fn(ToSidecar) -> Option<T>) -> T {
        let heard = async {
            loop {
                let message = self.reader.next::<ToSidecar>().await.unwrap().unwrap();
                if let Some(found) = pick(message) {
                    return found;
                }
            }
        };
        timeout(SOON, heard).await.unwrap()
    }

    async fn registered(&mut self) -> u32 {
        self.receive(|message| match message {
            ToSidecar::Registered(registered) => Some(registered.request),
            _ => None,
        })
        .await
    }
}

/// Starts a gateway that serves sidecars.
async fn start_gateway() -> Fixture {
    Fixture::start().await.serving(crate::serve)
}

fn id(gateway: &Fixture) -> SpiffeId {
    let domain = &gateway.state.replica.node.cluster().trust_domain;
    ID.replace("iad.mesh", domain.as_str()).parse().unwrap()
}

fn workload(gateway: &Fixture) -> WorkloadId {
    gateway.state.replica.mint_workload(&id(gateway)).unwrap()
}

fn register(request: u32) -> Register {
    Register {
        request,
        services: Vec::new(),
        locality: None,
        weight: 1,
        overlay: Vec::new(),
        former: Vec::new(),
        member: None,
        closed_ports: Default::default(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_reports_is_throttled_without_loss() {
    let gateway = start_gateway().await;
    let mut sidecar = Sidecar::start(&gateway, Some(workload(&gateway))).await;
    sidecar.send(register(1)).await;
    assert_eq!(sidecar.registered().await, 1);
    let began = Instant::now();
    let report =
        || ReportHealth { service: "payments.shop".parse().unwrap(), health: Health::Healthy };
    // The burst plus half a second's worth of messages.
    for _ in 0..562 {
        sidecar.send(report()).await;
    }
    sidecar.send(register(2)).await;
    assert_eq!(sidecar.registered().await, 2);
    assert!(began.elapsed() >= Duration::from_millis(400), "{:?}", began.elapsed());
    let text = gateway.metrics();
    assert!(!text.contains("causeway_messages_delayed_total{protocol=\"ctl\"} 0\n"), "{text}");
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_requests_are_throttled_before_and_after_attaching() {
    let gateway = start_gateway().await;
    for workload in [None, Some(workload(&gateway))] {
        let mut sidecar = Sidecar::start(&gateway, workload).await;
        // The requests within the burst get a reply, and so does the one that triggers throttling.
        for request in 1..=6 {
            sidecar.send(Renew { request, csr: vec![0; 9000] }).await;
        }
        let refused = |message| match message {
            ToSidecar::Refused(refused) => Some((refused.request, refused.reason.to_string())),
            _ => None,
        };
        for request in 1..=5 {
            assert_eq!(sidecar.receive(refused).await, (request, "csr-too-large".into()));
        }
        let sixth = timeout(Duration::from_millis(300), sidecar.receive(refused)).await;
        assert!(sixth.is_err(), "it has to wait");
    }
    gateway.shows("causeway_messages_delayed_total{protocol=\"ctl\"} 2").await;
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_per_workload_are_limited_and_the_refusal_names_the_limit() {
    let gateway = start_gateway().await;
    let workload = workload(&gateway);
    let mut held = Vec::new();
    for request in 1..=8 {
        let mut sidecar = Sidecar::start(&gateway, Some(workload)).await;
        sidecar.send(register(request)).await;
        assert_eq!(sidecar.registered().await, request);
        held.push(sidecar);
    }
    gateway.shows("causeway_control_connections 8").await;
    let beyond = Sidecar::start(&gateway, Some(workload)).await;
    let closed = timeout(SOON, beyond.client.connection.closed()).await.unwrap();
    let text = close_reason_text(&closed);
    assert!(text.contains("overloaded") && text.contains("has 8 control connections"), "{text}");
    held.pop();
    gateway.shows("causeway_control_connections 7").await;
    let mut again = Sidecar::start(&gateway, Some(workload)).await;
    again.send(register(9)).await;
    assert_eq!(again.registered().await, 9);
    drop((held, again, beyond));
    gateway.shows("causeway_control_connections 0").await;
    assert!(gateway.state.workloads.read().attached.is_empty());
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_frames_are_skipped_and_counted() {
    let gateway = start_gateway().await;
    let mut sidecar = Sidecar::start(&gateway, Some(workload(&gateway))).await;
    for kind in [900_u16, 901, 902] {
        let frame = [&4_u32.to_be_bytes()[..], &kind.to_be_bytes(), &1_u16.to_be_bytes()].concat();
        sidecar.writer.get_mut().write_all(&frame).await.unwrap();
    }
    gateway.shows("causeway_frames_skipped_total{protocol=\"ctl\"} 3").await;
    sidecar.send(register(1)).await;
    assert_eq!(sidecar.registered().await, 1);
    gateway.stop().await;
}

/// A sidecar without a certificate sends `message`. Returns the reason if it is refused.
async fn ask<M: Into<ToGateway>>(
    gateway: &Fixture,
    message: impl FnOnce(&causeway_transport::Connection) -> M,
) -> Result<(), String> {
    let client = gateway.dial(alpn::CTL, None).await;
    let (send, receive) = client.connection.open_bi().await.unwrap();
    let mut sidecar =
        Sidecar { client, writer: FrameWriter::new(send), reader: FrameReader::new(receive) };
    sidecar.send(Hello { version: VersionInfo::current(), workload: None }).await;
    let message = message(&sidecar.client.connection);
    sidecar.send(message).await;
    let answer = |message| match message {
        ToSidecar::Issued(_) => Some(Ok(())),
        ToSidecar::Refused(refusal) => Some(Err(refusal.reason.to_string())),
        _ => None,
    };
    sidecar.receive(answer).await
}

/// Joins with `key` and token 7.
async fn join(gateway: &Fixture, key: &KeyPair) -> Result<(), String> {
    let token = 7_u64.to_be_bytes();
    let csr = key.csr().unwrap();
    let joins = |connection: &causeway_transport::Connection| {
        let bound = exporter(connection, EXPORTER_LABEL, b"").unwrap();
        Join { request: 1, token, proof: join_proof(&[7; 32], &bound, &csr), csr }
    };
    ask(gateway, joins).await
}

/// Creates token 7, valid for `uses` workloads.
async fn make_token(gateway: &Fixture, uses: u32) {
    let id = 7_u64.to_be_bytes();
    let verifier =
        TokenVerifier(gateway.state.replica.seal_keys().unwrap().mask_verifier(&id, [7; 32]));
    let kind = TokenKind::Workload { identity: self::id(gateway), services: Vec::new() };
    let expires_at = causeway_runtime::clock::unix_now() + 600;
    let token = CreateToken { id: id.into(), verifier, kind, uses, expires_at };
    gateway.state.replica.propose("test", token).await.unwrap();
}

/// The registry's revision and the length of its audit log.
fn written(gateway: &Fixture) -> (causeway_model::Revision, usize) {
    let catalog = gateway.state.replica.catalog();
    (catalog.revision(), catalog.audit().len())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_same_key_may_retry_a_join() {
    let gateway = start_gateway().await;
    make_token(&gateway, 2).await;
    let [first, second, other] = [(); 3].map(|()| KeyPair::generate().unwrap());
    assert_eq!(join(&gateway, &first).await, Ok(()));
    let once = written(&gateway);
    // The retry succeeds both before and after the token is used up.
    assert_eq!(join(&gateway, &first).await, Ok(()));
    assert_eq!(written(&gateway), once);
    assert_eq!(join(&gateway, &second).await, Ok(()));
    let twice = written(&gateway);
    assert!(twice > once);
    for _ in 0..3 {
        assert_eq!(join(&gateway, &first).await, Ok(()));
        assert_eq!(join(&gateway, &other).await, Err("token-used-up".to_owned()));
    }
    assert_eq!(
        written(&gateway),
        twice,
        "a spent token writes nothing, and pushes nothing out of the audit"
    );
    // A revoked token is refused for every key.
    let id = 7_u64.to_be_bytes().into();
    gateway.state.replica.propose("test", causeway_catalog::RevokeToken { id }).await.unwrap();
    for key in [&first, &other] {
        assert_eq!(join(&gateway, key).await, Err("token-revoked".to_owned()));
    }
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_parsed_before_the_token_proof() {
    let gateway = start_gateway().await;
    make_token(&gateway, 1).await;
    let rubbish = |token: u64, len| {
        let join =
            Join { request: 1, token: token.to_be_bytes(), proof: [0; 32], csr: vec![0; len] };
        ask(&gateway, |_| join)
    };
    assert_eq!(rubbish(7, 9000).await, Err("csr-too-large".to_owned()));
    assert_eq!(rubbish(7, 100).await, Err("token-unknown".to_owned()));
    assert_eq!(rubbish(8, 100).await, Err("token-unknown".to_owned()));
    gateway.stop().await;
}

/// A sidecar and its request to serve `payments.shop` on `port`.
fn asking(gateway: &Fixture, port: &str) -> (AttachedSidecar, Register) {
    let sidecar = AttachedSidecar {
        identity: id(gateway),
        workload: workload(gateway),
        release: "1.0.0".into(),
        protocol: causeway_wire::control::own_version().protocol,
        svid_keys: vec![[7; 32]],
    };
    let served = causeway_wire::control::ServedService {
        name: "payments.shop".parse().unwrap(),
        ports: vec![port.parse().unwrap()].try_into().unwrap(),
        health: Health::Healthy,
    };
    (sidecar, Register { services: vec![served], ..register(1) })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn controller_assigned_ports_may_differ_from_the_declared_ones() {
    let gateway = start_gateway().await;
    declare(&gateway, 7, "payments.shop").await;
    for (port, source, expected) in [
        ("80/http", None, Ok(())),
        ("81/http", None, Err("ports-differ")),
        ("81/http", Some("pod"), Ok(())),
    ] {
        let (sidecar, asked) = asking(&gateway, port);
        let registered = registration::register(
            &gateway.state.replica,
            &gateway.state.workloads,
            &sidecar,
            &asked,
            source,
        )
        .await;
        assert_eq!(
            registered.map_err(|refused| refused.reason.as_str()),
            expected,
            "{port} {source:?}"
        );
    }
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_leader_no_registration_is_refused_permanently() {
    let gateway = start_gateway().await;
    let (sidecar, asked) = asking(&gateway, "8080/tcp");
    let refused = registration::register(
        &gateway.state.replica,
        &gateway.state.workloads,
        &sidecar,
        &asked,
        None,
    )
    .await
    .unwrap_err();
    assert_eq!(refused.reason.as_str(), "service-unknown", "the leader says so");
    gateway.state.replica.registry.shutdown().await.unwrap();
    let refused = registration::register(
        &gateway.state.replica,
        &gateway.state.workloads,
        &sidecar,
        &asked,
        None,
    )
    .await
    .unwrap_err();
    assert!(
        ["no-quorum", "registry-failed", "timeout"].contains(&refused.reason.as_str()),
        "{refused:?}"
    );
    gateway.stop().await;
}

/// Declares `service` in the registry.
async fn declare(gateway: &Fixture, id: u64, service: &str) {
    let services = vec![causeway_catalog::ServiceDeclaration {
        name: service.parse().unwrap(),
        ports: causeway_model::PortSet::default(),
    }];
    let kind = TokenKind::Workload { identity: self::id(gateway), services };
    let expires_at = causeway_runtime::clock::unix_now() + 600;
    let id = id.to_be_bytes().into();
    let token = CreateToken { id, verifier: TokenVerifier([0; 32]), kind, uses: 1, expires_at };
    gateway.state.replica.propose("test", token).await.unwrap();
}

impl Sidecar {
    /// The reply to a virtual address request, with the request id.
    async fn vip(
        &mut self,
        question: impl Into<ToGateway>,
    ) -> (u32, Result<(String, u32), String>) {
        self.send(question).await;
        self.receive(|message| match message {
            ToSidecar::VipIs(is) => Some((is.request, Ok((is.name.to_string(), is.vip.get())))),
            ToSidecar::Refused(refused) => Some((refused.request, Err(refused.reason.to_string()))),
            _ => None,
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_sidecar_gets_the_same_virtual_address() {
    let gateway = start_gateway().await;
    let ask = |request, name: &str| AskVip { request, name: name.parse().unwrap() };
    let mut first = Sidecar::start(&gateway, Some(workload(&gateway))).await;
    assert_eq!(first.vip(ask(1, "web.shop")).await, (1, Err("service-unknown".into())));
    declare(&gateway, 1, "web.shop").await;
    let (request, told) = first.vip(ask(2, "web.shop")).await;
    let (name, number) = told.unwrap();
    assert_eq!((request, name.as_str()), (2, "web.shop"));
    let pinned = format!("web.shop@{}", gateway.state.replica.node.cluster().name);
    let (_, other) = first.vip(ask(3, &pinned)).await;
    assert_eq!(other.clone().unwrap().0, pinned);
    assert_ne!(other.unwrap().1, number);

    let mut second = Sidecar::start(&gateway, Some(workload(&gateway))).await;
    assert_eq!(second.vip(ask(7, "web.shop")).await, (7, Ok((name.clone(), number))));
    let vip = causeway_model::Vip::new(number).unwrap();
    assert_eq!(second.vip(FindVip { request: 8, vip }).await, (8, Ok((name, number))));
    let nobodys = causeway_model::Vip::new(number ^ 1).unwrap();
    assert_eq!(
        second.vip(FindVip { request: 9, vip: nobodys }).await,
        (9, Err("vip-unknown".into()))
    );
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_of_vip_requests_does_not_block_the_session() {
    let gateway = start_gateway().await;
    for n in 0..8 {
        declare(&gateway, n, &format!("s{n}.shop")).await;
    }
    let mut sidecar = Sidecar::start(&gateway, Some(workload(&gateway))).await;
    for n in 0..200_u32 {
        sidecar
            .send(AskVip { request: n + 1, name: format!("s{}.shop", n % 8).parse().unwrap() })
            .await;
    }
    sidecar.send(register(1_000)).await;
    let mut vips = std::collections::BTreeSet::new();
    let mut registered = false;
    let mut answered = std::collections::BTreeSet::new();
    while answered.len() < 200 || !registered {
        let heard = sidecar.receive(|message| match message {
            ToSidecar::VipIs(is) => Some(Some(is)),
            ToSidecar::Registered(_) => Some(None),
            ToSidecar::Refused(refused) => panic!("{refused:?}"),
            _ => None,
        });
        match heard.await {
            Some(is) => {
                assert!(answered.insert(is.request));
                vips.insert((is.name, is.vip));
            }
            None => registered = true,
        }
    }
    assert_eq!(vips.len(), 8);
    gateway.stop().await;
}
