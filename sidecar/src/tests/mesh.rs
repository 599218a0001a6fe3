//! The test's clusters, sidecars, applications, and the forwarder between them.

mod applications;
mod cluster;
mod forwarder;
mod ingress;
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

impl Node {
    /// Takes the dry-run refusals that would be reported to a gateway.
    pub(super) fn dry_runs(&self) -> Vec<DryRunRefusal> {
        self.inbound.metrics.dry_runs.take().map_or_else(Vec::new, |report| report.refusals)
    }

    /// Holds all inbound stream permits until the result is dropped.
    pub(super) fn fill_streams(&self) -> OwnedSemaphorePermit {
        fill(&self.inbound.streams)
    }

    /// Holds all descriptors of one direction until the result is dropped.
    pub(super) fn fill_descriptors(&self, outbound: bool) -> OwnedSemaphorePermit {
        let of =
            if outbound { &self.outbound.admission.descriptors } else { &self.inbound.descriptors };
        of.take_all()
    }

    /// The number of descriptors left for outbound connections.
    pub(super) fn descriptors_left(&self) -> usize {
        self.outbound.admission.descriptors.left()
    }

    /// Opens a captured connection whose original destination, `original`, is outside the mesh.
    pub(super) async fn captured(&self, original: SocketAddr) -> TcpStream {
        let (listener, addr) = application().await;
        let (client, accepted) = tokio::join!(TcpStream::connect(addr), listener.accept());
        let outbound = Arc::clone(&self.outbound);
        let (tcp, from) = accepted.unwrap();
        let admission = outbound.admission.clone();
        self.tasks.spawn("captured", async move {
            let taken = admission.admit(tcp, from, None, None).unwrap();
            let egress = EgressControl::new(OutsidePolicy::Pass, Default::default()).into();
            Interceptor::new(admission, egress, Default::default(), None, None)
                .proxy_to(original, taken)
                .await;
        });
        client.unwrap()
    }

    /// Holds all peer permits until the result is dropped.
    pub(super) fn fill_peers(&self) -> OwnedSemaphorePermit {
        fill(&self.inbound.peers)
    }

    /// Waits until a peer was refused for `reason`.
    pub(super) async fn refused_peer(&self, reason: &str) {
        let line = format!("peers_refused_total{{reason=\"{reason}\"}} ");
        until(&line, || self.text.encode().contains(&line)).await;
    }

    /// Stops the accept loop, so the test can accept peer connections itself.
    pub(super) async fn stop_accepting(&mut self) -> &InboundProxy {
        self.accepting.abort();
        assert!((&mut self.accepting).await.is_err(), "it was accepting");
        &self.inbound
    }

    /// Connects to `server` without sending a hello.
    pub(super) async fn connect_without_hello(&self, cluster: &Cluster, server: u64) -> Connection {
        let rule = ServerRule::OneOf([cluster.id("pay")].into());
        let bundles = &self.inbound.membership.bundles;
        let tls =
            client_config(rule, bundles, Some(&self.inbound.membership.svid), alpn::DATA).unwrap();
        let to = OverlayDestination::Workload(cluster.endpoint(server).cid);
        let connecting =
            self.endpoint.connect(to, tls, "sidecar.mesh", ConnectionKind::Data).unwrap();
        tokio::time::timeout(SOON, connecting).await.unwrap().unwrap()
    }

    /// Opens a local listener for the test service and returns its address.
    pub(super) fn listen(&self) -> SocketAddr {
        let listener = bind_tcp("test", "--listen", "127.0.0.1:0".parse().unwrap()).unwrap();
        let addr = listener.local_addr().unwrap();
        let route = OutboundRoute::new(service(), PortKey::tcp(80), self.view.subscribe());
        self.tasks.spawn("listen", Arc::clone(&self.outbound).listen(listener, route));
        addr
    }

    /// Whether protocol detection on `tcp`, a connection to the test service, completes or is
    /// skipped without waiting.
    pub(super) async fn classifies_at_once(&self, tcp: &TcpStream) -> bool {
        let mut route = OutboundRoute::new(service(), PortKey::tcp(80), self.view.subscribe());
        tokio::select! {
            biased;
            begins = self.outbound.classify(tcp, &mut route) => begins.is_ok(),
            () = async {} => false,
        }
    }

    /// Opens a local UDP listener for `port` of the test service and returns its address.
    pub(super) fn listen_udp(&self, port: u16) -> SocketAddr {
        let socket = udp::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let addr = socket.local_addr().unwrap();
        let route = OutboundRoute::new(service(), PortKey::udp(port), self.view.subscribe());
        let flows = UdpListener::new(
            &self.flows,
            FlowSource::port(socket).unwrap(),
            FlowRoutes::One(route),
        );
        self.tasks.spawn("listen udp", flows.run(std::future::pending()));
        addr
    }

    /// The value of the first metric that matches `line`, or 0.
    pub(super) fn metric(&self, line: &str) -> u64 {
        let text = self.text.encode();
        let found = text
            .lines()
            .find_map(|found| found.split_once(line)?.1.rsplit(' ').next()?.parse().ok());
        found.unwrap_or(0)
    }

    /// Sets the offers of the test service.
    pub(super) fn learns(&self, offers: Vec<Offer>) {
        self.view.send_replace(Some(Arc::new(ServiceView { name: service(), offers })));
    }

    /// Sets the offers of a service that routes point to.
    pub(super) fn learns_of(&self, name: &str, offers: Vec<Offer>) {
        let name: VipName = name.parse().unwrap();
        let view = ServiceView { name: name.service.clone(), offers };
        self.others.lock().unwrap().entry(name).or_default().send_replace(Some(Arc::new(view)));
    }

    /// Sets the clusters that the test service is exported to.
    pub(super) fn exports_to(&self, clusters: &[&Cluster]) {
        let domains: BTreeSet<TrustDomain> =
            clusters.iter().map(|cluster| cluster.facts.trust_domain.clone()).collect();
        let served = BTreeMap::from([(service(), ports())]);
        let exported = BTreeMap::from([(service(), domains)]);
        let open = BTreeMap::from([(service(), AccessRules::default())]);
        self.exports.send_replace(Arc::new(InboundPolicy::new(
            self.own.clone(),
            served,
            exported,
            open,
        )));
    }

    /// Waits until `count` connections of `direction` ended for `reason`.
    pub(super) async fn ended(&self, direction: TrafficDirection, reason: &str, count: usize) {
        let line = format!(
            "outcomes_total{{direction=\"{}\",reason=\"{reason}\"}} {count}\n",
            direction.as_str()
        );
        let mut last = String::new();
        let wait = async {
            loop {
                last = self.text.encode();
                if last.contains(&line) {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let done = tokio::time::timeout(SOON, wait).await;
        let outcomes: Vec<&str> = last.lines().filter(|line| line.contains("sidecar_")).collect();
        assert!(done.is_ok(), "no {line} in {outcomes:#?}");
    }

    /// Waits until the metrics contain `line`.
    pub(super) async fn shows(&self, line: &str) {
        until(line, || self.text.encode().lines().any(|shown| shown == line)).await;
    }

    /// The metrics as text.
    pub(super) fn text(&self) -> String {
        self.text.encode()
    }

    /// The value of a metric, or 0 if it is absent.
    pub(super) fn value(&self, name: &str) -> u64 {
        let text = self.text();
        let shown = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        shown.map_or(0, |value| value.parse().unwrap())
    }

    /// The sizes of an outbound and an inbound connection task, in bytes.
    pub(super) async fn task_sizes(&self, target: PeerTarget) -> (usize, usize) {
        let (_listener, addr) = application().await;
        let tcp = TcpStream::connect(addr).await.unwrap();
        let route = OutboundRoute::new(service(), PortKey::tcp(80), self.view.subscribe());
        let taken = self.outbound.admission.admit(tcp, addr, None, None).unwrap();
        let outbound = Arc::clone(&self.outbound).proxy_connection(taken, route);
        let peer = self.pool.up(target).unwrap();
        let halves = peer.readers.flow_control().wrap(peer.connection.open_bi().await.unwrap());
        let lease = peer.lease();
        let inbound = serve_stream(&self.inbound, lease.peer(), halves);
        (size_of_val(&outbound), size_of_val(&inbound))
    }

    /// Makes the server drop the tickets that it has issued.
    pub(super) fn forget_tickets(&self) {
        // more tickets than a server remembers
        (0..2000u32)
            .for_each(|id| _ = self.tls.session_storage.put(id.to_be_bytes().into(), vec![]));
    }

    pub(super) fn workers(&self) -> &Workers {
        &self.inbound.workers
    }

    /// The budget for fast transfers.
    pub(super) fn bulk_window(&self) -> &causeway_transport::WindowBudget {
        &self.inbound.spare_windows.bulk
    }

    /// The monitor that re-evaluates trust in peers.
    pub(super) fn trust(&self) -> &TrustMonitor {
        &self.inbound.membership.trust
    }

    /// The trust bundles of this sidecar.
    pub(super) fn bundles(&self) -> &BundleStore {
        &self.inbound.membership.bundles
    }

    /// Replaces this sidecar's certificate.
    pub(super) fn renew(&self, svid: Svid) {
        self.inbound.membership.svid.replace(svid);
    }

    pub(super) fn drain(&self) -> Drain {
        self.outbound.admission.drain.clone()
    }

    /// Ends outbound and plaintext connections as at the time limit of a drain.
    pub(super) fn force_close(&self) {
        self.outbound.admission.force_close.cancel();
    }

    /// Simulates a crash by closing all connections at once.
    pub(super) fn crash(&self) {
        self.endpoint.close(CloseCode::GoingAway, "the test is over");
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.crash();
        self.tasks.cancel();
    }
}

fn fill(permits: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    let all = u32::try_from(permits.available_permits()).unwrap();
    Arc::clone(permits).try_acquire_many_owned(all).unwrap()
}
