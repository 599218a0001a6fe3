//! What the simulated sidecars of one cluster share: a QUIC endpoint, and a thread for its socket.

use super::probes::SimulatedProbes;
use super::socket::{MultiAddressSocket, RECEIVE_BATCH_BYTES, SimulatedPath, host_ip};
use crate::fake_cluster::SERVER_NAME;
use causeway_model::{ClusterId, NodeId};
use causeway_test_mesh::{Cluster, Gateway};
use causeway_transport::{Connection, STANDARD_DATAGRAM, TransportSettings};
use causeway_wire::Cid;
use causeway_wire::cid::CID_LEN;
use causeway_wire::control::Attached;
use parking_lot::Mutex;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{AsyncUdpSocket, ConnectionId, ConnectionIdGenerator, TokioRuntime, TransportConfig};
use std::cell::Cell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// The socket is read in batches, because a wake-up costs more than a probe reply.
const READ_INTERVAL: Duration = Duration::from_millis(2);
const ADMISSION_CHECK_INTERVAL: Duration = Duration::from_millis(100);

thread_local! {
    /// The first ID of the connection that this thread is starting. Gateways check it.
    static FIRST_ID: Cell<Option<Cid>> = const { Cell::new(None) };
}

struct SimulatedIds;

impl ConnectionIdGenerator for SimulatedIds {
    fn generate_cid(&mut self) -> ConnectionId {
        ConnectionId::new(&FIRST_ID.take().map_or_else(rand::random, |id| id.0))
    }

    fn cid_len(&self) -> usize {
        CID_LEN
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

pub(crate) struct SimulatedNetwork {
    socket: Arc<MultiAddressSocket>,
    endpoint: quinn::Endpoint,
    transport: Arc<TransportConfig>,
    probes: Mutex<SimulatedProbes>,
    /// For each gateway. A gateway that has been silent is not used again.
    dead: Vec<CancellationToken>,
    /// Sessions that ended while the sidecar and the gateway were running.
    pub(crate) lost_sessions: AtomicU64,
    /// How often a gateway ended the lease of a running sidecar.
    pub(crate) declared_gone: AtomicU64,
}

impl SimulatedNetwork {
    /// Needs a runtime. Gateways have their numbers from `cluster`.
    pub(crate) fn start(cluster: &Cluster) -> Arc<Self> {
        let addrs = cluster.gateways.iter().map(Gateway::overlay).collect();
        let socket = Arc::new(MultiAddressSocket::bind(addrs).expect("a UDP socket"));
        let mut config = quinn::EndpointConfig::default();
        config.grease_quic_bit(false).cid_generator(|| Box::new(SimulatedIds));
        let runtime = Arc::new(TokioRuntime);
        let endpoint =
            quinn::Endpoint::new_with_abstract_socket(config, None, socket.clone(), runtime);
        let settings =
            TransportSettings { datagram_size: STANDARD_DATAGRAM, ..TransportSettings::default() };
        let network = Arc::new(Self {
            socket,
            endpoint: endpoint.expect("an endpoint"),
            transport: Arc::new(settings.sidecar_session()),
            probes: Mutex::new(SimulatedProbes::new(cluster.gateways.len())),
            dead: cluster.gateways.iter().map(|_| CancellationToken::new()).collect(),
            lost_sessions: AtomicU64::new(0),
            declared_gone: AtomicU64::new(0),
        });
        let weak = Arc::downgrade(&network);
        let mut buffer = vec![0; RECEIVE_BATCH_BYTES];
        std::thread::spawn(move || {
            // Real sidecars do not probe late because a gateway is busy. This needs privileges.
            let _ = rustix::process::setpriority_process(None, -10);
            while let Some(network) = weak.upgrade() {
                while network.serve_socket(&mut buffer) {}
                std::thread::sleep(READ_INTERVAL);
            }
        });
        network
    }

    /// Returns whether more probes may be due.
    fn serve_socket(&self, buffer: &mut [u8]) -> bool {
        let mut probes = self.probes.lock();
        let now = Instant::now();
        self.socket.receive(buffer, |path, datagram| probes.handle_reply(path, datagram));
        for (gateway, dead) in self.dead.iter().enumerate() {
            if probes.is_dead(gateway, now) && !dead.is_cancelled() {
                eprintln!("gateway {} does not respond to probes", gateway + 1);
                dead.cancel();
            }
        }
        probes.send_group(&self.socket, now)
    }

    pub(super) fn gateways(&self) -> usize {
        self.dead.len()
    }

    /// A random gateway that is not `excluded`, and if possible not dead.
    pub(super) fn choose_gateway(&self, excluded: &[usize]) -> usize {
        let allowed = (0..self.gateways()).filter(|gateway| !excluded.contains(gateway));
        allowed
            .min_by_key(|gateway| (self.dead[*gateway].is_cancelled(), rand::random::<u32>()))
            .unwrap()
    }

    pub(super) async fn wait_dead(&self, gateway: usize) {
        self.dead[gateway].child_token().cancelled().await;
    }

    pub(super) fn new_host(&self) -> usize {
        self.probes.lock().new_host()
    }

    pub(super) fn address(&self, host: usize) -> SocketAddr {
        (host_ip(host), self.socket.local_addr().unwrap().port()).into()
    }

    pub(super) fn start_probes(&self, host: usize, cluster: ClusterId, attached: &Attached) {
        self.probes.lock().start(host, cluster, attached);
    }

    pub(super) fn stop_probes(&self, host: usize) {
        self.probes.lock().stop(host);
    }

    /// Waits until the gateway has got its cookie back. Returns `None` if the probes stop.
    pub(super) async fn wait_admitted(&self, path: SimulatedPath) -> Option<()> {
        while !self.probes.lock().is_admitted(path)? {
            sleep(ADMISSION_CHECK_INTERVAL).await;
        }
        Some(())
    }

    /// A host that sends probes must give its `own_id`.
    pub(super) async fn connect(
        &self,
        path: SimulatedPath,
        cluster: ClusterId,
        tls: Arc<rustls::ClientConfig>,
        own_id: Option<Cid>,
    ) -> Option<Connection> {
        let mut config =
            quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
        let first_id = ConnectionId::new(&Cid::gateway(cluster, NodeId::ANY, rand::random()).0);
        config.transport_config(self.transport.clone());
        config.initial_dst_cid_provider(Arc::new(move || first_id));
        FIRST_ID.set(own_id);
        let connecting = self.endpoint.connect_with(config, path.virtual_addr(), SERVER_NAME);
        timeout(CONNECT_TIMEOUT, connecting.unwrap()).await.ok()?.ok()
    }
}
