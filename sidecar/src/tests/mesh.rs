//! The test's clusters, sidecars, applications, and the forwarder between them.

mod applications;
mod cluster;
mod forwarder;
mod ingress;
mod node;
mod pairs;
mod platform;
mod port_policies;

pub(super) use applications::{application, ask, echo, echo_on};
pub(super) use cluster::Cluster;
pub(super) use forwarder::Forwarder;
pub(super) use ingress::Ingress;
pub(super) use pairs::{
    Pair, RemotePair, pair, pair_configured, pair_limited, pair_of, pair_with, remote_pair,
};
pub(super) use port_policies::{POD, Pod};

use crate::config::{OutsidePolicy, SidecarConfig};
use crate::descriptors::DescriptorBudget;
use crate::egress::EgressControl;
use crate::inbound::{AppConnector, EndUserVerifier, IdentityCounts, InboundProxy, serve_stream};
use crate::metrics::{SidecarMetrics, TrafficDirection};
use crate::names::SubscribedService;
use crate::outbound::{
    ConnectionProxy, FlowProxy, FlowRoutes, Interceptor, OutboundAdmission, OutboundBuilder,
    OutboundComponents, PeerPool, UdpListener,
};
use crate::peer::{
    DirectPaths, InstanceDiscovery, MeshMembership, PeerTarget, SpareWindows, TrustMonitor,
};
use crate::routing::{ClientRateLimits, OutboundRoute, OutboundRouting};
use crate::udp::{self, FlowLimits, FlowSource};
use causeway_identity::{
    BundleStore, ClientAuth, ServerRule, Svid, client_config, server_config, with_tickets,
};
use causeway_jwks::{JwksClient, JwksRefreshConfig, ServerTrust};
use causeway_model::{
    ClusterId, DryRunRefusal, Epoch, NodeId, PortKey, PortSet, ServiceName, TrustDomain, VipName,
    WorkloadId,
};
use causeway_policy::{AccessRules, InboundPolicy};
use causeway_runtime::{Drain, DrainTrigger, Metrics, Tasks, Workers, bind_tcp};
use causeway_transport::{
    Connection, ConnectionKind, Overlay, OverlayAttachment, OverlayDestination, OverlayEndpoint,
    OverlayGateway, TransportSettings,
};
use causeway_wire::probe::workload_key;
use causeway_wire::view::{Offer, ServiceView};
use causeway_wire::{CidKey, CloseCode, alpn};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The timeout for any wait in a test.
pub(super) const SOON: Duration = Duration::from_secs(30);
const CID_SECRET: [u8; 16] = [7; 16];
const PROBE_SECRET: [u8; 32] = [9; 32];

/// Waits until `condition` holds.
pub(super) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(SOON, wait).await.unwrap_or_else(|_| panic!("{what} did not happen"));
}

pub(super) fn service() -> ServiceName {
    "pay.shop".parse().unwrap()
}

/// The ports of the test service.
fn ports() -> PortSet {
    PortSet::try_from(vec!["80".parse().unwrap(), "53/udp".parse().unwrap()]).unwrap()
}

/// The tag of an instance in ENDPOINT connection IDs.
fn tag(instance: WorkloadId) -> u64 {
    CidKey::new(Epoch(1), CID_SECRET).endpoint_tag(instance)
}

/// Reports which instances are gone.
#[derive(Default)]
pub(super) struct FakeDiscovery(Mutex<HashMap<(ClusterId, WorkloadId), CancellationToken>>);

impl FakeDiscovery {
    fn token(&self, cluster: ClusterId, instance: WorkloadId) -> CancellationToken {
        self.0.lock().unwrap().entry((cluster, instance)).or_default().clone()
    }

    pub(super) fn report_gone(&self, cluster: &Cluster, instance: u64) {
        self.token(cluster.facts.id, WorkloadId(instance)).cancel();
    }

    /// Marks an instance as present again.
    pub(super) fn back(&self, cluster: &Cluster, instance: u64) {
        self.0.lock().unwrap().remove(&(cluster.facts.id, WorkloadId(instance)));
    }
}

impl InstanceDiscovery for FakeDiscovery {
    fn gone(
        &self,
        cluster: ClusterId,
        instance: WorkloadId,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(self.token(cluster, instance).cancelled_owned())
    }
}

/// The views of the services that routes point to.
type Others = Arc<Mutex<BTreeMap<VipName, watch::Sender<Option<Arc<ServiceView>>>>>>;

/// A sidecar without a control plane. The test supplies its updates.
pub(super) struct Node {
    pub(super) platform: platform::FakePlatform,
    pub(super) endpoint: OverlayEndpoint,
    pub(super) overlay: Overlay,
    pub(super) gone: Arc<FakeDiscovery>,
    pub(super) exports: watch::Sender<Arc<InboundPolicy>>,
    pub(super) view: watch::Sender<Option<Arc<ServiceView>>>,
    pub(super) routes: watch::Sender<Arc<causeway_control::RouteCache>>,
    pub(super) defaults: watch::Sender<causeway_model::Defaults>,
    others: Others,
    pub(super) trigger: DrainTrigger,
    pub(super) pool: PeerPool,
    outbound: Arc<ConnectionProxy>,
    flows: Arc<FlowProxy>,
    inbound: Arc<InboundProxy>,
    accepting: JoinHandle<()>,
    text: Metrics,
    own: TrustDomain,
    tls: Arc<rustls::ServerConfig>,
    tasks: Tasks,
}

/// The parameters of a node.
pub(super) struct Setup<'a> {
    pub(super) forwarder: &'a Forwarder,
    pub(super) cluster: &'a Cluster,
    pub(super) instance: u64,
    pub(super) account: &'a str,
    /// The clusters whose certificates it trusts.
    pub(super) trusts: &'a [&'a Cluster],
    /// Where the application of the test's service listens.
    pub(super) upstream: Option<SocketAddr>,
    /// Whether it advertises a direct address.
    pub(super) direct: bool,
    /// The stream receive window, in bytes.
    pub(super) window: u32,
}

/// The default stream window.
pub(super) const WINDOW: u32 = 2 << 20;

impl Setup<'_> {
    /// The application uses the same port number for TCP and UDP. `limits` is the content of the
    /// `[limits]` table.
    fn config(&self, settings: &str, limits: &str) -> SidecarConfig {
        let serve = |addr| {
            format!(
                "serve = [\"pay.shop:80={addr}\", \"pay.shop:53/udp={addr}\", \
                 \"new.shop:80={addr}\"]\n"
            )
        };
        let serve = self.upstream.map(serve).unwrap_or_default();
        let text = format!("state-dir = \"/nowhere\"\n{serve}{settings}\n[limits]\n{limits}");
        SidecarConfig::from_toml(Path::new("test.toml"), &text, Default::default()).unwrap()
    }

    async fn overlay(&self, tasks: &Tasks) -> Overlay {
        let overlay =
            Overlay::bind("127.0.0.1:0".parse().unwrap(), &TransportSettings::default()).unwrap();
        overlay.attach(OverlayAttachment {
            cluster: self.cluster.facts.id,
            workload: WorkloadId(self.instance),
            cid_keys: self.cluster.keys(),
            probe_key: workload_key(&PROBE_SECRET, WorkloadId(self.instance)),
            probe_epoch_bits: 1,
        });
        overlay.set_gateways(vec![OverlayGateway {
            node: NodeId(1),
            addrs: vec![self.forwarder.addr],
        }]);
        tasks.spawn("prober", overlay.run_prober(tasks.token()));
        overlay
    }

    pub(super) async fn start(self) -> Node {
        self.start_with("").await
    }

    /// Starts a node with `limits` as its `[limits]` table.
    pub(super) async fn start_with(self, limits: &str) -> Node {
        self.start_configured("preconnect = false", limits).await
    }

    /// Like `start_with`, with further top-level `settings`.
    pub(super) async fn start_configured(self, settings: &str, limits: &str) -> Node {
        let tasks = Tasks::new();
        let config = self.config(settings, limits);
        let metrics = SidecarMetrics::default();
        let text = Metrics::new();
        text.registry(|registry| metrics.register(registry));
        metrics.traffic.register(&text, config.metrics_naming);
        let overlay = self.overlay(&tasks).await;
        let svid = self.cluster.svid(self.account);
        let bundles = BundleStore::new();
        bundles
            .replace_all(self.trusts.iter().map(|cluster| cluster.bundle(&[])).collect())
            .unwrap();
        let tls =
            server_config(&svid, &bundles, &[alpn::DATA], ClientAuth::Required, None).unwrap();
        let tls = with_tickets(&tls);
        let max_streams = config.transport.max_streams.min(config.limits.max_streams_per_peer);
        let stream_receive_window = self.window;
        let transport =
            TransportSettings { stream_receive_window, max_streams, ..config.transport.clone() };
        let endpoint = OverlayEndpoint::new(&overlay, Some(Arc::clone(&tls)), &transport).unwrap();
        let gone = Arc::new(FakeDiscovery::default());
        let instance = WorkloadId(self.instance);
        let membership = Arc::new(MeshMembership {
            cluster: self.cluster.facts.id,
            trust_domain: self.cluster.facts.trust_domain.clone(),
            instance,
            locality: self.cluster.facts.locality.clone(),
            description: config.description(),
            background: config.background.clone(),
            background_dscp: config.background_dscp,
            compressed: config.compression.clone(),
            direct_addrs: self.direct.then(|| overlay.local_addr()).into_iter().collect(),
            svid: svid.clone(),
            trust: TrustMonitor::new(bundles.clone(), svid.clone()),
            bundles,
            direct_paths: DirectPaths::new(instance, overlay.clone()),
            discovery: Arc::clone(&gone) as _,
        });
        tasks.spawn_critical("trust", membership.trust.clone().run(tasks.token()));
        let (trigger, drain) = Drain::new();
        let own = self.cluster.facts.trust_domain.clone();
        let open = config
            .services()
            .into_keys()
            .map(|service| (service, AccessRules::default()))
            .collect();
        let policy = InboundPolicy::new(own.clone(), config.services(), BTreeMap::new(), open);
        let (exports, policy) = watch::channel(Arc::new(policy));
        let permits = || Arc::new(Semaphore::new(10_000));
        let spare_windows = SpareWindows::new(&transport);
        let trust = ServerTrust { ca_file: None, setting: "issuer-ca-file" };
        let publishers =
            JwksClient::new(trust, JwksRefreshConfig::default(), &metrics.keys, &tasks);
        let workers = Arc::new(Workers::on(tokio::runtime::Handle::current(), tasks.token()));
        workers.set_active(config.workers.min.into()).unwrap();
        text.registry(|registry| workers.metrics().register(registry));
        let defaults = watch::Sender::default();
        let routes = watch::Sender::default();
        let platform = platform::FakePlatform::new();
        let others = Others::default();
        let told = Arc::clone(&others);
        let known = routes.subscribe();
        let subscribe = move |name: &VipName| {
            let view = told.lock().unwrap().entry(name.clone()).or_default().subscribe();
            SubscribedService { view, guard: Box::new(()) }
        };
        let fixed_defaults = watch::channel(Default::default()).1;
        let routing = Arc::new(OutboundRouting::new(known, fixed_defaults, Box::new(subscribe)));
        let builder = OutboundBuilder {
            endpoint: endpoint.clone(),
            membership: Arc::clone(&membership),
            spare_windows: spare_windows.clone(),
            routing,
            balancing: platform.balancing.subscribe(),
            defaults: defaults.subscribe(),
            admission: OutboundAdmission {
                limits: config.limits.clone(),
                metrics: metrics.clone(),
                drain: drain.clone(),
                permits: permits(),
                descriptors: DescriptorBudget::new(1_000_000, 0),
                force_close: tasks.token(),
                workers: Arc::clone(&workers),
            },
            gateway_alive: overlay.any_alive(),
            preconnects: config.preconnect.into(),
            random: 0.5,
        };
        let OutboundComponents { connections: outbound, flows, pool, authorizer, .. } =
            builder.build(&config, &tasks);
        let inbound = Arc::new(InboundProxy {
            silence_hold: crate::inbound::SilenceHold::new(overlay.clone()),
            membership: Arc::clone(&membership),
            policy,
            authorizer,
            defaults: defaults.subscribe(),
            load: crate::inbound::ApplicationLoad::default(),
            end_users: EndUserVerifier::new(publishers),
            members: Default::default(),
            callers: Some(platform.callers(self.cluster.facts.id)),
            clients: ClientRateLimits::new(routes.subscribe()),
            app: AppConnector::new(&config),
            config: config.inbound.clone(),
            limits: config.limits.clone(),
            transport,
            early_data: config.early_data,
            redundancy: config.redundancy.clone(),
            spare_windows: spare_windows.clone(),
            workers: Arc::clone(&workers),
            metrics: metrics.clone(),
            drain: drain.clone(),
            tasks: tasks.clone(),
            peers: permits(),
            identity_counts: IdentityCounts::default(),
            streams: permits(),
            flows: FlowLimits::new(&config.limits, DescriptorBudget::new(1_000_000, 0)),
            descriptors: DescriptorBudget::new(1_000_000, 0),
        });
        let accepting = tokio::spawn(Arc::clone(&inbound).accept(endpoint.clone()));
        let mut alive = overlay.any_alive();
        tokio::time::timeout(SOON, alive.wait_for(|alive| *alive)).await.unwrap().unwrap();
        let view = watch::Sender::new(None);
        Node {
            platform,
            endpoint,
            overlay,
            gone,
            exports,
            view,
            routes,
            defaults,
            others,
            trigger,
            pool,
            outbound,
            flows,
            inbound,
            accepting,
            text,
            own,
            tls,
            tasks,
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.crash();
        self.tasks.cancel();
    }
}
