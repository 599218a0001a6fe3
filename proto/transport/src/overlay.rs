//! The overlay socket: one UDP socket under quinn that sends each packet to a responsive gateway or
//! a direct peer.
//!
//! Tracks the liveness of gateways and direct peers. `gateway_selection` picks the next hop for
//! each packet. The overlay has no connection state and never learns addresses from traffic: the
//! caller sets them.

mod addr;
mod backlog;
mod batching;
mod bind;
mod fragments;
mod gateway_selection;
mod next_hop;
mod probe_schedule;
mod prober;
mod resend;
mod silence;
mod socket;
mod socket_readiness;
mod tcp_fallback;
#[cfg(test)]
mod tests;
mod timer;

use crate::congestion::KnownPaths;
use crate::metrics::OverlayMetrics;
use crate::redundancy::RedundancyBudget;
use crate::settings::{STANDARD_DATAGRAM, TransportSettings};
use crate::tunnel::TunnelBatch;
use crate::udp::route_datagram_size;
use arc_swap::ArcSwap;
use backlog::ReceiveBacklog;
use batching::{BatchingRuntime, WorkerBatch};
use causeway_model::{ClusterId, NodeId, WorkloadId};
use causeway_runtime::workers::MAX_WORKERS;
use causeway_wire::CidKeys;
use fragments::ReceivedFragments;
use gateway_selection::NextHopTable;
use quinn_udp::UdpSocketState;
use resend::KeptTransmits;
use silence::SilenceDetector;
use socket_readiness::PolledSocket;
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU16, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;

pub(crate) use fragments::{fragment_size, fragmenting_addr};
pub use probe_schedule::IDLE_PROBE_INTERVAL;
pub use silence::PacketSource;

/// Maximum number of gateways. Further ones are ignored.
pub const MAX_GATEWAYS: usize = 64;
/// Maximum number of addresses per gateway. Further ones are ignored.
pub const MAX_ADDRESSES: usize = 4;
/// Batches from tunnels that may wait for the endpoint.
const TUNNEL_INBOX_BATCHES: usize = 16;

/// The peer address reported to quinn for every packet. A gateway change is therefore not a
/// migration, so it needs no path validation and keeps the congestion window. Nothing is sent to
/// this address.
pub const fn virtual_addr() -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 255, 255, 254)), 4433)
}

/// The ids and keys that a sidecar receives when it attaches.
#[derive(Clone)]
pub struct OverlayAttachment {
    /// The sidecar's cluster.
    pub cluster: ClusterId,
    /// The sidecar's workload id.
    pub workload: WorkloadId,
    /// The cluster's keys for WORKLOAD ids.
    pub cid_keys: CidKeys,
    /// This workload's probe key ([`causeway_wire::probe::workload_key`]). The cluster's key never
    /// leaves the gateways.
    pub probe_key: [u8; 32],
    /// The low bits of the probe key's epoch.
    pub probe_epoch_bits: u8,
}

impl fmt::Debug for OverlayAttachment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OverlayAttachment")
            .field("cluster", &self.cluster)
            .field("workload", &self.workload)
            .field("probe_epoch_bits", &self.probe_epoch_bits)
            .finish_non_exhaustive()
    }
}

/// A gateway of the local cluster and its addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverlayGateway {
    /// Its node id, or [`NodeId::ANY`] if unknown, as for addresses from a token.
    pub node: NodeId,
    /// Its addresses, best first.
    pub addrs: Vec<SocketAddr>,
}

/// The probe status of one gateway address.
#[derive(Clone, Debug, PartialEq)]
pub struct GatewayPathStatus {
    /// The gateway.
    pub node: NodeId,
    /// The address.
    pub addr: SocketAddr,
    /// Whether this is a tunnel that replaces the address.
    pub over_tcp: bool,
    /// Whether packets can be sent to it.
    pub alive: bool,
    /// How often its cookie has changed. A change means that the gateway restarted and lost its
    /// connections, or that it sees this socket at a new address.
    pub generation: u64,
    /// The cookie from its latest reply, or zeros before the first. One process uses the same
    /// cookie at all addresses, unless it sees this socket at several.
    pub cookie: [u8; 16],
    /// The smoothed probe RTT, after the first reply.
    pub srtt: Option<Duration>,
    /// The fraction of probes that timed out, from 0 to 1.
    pub loss: f32,
    /// When the last reply arrived.
    pub last_answer: Option<Instant>,
}

/// The current attachment and its probe key.
struct AttachedKeys {
    attachment: OverlayAttachment,
    /// This workload's probe key.
    key: [u8; 32],
}

struct Inner {
    io: PolledSocket,
    state: UdpSocketState,
    local: SocketAddr,
    /// The configured limit of the datagram size.
    datagram_limit: u16,
    /// The largest datagram that the routes to the gateways may carry.
    route_datagram: AtomicU16,
    /// The largest QUIC packet that the endpoint accepts.
    max_packet: u16,
    backlog: Arc<ReceiveBacklog>,
    batches: [WorkerBatch; MAX_WORKERS],
    /// The number of the next fragmented packet.
    fragmented: AtomicU32,
    fragments: Mutex<ReceivedFragments>,
    redundancy: RedundancyBudget,
    kept: Mutex<KeptTransmits>,
    /// Number of buffers for the next receive call: about twice what the last one filled.
    slots: AtomicUsize,
    table: ArcSwap<NextHopTable>,
    /// Serializes updates of `table`.
    edits: Mutex<()>,
    created_at: Instant,
    silence: SilenceDetector,
    gateway_silence: SilenceDetector,
    /// Wakes the prober when a path is added, keys change, or a path comes into use.
    wake: Notify,
    /// The number of [`ActivityGuard`]s.
    active: AtomicUsize,
    gateway_changes: watch::Sender<()>,
    any_alive: watch::Sender<bool>,
    /// Whether any gateway is responsive over UDP.
    udp_works: watch::Sender<bool>,
    tcp_fallback: bool,
    tunnel_inbox: mpsc::Sender<TunnelBatch>,
    tunneled: Mutex<mpsc::Receiver<TunnelBatch>>,
    switches: AtomicU64,
    /// Changes when packets in flight were probably lost with a path.
    failovers: watch::Sender<()>,
    paths: KnownPaths,
    metrics: OverlayMetrics,
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Overlay").field("local", &self.local).finish_non_exhaustive()
    }
}

/// The overlay socket of a sidecar. Clones share it.
///
/// Packets are routed by destination connection ID. A WORKLOAD id of the local cluster goes
/// directly to the workload if it has a responsive direct address. A GATEWAY id of the local
/// cluster goes to that gateway if it is responsive. Everything else is hashed over the responsive
/// gateways, or over all gateways if none responds.
///
/// Only packets from configured addresses are accepted, and quinn sees [`virtual_addr`] as their
/// source.
///
/// Probes are sent by [`run_prober`](Self::run_prober), and replies are read while an
/// [`OverlayEndpoint`](crate::OverlayEndpoint) drives the socket. Unless both run, every gateway
/// counts as dead.
#[derive(Clone, Debug)]
pub struct Overlay {
    inner: Arc<Inner>,
}

/// Keeps a sidecar from counting as idle until dropped.
#[derive(Debug)]
pub struct ActivityGuard(Arc<Inner>);

impl Drop for ActivityGuard {
    fn drop(&mut self) {
        self.0.active.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Overlay {
    /// Binds a socket to `addr`; `[::]` is dual-stack. Call it on the runtime that will drive the
    /// endpoint.
    ///
    /// # Errors
    /// The OS error, to which the caller adds context.
    pub fn bind(addr: SocketAddr, settings: &TransportSettings) -> io::Result<Self> {
        let socket = bind::socket(addr)?;
        let state = UdpSocketState::new((&socket).into())?;
        let local = socket.local_addr()?;
        let (tunnel_inbox, tunneled) = mpsc::channel(TUNNEL_INBOX_BATCHES);
        let inner = Inner {
            io: PolledSocket::new(socket)?,
            state,
            local,
            datagram_limit: settings.clamped().datagram_size,
            route_datagram: AtomicU16::new(STANDARD_DATAGRAM),
            max_packet: settings.max_packet(),
            backlog: Arc::default(),
            batches: Default::default(),
            fragmented: AtomicU32::new(rand::random()),
            fragments: Mutex::default(),
            redundancy: RedundancyBudget::new(settings.redundancy_budget, Instant::now()),
            kept: Mutex::default(),
            slots: AtomicUsize::new(quinn_udp::BATCH_SIZE),
            table: ArcSwap::default(),
            edits: Mutex::new(()),
            created_at: Instant::now(),
            silence: SilenceDetector::default(),
            gateway_silence: SilenceDetector::default(),
            wake: Notify::new(),
            active: AtomicUsize::new(0),
            gateway_changes: watch::Sender::new(()),
            any_alive: watch::Sender::new(false),
            udp_works: watch::Sender::new(false),
            tcp_fallback: settings.tcp_fallback,
            tunnel_inbox,
            tunneled: Mutex::new(tunneled),
            switches: AtomicU64::new(0),
            failovers: watch::Sender::new(()),
            paths: KnownPaths::default(),
            metrics: OverlayMetrics::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The bound address.
    pub fn local_addr(&self) -> SocketAddr {
        self.inner.local
    }

    /// Installs or replaces the keys. Probing starts after the first call.
    pub fn attach(&self, attachment: OverlayAttachment) {
        let key = attachment.probe_key;
        let attached = Arc::new(AttachedKeys { attachment, key });
        self.inner.edit(|table| table.with_attached(attached));
    }

    /// Sets the gateways of the local cluster. Existing addresses keep their probe state.
    ///
    /// Keeps at most [`MAX_GATEWAYS`] gateways with [`MAX_ADDRESSES`] addresses each. Skips
    /// addresses that an earlier gateway has or that the socket's family cannot reach.
    pub fn set_gateways(&self, targets: Vec<OverlayGateway>) {
        self.inner.edit(|table| table.with_gateways(targets, self.inner.local));
        let table = self.inner.table.load();
        let hops = table.gateways.iter().flat_map(|gateway| &gateway.hops);
        let sizes = hops.filter_map(|hop| route_datagram_size(self.inner.local, hop.addr));
        self.inner.route_datagram.store(sizes.fold(STANDARD_DATAGRAM, u16::max), Ordering::Relaxed);
        self.inner.gateway_changes.send_replace(());
    }

    /// Sets the gateways in this sidecar's zone. Traffic uses them while they respond: outgoing
    /// packets at once, and incoming ones with each new connection ID.
    pub fn set_near_gateways(&self, near: Vec<NodeId>) {
        self.inner.edit(|table| table.with_near(near));
    }

    /// The status of every gateway address, in the configured order.
    pub fn gateways(&self) -> Vec<GatewayPathStatus> {
        self.inner
            .table
            .load()
            .gateways
            .iter()
            .flat_map(gateway_selection::GatewayHops::status)
            .collect()
    }

    /// Whether any gateway is responsive.
    pub fn any_alive(&self) -> watch::Receiver<bool> {
        self.inner.any_alive.subscribe()
    }

    /// Changes when a gateway's address starts or stops responding.
    pub fn gateway_changes(&self) -> watch::Receiver<()> {
        self.inner.gateway_changes.subscribe()
    }

    /// Declares that the sidecar has streams. It then renews its lease twice as often, because
    /// losing the lease would reset them.
    pub fn keep_active(&self) -> ActivityGuard {
        if self.inner.active.fetch_add(1, Ordering::Relaxed) == 0 {
            self.inner.wake.notify_one();
        }
        ActivityGuard(Arc::clone(&self.inner))
    }

    /// Whether no [`ActivityGuard`] exists.
    pub fn is_idle(&self) -> bool {
        self.inner.is_idle()
    }

    /// Changes when this sidecar, or a gateway that it uses, has moved traffic to another path.
    pub fn failovers(&self) -> watch::Receiver<()> {
        self.inner.failovers.subscribe()
    }

    /// How often a gateway in use has stopped responding.
    pub fn switches(&self) -> u64 {
        self.inner.switches.load(Ordering::Relaxed)
    }

    /// Sets the direct address of `workload` in the local cluster. It is probed with `key`, which
    /// both sides export from their connection, and used once it responds. An address in an
    /// unreachable family is ignored.
    pub fn set_direct(&self, workload: WorkloadId, addr: SocketAddr, key: [u8; 32]) {
        self.inner.edit(|table| table.with_direct(workload, addr, key, self.inner.local));
    }

    /// Sets all keys that the probes of `workload` may have. With several connections, the two
    /// sides may choose different ones. Call it after each [`set_direct`](Self::set_direct).
    pub fn set_accepted_keys(&self, workload: WorkloadId, keys: Vec<[u8; 32]>) {
        if let Some(hop) = self.inner.table.load().direct.get(&workload) {
            *hop.accepted_keys() = keys;
        }
    }

    /// Removes the direct address of `workload`.
    pub fn remove_direct(&self, workload: WorkloadId) {
        self.inner.edit(|table| table.without_direct(workload));
    }

    /// Whether packets to `workload` bypass the gateways.
    pub fn is_direct(&self, workload: WorkloadId) -> bool {
        self.inner.table.load().direct.get(&workload).is_some_and(|hop| hop.is_alive())
    }

    /// Whether any gateway is responsive now.
    pub fn has_live_gateway(&self) -> bool {
        self.inner.table.load().has_live_gateway()
    }

    /// Sets whether the gateways have lost `workload`. If so, its packets stay on the direct path
    /// when probes fail. Call it after each [`set_direct`](Self::set_direct).
    pub fn set_detached(&self, workload: WorkloadId, is_detached: bool) {
        if let Some(hop) = self.inner.table.load().direct.get(&workload) {
            hop.is_detached.store(is_detached, Ordering::Relaxed);
        }
    }

    /// Probes the direct path to `workload` early. Returns a number that grows when replies
    /// arrive, or `None` if the path has never worked.
    pub fn probe_direct(&self, workload: WorkloadId) -> Option<u64> {
        let table = self.inner.table.load();
        let hop = table.direct.get(&workload).filter(|hop| hop.last_answer() != 0)?;
        let last_answer = hop.last_answer();
        hop.update(|path| path.expedite());
        self.inner.wake.notify_one();
        Some(last_answer)
    }

    /// Probes all gateways early.
    pub fn probe_gateways(&self) {
        for hop in self.inner.table.load().gateways.iter().flat_map(|gateway| &gateway.hops) {
            hop.update(|path| path.expedite());
        }
        self.inner.wake.notify_one();
    }

    /// The socket's metrics.
    pub fn metrics(&self) -> &OverlayMetrics {
        &self.inner.metrics
    }

    /// Probes gateways and direct peers until `token` is cancelled: every 20 ms while in use,
    /// otherwise as `probe_schedule` decides. Opens tunnels if UDP fails. Spawn it on the
    /// endpoint's runtime.
    pub fn run_prober(
        &self,
        token: CancellationToken,
    ) -> impl Future<Output = ()> + Send + 'static {
        let inner = Arc::clone(&self.inner);
        async move {
            tokio::select! {
                () = prober::run(Arc::clone(&inner), token) => {}
                never = tcp_fallback::run(&inner), if inner.tcp_fallback => match never {},
            }
        }
    }

    pub(crate) fn attachment(&self) -> Option<OverlayAttachment> {
        self.inner.table.load().attached.as_ref().map(|attached| attached.attachment.clone())
    }

    /// Generates a WORKLOAD id. Returns `None` before there is a key.
    pub(crate) fn mint(&self) -> Option<causeway_wire::Cid> {
        self.inner.table.load().new_own_id(rand::random)
    }

    pub(crate) fn socket(&self) -> Arc<dyn quinn::AsyncUdpSocket> {
        Arc::clone(&self.inner) as Arc<dyn quinn::AsyncUdpSocket>
    }

    /// The runtime for the endpoint on this socket.
    pub(crate) fn runtime(&self) -> Arc<dyn quinn::Runtime> {
        Arc::new(BatchingRuntime(Arc::clone(&self.inner)))
    }

    /// Lets connections to `cluster` start with `rtt`, until one of them has measured it.
    pub fn suggest_rtt(&self, cluster: ClusterId, rtt: Duration) {
        self.inner.paths.suggest_rtt(cluster, rtt);
    }

    /// Frees the packets that wait for fragments.
    pub(crate) fn drop_partial_packets(&self) {
        self.inner.fragments().drop_partial();
    }

    /// What is known about the paths to other clusters.
    pub(crate) fn known_paths(&self) -> &KnownPaths {
        &self.inner.paths
    }

    /// The largest datagram size for new connections to try.
    pub(crate) fn max_datagram(&self) -> u16 {
        self.inner.max_datagram()
    }
}

impl Inner {
    fn is_idle(&self) -> bool {
        self.active.load(Ordering::Relaxed) == 0
    }

    fn edit(&self, change: impl FnOnce(&NextHopTable) -> NextHopTable) {
        {
            let _guard = self.edits.lock().unwrap_or_else(PoisonError::into_inner);
            let table = change(&self.table.load());
            self.table.store(Arc::new(table));
        }
        self.publish_liveness();
        self.wake.notify_one();
    }

    fn max_datagram(&self) -> u16 {
        self.datagram_limit.min(self.route_datagram.load(Ordering::Relaxed))
    }

    /// Milliseconds since the socket was created, starting at 1. Zero means never.
    fn clock(&self) -> u64 {
        u64::try_from(self.created_at.elapsed().as_millis()).unwrap_or(u64::MAX - 1) + 1
    }

    /// Publishes the number of live paths. Called on each change, which is rare.
    fn publish_liveness(&self) {
        let table = self.table.load();
        let gateways = table.gateways.iter().filter(|gateway| gateway.live_hop().is_some()).count();
        let direct = table.direct.values().filter(|hop| hop.is_alive()).count();
        self.metrics.gateways_alive.set(i64::try_from(gateways).unwrap_or(i64::MAX));
        self.metrics.direct_alive.set(i64::try_from(direct).unwrap_or(i64::MAX));
        let over_udp = table
            .gateways
            .iter()
            .filter_map(|gateway| gateway.live_hop())
            .any(|hop| hop.tunnel.is_none());
        for (sender, value) in [(&self.any_alive, gateways > 0), (&self.udp_works, over_udp)] {
            sender.send_if_modified(|current| std::mem::replace(current, value) != value);
        }
    }
}
