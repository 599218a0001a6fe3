//! A simulated linked cluster: accepts an invitation and publishes its exports.

use crate::services;
use bytes::Bytes;
use causeway_identity::{
    BundleStore, ClusterCa, KeyPair, SVID_TTL, ServerRule, Svid, SvidSource, TrustBundle,
    client_config,
};
use causeway_links::{DIGEST_INTERVAL, Exporter};
use causeway_model::{
    ClusterFacts, Epoch, GatewayFacts, GatewayRole, Health, NodeId, ServiceHandle, SpiffeId,
    WorkloadId,
};
use causeway_transport::{
    BootstrapEndpoint, Connection, FrameReader, FrameWriter, TransportSettings, exporter,
};
use causeway_wire::join_token::{EXPORTER_LABEL, LinkToken, PairSide, pair_proof};
use causeway_wire::link::{Endpoints, Introduction, LinkHello, LinkMessage, Pair, UseServices};
use causeway_wire::view::{BundleView, EndpointView, MAX_ENDPOINTS, VersionInfo};
use causeway_wire::{Cid, alpn};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The server name passed to TLS. It is not sent.
pub(crate) const SERVER_NAME: &str = "gateway";

/// The delay before reconnecting.
const CALL_AGAIN: Duration = Duration::from_secs(1);

/// A simulated cluster with an established link.
pub(crate) struct Peer {
    cluster: ClusterFacts,
    ca: ClusterCa,
    /// The cluster it is linked to.
    far: ClusterFacts,
    bundles: BundleStore,
    endpoint: BootstrapEndpoint,
    /// All exports, as frames.
    snapshot: Bytes,
    /// The digest of the exports, as a frame.
    digest: Bytes,
    /// Shared counters.
    counts: Arc<Counts>,
}

/// Counters for the simulated clusters.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    /// Services whose endpoints were sent.
    pub(crate) endpoint_lists: AtomicU64,
    /// Open connections that sent all exports, or whose peer already had them.
    pub(crate) kept: AtomicU64,
    /// Snapshots requested.
    pub(crate) snapshots: AtomicU64,
    /// Connections lost and reestablished.
    pub(crate) lost: AtomicU64,
}

/// Uninhabited, because a connection ends only when it is lost.
enum Never {}

/// The loopback source address of a simulated cluster.
fn address(cluster: u32) -> Ipv4Addr {
    let octet = |value: u32| u8::try_from(value).expect("less than 256");
    Ipv4Addr::new(127, 20, octet(cluster / 250), octet(1 + cluster % 250))
}

impl Peer {
    /// Links cluster `number` to the gateway at `gateway`, using its token.
    pub(crate) async fn link(
        number: u32,
        services: u64,
        gateways: u64,
        gateway: SocketAddr,
        token: &LinkToken,
        counts: Arc<Counts>,
    ) -> Self {
        let cluster = services::facts(number);
        let ca = ClusterCa::create(&cluster.trust_domain, SystemTime::now()).unwrap();
        let endpoint =
            BootstrapEndpoint::bind(address(number).into(), &TransportSettings::default()).unwrap();
        let introduction = Introduction {
            cluster: cluster.clone(),
            bundle: BundleView {
                trust_domain: cluster.trust_domain.clone(),
                roots: vec![ca.root_der().to_vec()],
                revoked: Vec::new(),
            },
            gateways: (1..=gateways).map(|node| facts_of(&cluster, node)).collect(),
        };
        let far = pair(&endpoint, gateway, token, introduction).await;
        let bundles = BundleStore::new();
        bundles.set(TrustBundle::new(far.bundle.trust_domain, far.bundle.roots).unwrap()).unwrap();
        let exporter = services::exporter(number, services);
        let (snapshot, digest) = told_by(&exporter);
        Self { cluster, ca, far: far.cluster, bundles, endpoint, snapshot, digest, counts }
    }

    /// Runs gateway `node`: connects, sends its exports and replies to requests. Reconnects
    /// whenever the connection is lost, as real gateways do.
    pub(crate) async fn stay_connected(self: Arc<Self>, node: u64, gateway: SocketAddr) {
        while self.once(node, gateway).await.is_none() {
            self.counts.lost.fetch_add(1, Relaxed);
            tokio::time::sleep(CALL_AGAIN).await;
        }
    }

    /// Runs one connection until it is lost.
    async fn once(&self, node: u64, gateway: SocketAddr) -> Option<Never> {
        let connection = self.connect(NodeId(node), gateway).await?;
        let (send, receive) = connection.open_bi().await.ok()?;
        let mut writer = FrameWriter::new(send);
        let mut reader = FrameReader::new(receive);
        let unix_time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let hello = LinkHello {
            version: VersionInfo::current(),
            cluster: self.cluster.clone(),
            node: NodeId(node),
            unix_time,
            have: None,
        };
        writer.send(&LinkMessage::from(hello)).await.ok()?;
        match reader.next::<LinkMessage>().await.ok()?? {
            LinkMessage::Hello(_) => {}
            other => panic!("{}: expected a hello, got {other:?}", self.cluster.name),
        }
        writer.get_mut().write_chunk(self.digest.clone()).await.ok()?;
        self.answer(writer, reader).await
    }

    async fn connect(&self, node: NodeId, gateway: SocketAddr) -> Option<Connection> {
        let key = KeyPair::generate().unwrap();
        let id = SpiffeId::gateway(&self.cluster.trust_domain, node);
        let chain =
            self.ca.sign_svid(&key.csr().unwrap(), &id, SystemTime::now(), SVID_TTL).unwrap();
        let svid = SvidSource::new(Svid::new(chain, key).unwrap());
        let rule = ServerRule::GatewayOf(self.far.trust_domain.clone());
        let tls = client_config(rule, &self.bundles, Some(&svid), alpn::LINK).unwrap();
        self.endpoint
            .connect(gateway, self.far.id, NodeId::ANY, tls, SERVER_NAME)
            .unwrap()
            .await
            .ok()
    }

    async fn answer(&self, mut writer: FrameWriter, mut reader: FrameReader) -> Option<Never> {
        let mut beat = tokio::time::interval(DIGEST_INTERVAL);
        let mut kept = None;
        loop {
            tokio::select! {
                _ = beat.tick() => writer.get_mut().write_chunk(self.digest.clone()).await.ok()?,
                message = reader.next::<LinkMessage>() => match message.ok()?? {
                    LinkMessage::HaveExports(_) => {
                        kept.get_or_insert_with(|| LinkSession::new(&self.counts));
                    }
                    LinkMessage::SendSnapshot(_) => {
                        self.counts.snapshots.fetch_add(1, Relaxed);
                        kept.get_or_insert_with(|| LinkSession::new(&self.counts));
                        writer.get_mut().write_chunk(self.snapshot.clone()).await.ok()?;
                        writer.get_mut().write_chunk(self.digest.clone()).await.ok()?;
                    }
                    LinkMessage::UseServices(UseServices { handles }) => {
                        for handle in handles {
                            writer.send(&LinkMessage::from(self.endpoints(handle))).await.ok()?;
                            self.counts.endpoint_lists.fetch_add(1, Relaxed);
                        }
                    }
                    _ => {}
                },
            }
        }
    }

    /// The maximum number of endpoints that one message lists for a service.
    fn endpoints(&self, handle: ServiceHandle) -> Endpoints {
        let endpoint = |number: u64| EndpointView {
            instance: WorkloadId(handle.0 ^ number),
            cid: Cid::endpoint(self.cluster.id, Epoch(1), handle.0.rotate_left(7) ^ number, 0),
            locality: self.cluster.locality.clone(),
            weight: 100,
            health: Health::Healthy,
        };
        Endpoints {
            handle,
            endpoints: (0..MAX_ENDPOINTS as u64).map(endpoint).collect(),
            policy_digest: None,
            has_silent: false,
            listing: Default::default(),
        }
    }
}

/// Counts a connection as open until dropped.
struct LinkSession<'c>(&'c Counts);

impl<'c> LinkSession<'c> {
    fn new(counts: &'c Counts) -> Self {
        counts.kept.fetch_add(1, Relaxed);
        Self(counts)
    }
}

impl Drop for LinkSession<'_> {
    fn drop(&mut self) {
        self.0.kept.fetch_sub(1, Relaxed);
    }
}

fn told_by(exporter: &Exporter) -> (Bytes, Bytes) {
    (services::encoded(exporter.snapshot()), services::encoded([exporter.digest()]))
}

/// A gateway that only dials out.
fn facts_of(cluster: &ClusterFacts, node: u64) -> GatewayFacts {
    GatewayFacts {
        node: NodeId(node),
        role: GatewayRole::Gateway,
        locality: cluster.locality.clone(),
        cluster_addrs: Vec::new(),
        link_addrs: Vec::new(),
    }
}

/// Proves possession of the token's secret and exchanges introductions.
async fn pair(
    endpoint: &BootstrapEndpoint,
    gateway: SocketAddr,
    token: &LinkToken,
    own: Introduction,
) -> Introduction {
    let core = &token.core;
    let rule = ServerRule::Pinned {
        roots: vec![core.root_fingerprint],
        trust_domain: core.trust_domain.clone(),
    };
    let tls = client_config(rule, &BundleStore::new(), None, alpn::LINK).unwrap();
    let connecting =
        endpoint.connect(gateway, core.cluster_id, NodeId::ANY, tls, SERVER_NAME).unwrap();
    let connection = connecting.await.expect("a connection for a token");
    let key = exporter(&connection, EXPORTER_LABEL, &[]).unwrap();
    let proof = pair_proof(PairSide::Accepting, &core.verifier(), &key, &own).unwrap();
    let (send, receive) = connection.open_bi().await.expect("a stream");
    let mut writer = FrameWriter::new(send);
    writer
        .send(&LinkMessage::from(Pair { token: core.id, proof, introduction: own }))
        .await
        .expect("the frame is sent");
    writer.finish().unwrap();
    match FrameReader::new(receive).next().await {
        Ok(Some(LinkMessage::Paired(paired))) => paired.introduction,
        other => panic!("no link: {other:?}"),
    }
}
