use super::*;
use crate::fixture::{Fixture, SOON};
use crate::fixture::{cluster_facts as cluster, gateway_facts as gateway};
use crate::session::service_updates::ServiceUpdates;
use causeway_catalog::{DefineService, EstablishLink, Export, ExportTo, LinkKey, MergeRule};
use causeway_identity::ClusterCa;
use causeway_model::NodeId;
use causeway_model::{Epoch, ServiceHandle, ServiceName};
use causeway_transport::{FrameReader, FrameWriter};
use causeway_wire::alpn;
use causeway_wire::link::{GatewayId, LinkHello, PairReport, SendSnapshot};
use causeway_wire::view::{BundleView, VersionInfo};
use std::time::SystemTime;
use tokio::time::timeout;

/// A mock linked cluster that can send arbitrary messages.
struct Phx {
    ca: ClusterCa,
    peer: LinkedGateway,
}

impl Phx {
    /// Creates the mock cluster and links `iad` to it.
    async fn link(iad: &Fixture) -> Self {
        let told = cluster("phx", 2);
        let ca = ClusterCa::create(&told.trust_domain, SystemTime::now()).unwrap();
        let command = EstablishLink {
            invite: None,
            peer: told.clone(),
            roots: vec![ca.root_der().to_vec()],
            gateways: vec![gateway(7)],
            key: LinkKey([3; 32]),
            merge_namespaces: MergeRule::All,
        };
        iad.state.replica.propose("test", command).await.unwrap();
        let deadline = tokio::time::Instant::now() + SOON;
        while iad.state.links.with_peer(told.id, |_| ()).is_none() {
            assert!(tokio::time::Instant::now() < deadline);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let catalog = iad.state.replica.catalog();
        let peer = LinkedGateway::accepted(catalog.link_by_id(told.id).unwrap(), NodeId(7));
        Self { ca, peer }
    }

    /// The cluster's facts at `revision`, with gateways 7 and `other`.
    fn facts(&self, revision: u64, other: u64) -> Facts {
        let trust_domain = self.peer.cluster.trust_domain.clone();
        Facts {
            revision: Revision(revision),
            bundle: BundleView {
                trust_domain,
                roots: vec![self.ca.root_der().to_vec()],
                revoked: Vec::new(),
            },
            gateways: vec![gateway(7), gateway(other)],
            paused: false,
        }
    }

    fn handlers<'h>(&'h self, iad: &'h Fixture) -> (IncomingHandler<'h>, OutgoingQueue<'h>) {
        (
            IncomingHandler::new(&iad.state, &self.peer, None),
            OutgoingQueue::new(&iad.state, &self.peer, Instant::now()),
        )
    }

    fn writes(&self, iad: &Fixture) -> usize {
        iad.state
            .replica
            .catalog()
            .audit()
            .filter(|entry| entry.command == "update-link-peer")
            .count()
    }

    /// The peer revision and gateways that the registry stores for this cluster.
    fn known(&self, iad: &Fixture) -> (Revision, Vec<u64>) {
        let catalog = iad.state.replica.catalog();
        let link = catalog.link_by_id(self.peer.cluster.id).unwrap();
        (link.peer_revision, link.gateways.keys().map(|node| node.0).collect())
    }
}

async fn settle(incoming: &mut IncomingHandler<'_>) {
    if let Some(update) = incoming.update.take() {
        timeout(SOON, update).await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changing_facts_are_rate_limited_and_the_latest_are_written() {
    let iad = Fixture::start().await.serving(crate::serve);
    let phx = Phx::link(&iad).await;
    let start = Instant::now();
    // Two connections of the same link share one rate limit.
    let (mut first, mut outgoing) = phx.handlers(&iad);
    let (mut second, _) = phx.handlers(&iad);
    for round in 0..100 {
        let incoming = if round % 2 == 0 { &mut first } else { &mut second };
        incoming
            .handle_message(start, phx.facts(100 + round, 10 + round).into(), &mut outgoing)
            .unwrap();
        incoming.handle_timeout(start + 3 * FOLLOWER_FACTS_DELAY, &mut outgoing);
        settle(incoming).await;
    }
    assert_eq!(phx.writes(&iad), 8, "the burst");
    assert_eq!(phx.known(&iad), (Revision(107), vec![7, 17]));
    // Advance the time. Once the newer pending update is written, the older one is obsolete.
    let mut now = start;
    for _ in 0..20 {
        now = [first.facts_due, second.facts_due].into_iter().flatten().max().unwrap_or(now);
        for incoming in [&mut second, &mut first] {
            incoming.handle_timeout(now, &mut outgoing);
            settle(incoming).await;
        }
    }
    assert_eq!(phx.known(&iad), (Revision(199), vec![7, 109]));
    assert_eq!(phx.writes(&iad), 9);
    assert_eq!((first.facts_due, second.facts_due), (None, None));
    iad.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unchanged_and_superseded_facts_are_not_written() {
    let iad = Fixture::start().await.serving(crate::serve);
    let phx = Phx::link(&iad).await;
    let start = Instant::now();
    let (mut incoming, mut outgoing) = phx.handlers(&iad);
    let mut same = phx.facts(100, 8);
    same.gateways.truncate(1);
    for revision in 100..200 {
        let facts = Facts { revision: Revision(revision), ..same.clone() };
        incoming.handle_message(start, facts.into(), &mut outgoing).unwrap();
        assert_eq!(incoming.facts_due, None);
    }
    // A change that is reverted before it is written.
    incoming.handle_message(start, phx.facts(200, 8).into(), &mut outgoing).unwrap();
    assert!(incoming.facts_due.is_some());
    let back = Facts { revision: Revision(201), ..same };
    incoming.handle_message(start, back.into(), &mut outgoing).unwrap();
    // Outdated facts that arrive late.
    incoming.handle_message(start, phx.facts(99, 8).into(), &mut outgoing).unwrap();
    incoming.handle_timeout(start + FACTS_RETRY_INTERVAL, &mut outgoing);
    assert_eq!(incoming.facts_due, None);
    settle(&mut incoming).await;
    assert_eq!((phx.writes(&iad), phx.known(&iad)), (0, (Revision(0), vec![7])));
    iad.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_is_throttled_and_unknown_frames_are_counted() {
    let iad = Fixture::start().await.serving(crate::serve);
    let phx = Phx::link(&iad).await;
    let id = causeway_model::SpiffeId::gateway(&phx.peer.cluster.trust_domain, phx.peer.node);
    let client = iad.connect(alpn::LINK, &phx.ca, &id).await;
    let (send, receive) = client.connection.open_bi().await.unwrap();
    let mut writer = FrameWriter::new(send);
    let mut reader = FrameReader::new(receive);
    let hello = LinkHello {
        version: VersionInfo::current(),
        cluster: phx.peer.cluster.clone(),
        node: phx.peer.node,
        unix_time: causeway_runtime::clock::unix_now(),
        have: None::<(Epoch, Revision)>,
    };
    writer.send::<LinkMessage>(&hello.into()).await.unwrap();
    let heard = timeout(SOON, reader.next::<LinkMessage>()).await.unwrap().unwrap();
    assert!(matches!(heard, Some(LinkMessage::Hello(_))), "{heard:?}");
    let reading =
        tokio::spawn(async move { while let Ok(Some(_)) = reader.next::<LinkMessage>().await {} });
    let frame = [&4_u32.to_be_bytes()[..], &900_u16.to_be_bytes(), &1_u16.to_be_bytes()].concat();
    writer.get_mut().write_all(&frame).await.unwrap();
    let began = Instant::now();
    for _ in 0..1_300 {
        writer.send::<LinkMessage>(&SendSnapshot {}.into()).await.unwrap();
    }
    writer.get_mut().write_all(&frame).await.unwrap();
    writer.send::<LinkMessage>(&SendSnapshot {}.into()).await.unwrap();
    iad.shows("causeway_frames_skipped_total{protocol=\"link\"} 2").await;
    assert!(began.elapsed() >= Duration::from_millis(500), "{:?}", began.elapsed());
    let text = iad.metrics();
    assert!(!text.contains("causeway_messages_delayed_total{protocol=\"link\"} 0\n"), "{text}");
    assert!(client.connection.close_reason().is_none(), "a slow answer is all that comes of it");
    reading.abort();
    iad.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledgments_cause_no_scan_and_a_change_a_partial_one() {
    let iad = Fixture::start().await.serving(crate::serve);
    let phx = Phx::link(&iad).await;
    let (_, mut outgoing) = phx.handlers(&iad);
    let now = Instant::now();
    let mut services = ServiceUpdates::new(&iad.state, &phx.peer, None, false, now);
    while services.next(now).is_some() {}
    assert_eq!(services.scheduled_scans(), (false, false));
    for revision in 0..100 {
        let have =
            causeway_wire::link::HaveExports { epoch: Epoch(9), revision: Revision(revision) };
        assert!(services.handle_message(now, have.into(), &mut outgoing).unwrap().is_none());
        assert_eq!(services.scheduled_scans(), (false, false));
    }
    let changed = causeway_gateway_state::StateChange::Service("web.shop".parse().unwrap());
    services.handle_change(now, &changed);
    assert_eq!(services.scheduled_scans(), (false, true), "only what changed is looked at");
    iad.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_catalog_change_causes_only_a_partial_scan() {
    let iad = Fixture::start().await.serving(crate::serve);
    let phx = Phx::link(&iad).await;
    let service: ServiceName = "web.shop".parse().unwrap();
    let ports = vec!["80".parse().unwrap()].try_into().unwrap();
    iad.state
        .replica
        .propose("test", DefineService { service: service.clone(), ports, failover: false })
        .await
        .unwrap();
    let now = Instant::now();
    let mut services = ServiceUpdates::new(&iad.state, &phx.peer, None, false, now);
    while services.next(now).is_some() {}
    assert_eq!(services.scheduled_scans(), (false, false));
    let export = Export { service, handle: ServiceHandle(7), to: ExportTo::All };
    let proposed = iad.state.replica.propose("test", export).await.unwrap();
    iad.state.replica.registry.wait_applied(proposed.revision, SOON).await.unwrap();
    services.handle_change(now, &causeway_gateway_state::StateChange::Catalog);
    assert_eq!(services.scheduled_scans(), (false, true));
    iad.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_sends_and_receives_heartbeats() {
    let iad = Fixture::start().await.serving(crate::serve);
    crate::health::start(&iad.state);
    let phx = Phx::link(&iad).await;
    let id = causeway_model::SpiffeId::gateway(&phx.peer.cluster.trust_domain, phx.peer.node);
    let client = iad.connect(alpn::LINK, &phx.ca, &id).await;
    let (send, receive) = client.connection.open_bi().await.unwrap();
    let mut writer = FrameWriter::new(send);
    let mut reader = FrameReader::new(receive);
    let hello = LinkHello {
        version: VersionInfo::current(),
        cluster: phx.peer.cluster.clone(),
        node: phx.peer.node,
        unix_time: causeway_runtime::clock::unix_now(),
        have: None::<(Epoch, Revision)>,
    };
    writer.send::<LinkMessage>(&hello.into()).await.unwrap();
    let mut heard = 0;
    while heard < 4 {
        let message = timeout(SOON, reader.next::<LinkMessage>()).await.unwrap().unwrap().unwrap();
        let LinkMessage::Heartbeat(heartbeat) = message else { continue };
        assert_eq!((heartbeat.seq, heartbeat.received), (heard + 1, heard));
        heard = heartbeat.seq;
        let seq = heartbeat.seq;
        let received = heartbeat.seq;
        let echo = Heartbeat {
            seq,
            unix_ms: 1,
            last_received_seq: heard,
            received,
            received_ago_ms: 0,
            status: 0,
        };
        writer.send::<LinkMessage>(&echo.into()).await.unwrap();
    }
    let known = || {
        iad.state
            .links
            .with_peer(phx.peer.cluster.id, |peer| peer.health.pair(Instant::now(), phx.peer.node))
    };
    let pair = known().unwrap().unwrap();
    assert!(pair.rtt.is_some_and(|rtt| rtt < Duration::from_millis(500)), "{pair:?}");
    assert_eq!((pair.loss_in, pair.loss_out), (Some(0), Some(0)));
    let end = |id: u32| GatewayId { cluster: id.try_into().unwrap(), node: NodeId(1) };
    let report = PairReport {
        from: end(1),
        to: end(2),
        unix_ms: 1,
        received_ago_ms: 0,
        reported_ago_ms: 0,
        status: 0,
    };
    let many = PairReports { reports: vec![report; MAX_PAIR_REPORTS + 1] };
    writer.send::<LinkMessage>(&many.into()).await.unwrap();
    let closed = timeout(SOON, client.connection.closed()).await.unwrap();
    let why = causeway_transport::close_reason_text(&closed);
    assert!(why.contains("257 gateway pair reports"), "{why}");
    iad.stop().await;
}
