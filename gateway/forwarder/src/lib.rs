//! The forwarder: the packet path of a gateway.
//!
//! It owns the overlay port. One thread per core receives batches of packets and forwards each by
//! its destination connection ID. It has no traffic keys and no per-connection state. Threads read
//! an immutable snapshot (`tables`) that is swapped atomically, so the packet path never locks or
//! allocates. Packets for a directly reachable cluster are forwarded unchanged; others are wrapped
//! in envelopes (`transit`).

mod admission;
mod counters;
mod envelope_arena;
mod path_selection;
mod probing;
mod route;
mod sharded_map;
mod source;
mod tables;
mod transit;
mod transit_sender;
mod worker;

pub use counters::{DropReason, ForwarderCollector, ForwarderCounters, ForwarderTotals};
pub use source::{SourceClass, SourceLimits};
pub use tables::{
    ForwarderInputs, LinkRoute, LinkRouteMap, ServiceTargetMap, ServiceTargets, SiblingAddrs,
    SiblingReachability, TransitRoutes,
};

use causeway_model::{ClusterId, NodeId, WorkloadId};
use causeway_runtime::{BindError, Tasks, bind_error};
use causeway_transport::forward::ForwardSocket;
use causeway_transport::gateway::{LocalPacketQueue, transit_cluster};
use path_selection::{ForwardTarget, LinkSockets};
use source::UnknownSourceLimiter;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tables::{ForwarderParams, ForwardingTables};
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;
use transit_sender::TransitSender;
use worker::ForwarderWorker;

/// Maximum number of listen addresses per gateway.
pub const MAX_LISTENERS: usize = 4;
/// Maximum number of forwarder threads.
pub const MAX_THREADS: usize = 32;
/// Idle time after which a source is removed. Sidecars probe at least twice per second.
const SOURCE_EXPIRY_MS: u64 = 3_000;
/// Idle time (two missed probes) after which a source is suspect. Its packets then take another
/// path if there is one, in time for the retransmission that follows 1.6 s without a response.
const SOURCE_SUSPECT_MS: u64 = 1_200;
/// How often to check for idle sources.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// Table changes within this interval are published together.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum number of admitted source addresses.
const MAX_ADMITTED: usize = 200_000;
/// Maximum number of admitted source ports per remote gateway.
const MAX_PORTS: usize = 2 * MAX_THREADS * MAX_LISTENERS;

/// Forwarder configuration.
#[derive(Clone, Debug)]
pub struct ForwarderConfig {
    /// Listen addresses; at most [`MAX_LISTENERS`].
    pub listen: Vec<SocketAddr>,
    /// Number of threads; 0 means one per core.
    pub threads: usize,
    /// Per-source rate limits.
    pub limits: SourceLimits,
}

enum AdmissionEvent {
    Admit { addr: SocketAddr, class: SourceClass, listener: usize },
}

struct ForwarderShared {
    params: ForwarderParams,
    started: Instant,
    tables: arc_swap::ArcSwap<ForwardingTables>,
    inputs: Mutex<ForwarderInputs>,
    dirty: Notify,
    unknown_sources: UnknownSourceLimiter,
    cookie_secret: [u8; 32],
    events: mpsc::Sender<AdmissionEvent>,
    /// One per thread, plus one for the gateway's own transit traffic.
    counters: Vec<Arc<ForwarderCounters>>,
    receive_errors: AtomicU64,
    receive_failing: AtomicBool,
    admitted: AtomicU64,
    sockets: ForwarderSocketInfo,
}

impl ForwarderShared {
    fn nanos(&self, now: Instant) -> u64 {
        u64::try_from(now.saturating_duration_since(self.started).as_nanos()).unwrap_or(u64::MAX)
    }

    fn millis(&self, now: Instant) -> u64 {
        self.nanos(now) / 1_000_000
    }

    fn inputs(&self) -> MutexGuard<'_, ForwarderInputs> {
        self.inputs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a receive error. Only the first one is logged.
    fn record_receive_error(&self, error: &io::Error) {
        self.receive_errors.fetch_add(1, Relaxed);
        if !self.receive_failing.swap(true, Relaxed) {
            tracing::error!(%error, "receive failed on the overlay socket");
        }
    }
}

/// A forwarder whose sockets are bound but whose threads have not started.
pub struct BoundForwarder {
    listeners: Vec<Vec<ForwardSocket>>,
    links: LinkSockets,
    control_io: LocalPacketQueue,
    limits: SourceLimits,
}

/// Addresses and buffer sizes of the forwarder's sockets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForwarderSocketInfo {
    /// Listen addresses.
    pub listen: Vec<SocketAddr>,
    /// The smallest receive buffer granted, in bytes as the kernel reports it (twice the usable
    /// size).
    pub receive_buffer: usize,
    /// The smallest send buffer, reported the same way.
    pub send_buffer: usize,
}

/// A running forwarder.
#[derive(Clone)]
pub struct Forwarder {
    shared: Arc<ForwarderShared>,
}

impl std::fmt::Debug for Forwarder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Forwarder({} threads)", self.shared.params.ports)
    }
}

impl BoundForwarder {
    /// Binds the sockets. The error names the address that failed.
    pub fn bind(config: &ForwarderConfig) -> Result<Self, BindError> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads =
            if config.threads == 0 { cores } else { config.threads }.clamp(1, MAX_THREADS);
        let mut listeners: Vec<Vec<ForwardSocket>> = (0..threads).map(|_| Vec::new()).collect();
        let mut links: Vec<Vec<Arc<ForwardSocket>>> = (0..threads).map(|_| Vec::new()).collect();
        for &addr in config.listen.iter().take(MAX_LISTENERS) {
            let failed = |error| bind_error("overlay port (UDP)", "--listen", addr, error);
            for (control_io, socket) in
                listeners.iter_mut().zip(ForwardSocket::bind_group(addr, threads).map_err(failed)?)
            {
                control_io.push(socket);
            }
            for control_io in &mut links {
                control_io.push(Arc::new(ForwardSocket::bind_any_port(addr.ip()).map_err(failed)?));
            }
        }
        let links = LinkSockets { sockets: links };
        Ok(Self { listeners, links, control_io: LocalPacketQueue::new(), limits: config.limits })
    }

    /// The listen addresses.
    pub fn local_addrs(&self) -> Vec<SocketAddr> {
        self.listeners[0].iter().map(ForwardSocket::local_addr).collect()
    }

    /// The incoming packet queue and send sockets for the gateway's own QUIC endpoint.
    pub fn control_io(&self) -> io::Result<(LocalPacketQueue, Vec<ForwardSocket>)> {
        let sockets =
            self.listeners[0].iter().map(ForwardSocket::try_clone).collect::<io::Result<_>>()?;
        Ok((self.control_io.clone(), sockets))
    }

    fn sockets(&self) -> ForwarderSocketInfo {
        let links = self.links.sockets.iter().flatten().map(AsRef::as_ref);
        let all = self.listeners.iter().flatten().chain(links);
        let granted: Vec<(usize, usize)> =
            all.filter_map(|socket| socket.buffer_sizes().ok()).collect();
        ForwarderSocketInfo {
            listen: self.local_addrs(),
            receive_buffer: granted.iter().map(|sizes| sizes.0).min().unwrap_or(0),
            send_buffer: granted.iter().map(|sizes| sizes.1).min().unwrap_or(0),
        }
    }

    /// Starts the threads. Nothing is forwarded until the inputs mark the gateway as ready.
    pub fn start(
        self,
        cluster: ClusterId,
        node: NodeId,
        cookie_secret: [u8; 32],
        tasks: &Tasks,
    ) -> io::Result<Forwarder> {
        let ports = self.listeners.len();
        let sockets = self.sockets();
        let params = ForwarderParams { cluster, node, ports, limits: self.limits };
        let (events, admissions) = mpsc::channel(4096);
        let seed = u64::from_be_bytes(std::array::from_fn(|i| cookie_secret[i]));
        let shared = Arc::new(ForwarderShared {
            started: Instant::now(),
            tables: arc_swap::ArcSwap::from_pointee(ForwardingTables::empty(&params)),
            inputs: Mutex::new(ForwarderInputs::new(&params)),
            dirty: Notify::new(),
            unknown_sources: UnknownSourceLimiter::new(seed, &params.limits),
            cookie_secret,
            events,
            counters: (0..=ports).map(|_| Arc::default()).collect(),
            receive_errors: AtomicU64::new(0),
            receive_failing: AtomicBool::new(false),
            admitted: AtomicU64::new(0),
            sockets,
            params,
        });
        let links = Arc::new(self.links);
        self.control_io.set_transit_exit(Arc::new(TransitSender {
            shared: shared.clone(),
            links: links.clone(),
        }));
        for (index, listeners) in self.listeners.into_iter().enumerate() {
            let worker = ForwarderWorker {
                index,
                shared: shared.clone(),
                listeners,
                links: links.clone(),
                own: self.control_io.clone(),
                counters: shared.counters[index].clone(),
            };
            tasks.spawn_critical_thread(format!("forwarder-{index}"), move |stop| {
                worker.run(&stop)
            })?;
        }
        let forwarder = Forwarder { shared };
        tasks.spawn_critical(
            "forwarder-tables",
            forwarder.clone().maintain_tables(admissions, tasks.token()),
        );
        Ok(forwarder)
    }
}

impl Forwarder {
    /// Changes the table inputs. The change takes effect within a few milliseconds.
    pub fn update(&self, change: impl FnOnce(&mut ForwarderInputs)) {
        change(&mut self.shared.inputs());
        self.shared.dirty.notify_one();
    }

    /// Admits the address of an authenticated control connection at gateway rate limits until the
    /// guard is dropped. Transit addresses are skipped: their packets count against the neighbor
    /// that relays them.
    pub fn admit_control(&self, addr: SocketAddr) -> ControlAdmission {
        let addr = SocketAddr::new(addr.ip().to_canonical(), addr.port());
        let addr = Some(addr).filter(|addr| transit_cluster(*addr).is_none());
        if let Some(addr) = addr {
            self.update(|inputs| inputs.sources.add_control(addr));
        }
        ControlAdmission { forwarder: self.clone(), addr }
    }

    /// Removes a workload immediately. Its packets are dropped until it probes again.
    pub fn remove_workload(&self, workload: WorkloadId) {
        self.update(|inputs| inputs.sources.remove_workload(workload));
    }

    /// The workloads seen in the last `within`, with the time each was last seen.
    pub fn recently_seen(&self, within: Duration) -> Vec<(WorkloadId, Instant)> {
        let now = Instant::now();
        let (now_ms, tables) = (self.shared.millis(now), self.shared.tables.load());
        let recently_seen = tables.workloads.iter().filter_map(|(&workload, source)| {
            let ago =
                Duration::from_millis(now_ms.saturating_sub(source.last_seen_ms.load(Relaxed)));
            Some((workload, now.checked_sub(ago)?)).filter(|_| ago <= within)
        });
        recently_seen.collect()
    }

    /// Addresses and buffer sizes of the sockets.
    pub fn sockets(&self) -> &ForwarderSocketInfo {
        &self.shared.sockets
    }

    /// Whether packets are being forwarded.
    pub fn is_ready(&self) -> bool {
        self.shared.tables.load().ready
    }

    /// The number of admitted workloads.
    pub fn admitted_workloads(&self) -> u64 {
        self.shared.admitted.load(Relaxed)
    }

    /// The sum of all threads' counters.
    pub fn totals(&self) -> ForwarderTotals {
        ForwarderTotals::sum(self.shared.counters.iter().map(AsRef::as_ref))
    }

    /// Whether the published tables have been populated from the registry.
    pub fn has_tables(&self) -> bool {
        self.shared.tables.load().populated
    }

    /// The number of failed receive calls.
    pub fn receive_errors(&self) -> u64 {
        self.shared.receive_errors.load(Relaxed)
    }

    /// The number of timed-out probes to currently known gateways.
    pub fn probes_missed(&self) -> u64 {
        let tables = self.shared.tables.load();
        let ports = tables.targets.iter().flat_map(|target| target.ports.iter());
        ports.map(|port| port.missed.load(Relaxed)).sum()
    }

    /// The current path to each other gateway, at the address in use.
    pub fn paths(&self) -> Vec<PathStatus> {
        let tables = self.shared.tables.load();
        let gateways = tables.targets.chunk_by(|a, b| a.class == b.class);
        let used = |targets: &[Arc<ForwardTarget>]| {
            let responding = targets.iter().find(|target| target.is_alive());
            let responding =
                responding.or_else(|| targets.iter().find(|target| target.is_draining()));
            responding.or(targets.first()).map(|target| PathStatus::from_target(target))
        };
        gateways.filter_map(used).collect()
    }

    /// Whether any gateway of `cluster` responds; `None` if the cluster is not linked.
    pub fn reaches(&self, cluster: ClusterId) -> Option<bool> {
        self.shared
            .tables
            .load()
            .links
            .get(&cluster)
            .map(|targets| targets.iter().any(|target| target.is_alive()))
    }

    /// The siblings that can reach each linked cluster.
    pub fn sibling_reachability(&self) -> SiblingReachability {
        SiblingReachability::clone(&self.shared.inputs().via_siblings)
    }

    /// Whether each gateway of a linked cluster responds. Gateways without an address are omitted.
    pub fn reachability(&self) -> BTreeMap<(ClusterId, NodeId), bool> {
        let tables = self.shared.tables.load();
        let mut reachability = BTreeMap::new();
        for target in &tables.targets {
            if let Some(cluster) = target.cluster() {
                *reachability.entry((cluster, target.node())).or_default() |= target.is_alive();
            }
        }
        reachability
    }

    async fn maintain_tables(
        self,
        mut admissions: mpsc::Receiver<AdmissionEvent>,
        stop: CancellationToken,
    ) {
        let mut sweep = tokio::time::interval(SWEEP_INTERVAL);
        loop {
            tokio::select! {
                event = admissions.recv() => match event {
                    Some(event) => self.admit(event),
                    None => return,
                },
                () = self.shared.dirty.notified() => {
                    // drain only what is queued now, so that new admissions cannot delay publishing
                    for _ in 0..admissions.len() {
                        if let Ok(event) = admissions.try_recv() {
                            self.admit(event);
                        }
                    }
                    self.publish();
                    tokio::time::sleep(PUBLISH_INTERVAL).await;
                }
                _ = sweep.tick() => self.sweep(),
                () = stop.cancelled() => return,
            }
        }
    }

    fn admit(&self, AdmissionEvent::Admit { addr, class, listener }: AdmissionEvent) {
        let now_ms = self.shared.millis(Instant::now());
        self.shared.inputs().admit(addr, class, listener, now_ms);
        self.shared.dirty.notify_one();
    }

    fn sweep(&self) {
        let now_ms = self.shared.millis(Instant::now());
        let Some(since_ms) = now_ms.checked_sub(SOURCE_SUSPECT_MS) else { return };
        self.shared.inputs().sources.mark_suspect(since_ms);
        let Some(since_ms) = now_ms.checked_sub(SOURCE_EXPIRY_MS) else { return };
        if self.shared.inputs().sources.expire(since_ms) {
            self.shared.dirty.notify_one();
        }
    }

    fn publish(&self) {
        let old = self.shared.tables.load_full();
        let tables =
            ForwardingTables::build(&self.shared.params, &self.shared.inputs(), Some(&old));
        self.shared.admitted.store(tables.workloads.len() as u64, Relaxed);
        self.shared.tables.store(Arc::new(tables));
    }
}

/// Keeps a control connection's address admitted.
#[derive(Debug)]
pub struct ControlAdmission {
    forwarder: Forwarder,
    addr: Option<SocketAddr>,
}

impl Drop for ControlAdmission {
    fn drop(&mut self) {
        if let Some(addr) = self.addr {
            self.forwarder.update(|inputs| inputs.sources.remove_control(addr));
        }
    }
}

/// The path to another gateway.
#[derive(Clone, Debug, serde::Serialize)]
pub struct PathStatus {
    /// The linked cluster, or `None` for a gateway of this one.
    pub cluster: Option<ClusterId>,
    /// The gateway.
    pub node: NodeId,
    /// Its address.
    pub addr: SocketAddr,
    /// Source ports on which it responds.
    pub ports_alive: usize,
    /// Source ports on which it reports that it accepts no new traffic: it is drained, starting or
    /// stopping.
    pub ports_draining: usize,
    /// Total number of source ports.
    pub ports: usize,
    /// The smallest smoothed round-trip time, in microseconds.
    pub srtt_us: Option<u32>,
}

impl PathStatus {
    fn from_target(target: &ForwardTarget) -> Self {
        let alive = target.ports.iter().filter(|port| port.alive.load(Relaxed));
        let draining = target.ports.iter().filter(|port| port.draining.load(Relaxed));
        let srtt =
            target.ports.iter().map(|port| port.srtt_us.load(Relaxed)).filter(|&us| us > 0).min();
        Self {
            cluster: target.cluster(),
            node: target.node(),
            addr: target.addr,
            ports_alive: alive.count(),
            ports_draining: draining.count(),
            ports: target.ports.len(),
            srtt_us: srtt,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_workload_was_heard_when_it_spoke_and_not_when_that_is_asked() {
        let config = ForwarderConfig {
            listen: vec![SocketAddr::from(([127, 0, 0, 1], 0))],
            threads: 1,
            limits: SourceLimits::default(),
        };
        let tasks = Tasks::new();
        let bound = BoundForwarder::bind(&config).unwrap();
        let cluster = ClusterId::new(7).unwrap();
        let forwarder = bound.start(cluster, NodeId(1), [7; 32], &tasks).unwrap();
        let addr = SocketAddr::from(([127, 0, 0, 1], 9));
        forwarder.admit(AdmissionEvent::Admit {
            addr,
            class: SourceClass::Workload(WorkloadId(5)),
            listener: 0,
        });
        let spoke = Instant::now();
        let deadline = spoke + Duration::from_secs(20);
        let mut asked = 0;
        // asked again until it is long ago
        while asked < 5 || spoke.elapsed() < Duration::from_millis(100) {
            assert!(Instant::now() < deadline, "the tables were not published");
            tokio::time::sleep(Duration::from_millis(10)).await;
            for (workload, at) in forwarder.recently_seen(Duration::from_secs(60)) {
                assert_eq!(workload, WorkloadId(5));
                assert!(at <= spoke + Duration::from_millis(2), "{:?} too late", at - spoke);
                asked += 1;
            }
        }
        assert!(forwarder.recently_seen(Duration::from_millis(50)).is_empty());
        tasks.shutdown(Duration::from_secs(5)).await.unwrap();
    }
}
