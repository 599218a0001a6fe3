//! The handle to a running forwarder: changes its table inputs and reports its state.

use super::counters::ForwarderTotals;
use super::gateway_paths::ForwardTarget;
use super::shared::{ForwarderShared, ForwarderSocketInfo};
use super::source::{ReturnPathRole, SourceClass};
use super::tables::{ForwarderInputs, SiblingReachability};
use causeway_model::{ClusterId, NodeId, WorkloadId};
use causeway_paths::{PathChoiceReport, PathSelector};
use causeway_runtime::Tasks;
use causeway_transport::gateway::transit_cluster;
use causeway_transport::tunnel::{TunnelMetrics, is_tunnel_addr};
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// A new link may use a return path briefly, until the first probes of the other side succeed.
const LASTING_RETURN_MS: u64 = 2_000;

/// A running forwarder.
#[derive(Clone)]
pub struct Forwarder {
    pub(super) shared: Arc<ForwarderShared>,
}

impl std::fmt::Debug for Forwarder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Forwarder({} threads)", self.shared.params.ports)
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
    /// that relays them. So are tunnels, which only a probe may keep open.
    pub fn admit_control(&self, addr: SocketAddr) -> ControlAdmission {
        let addr = SocketAddr::new(addr.ip().to_canonical(), addr.port());
        let addr =
            Some(addr).filter(|addr| transit_cluster(*addr).is_none() && !is_tunnel_addr(*addr));
        if let Some(addr) = addr {
            self.update(|inputs| inputs.sources.add_control(addr));
        }
        ControlAdmission { forwarder: self.clone(), addr }
    }

    /// Removes a workload immediately. Its packets are dropped until it probes again.
    pub fn remove_workload(&self, workload: WorkloadId) {
        self.update(|inputs| inputs.sources.remove_workload(workload));
    }

    /// The workloads that have a tunnel. When it closes, [`Self::last_seen`] forgets its probes.
    pub fn workloads_with_tunnel(&self) -> Vec<WorkloadId> {
        self.shared.tables.load().tunneled.iter().map(|(&workload, _)| workload).collect()
    }

    /// The UDP address from which `workload` is admitted.
    pub fn udp_source(&self, workload: WorkloadId) -> Option<SocketAddr> {
        self.shared.tables.load().workloads.get(&workload).map(|source| source.addr)
    }

    /// When `workload` was last seen probing, if it is admitted.
    pub fn last_seen(&self, workload: WorkloadId) -> Option<Instant> {
        let now = Instant::now();
        let tables = self.shared.tables.load();
        let seen_ms = [&tables.workloads, &tables.tunneled]
            .into_iter()
            .filter_map(|sources| sources.get(&workload))
            .map(|source| source.seen_until_ms())
            .max()?;
        now.checked_sub(Duration::from_millis(self.shared.millis(now).saturating_sub(seen_ms)))
    }

    /// Starts the TCP fallback: accepts tunnels on `listeners`, and opens them where UDP fails.
    ///
    /// # Errors
    /// A listener cannot be used on the current runtime.
    pub fn start_tcp_fallback(&self, listeners: Vec<TcpListener>, tasks: &Tasks) -> io::Result<()> {
        let sources = self.shared.sockets.listen.iter().map(SocketAddr::ip).collect();
        super::tcp_fallback::start(&self.shared, listeners, sources, tasks)
    }

    /// The metrics of the tunnels.
    pub fn tunnel_metrics(&self) -> &TunnelMetrics {
        &self.shared.tunnels.metrics
    }

    /// The number of sidecars that this gateway reaches only over TCP.
    pub fn tunneled_workloads(&self) -> usize {
        let tables = self.shared.tables.load();
        let has_udp =
            |workload| tables.workloads.get(workload).is_some_and(|udp| !udp.suspect.load(Relaxed));
        tables.tunneled.iter().filter(|(workload, _)| !has_udp(workload)).count()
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
        let tables = self.shared.tables.load();
        let only_tunneled =
            tables.tunneled.iter().filter(|(workload, _)| !tables.workloads.contains_key(workload));
        (tables.workloads.len() + only_tunneled.count()) as u64
    }

    /// The owner of `addr`, if it is admitted.
    pub fn source_class(&self, addr: SocketAddr) -> Option<SourceClass> {
        let addr = SocketAddr::new(addr.ip().to_canonical(), addr.port());
        self.shared.tables.load().sources.get(&addr).map(|source| source.class)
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

    /// The current path to each other gateway, at the address in use. Gateways that a load balancer
    /// hides are omitted.
    pub fn paths(&self) -> Vec<PathStatus> {
        let tables = self.shared.tables.load();
        let aliases = self.shared.tunnels.aliases.load();
        let gateways = tables.targets.chunk_by(|a, b| a.class == b.class);
        let used = |targets: &[Arc<ForwardTarget>]| {
            let alive = targets.iter().filter(|target| target.is_alive());
            let responding = alive.min_by_key(|target| !target.is_preferred);
            let responding =
                responding.or_else(|| targets.iter().find(|target| target.is_draining()));
            let target = responding.or(targets.first())?;
            let mut status = PathStatus::from_target(target);
            let balanced = tables.balanced_with(&targets[0]);
            if balanced.iter().any(|other| other.responds()) {
                responding?;
                status.ports = status.ports_alive + status.ports_draining;
            }
            // a load balancer may pass UDP to one gateway and the tunnel to another
            status.drops_large_packets = (status.over_tcp || responding.is_none())
                && targets.iter().chain(balanced).any(|target| target.drops_large_packets());
            if status.is_return_path {
                status.addr = targets[0].addr;
                status.ports = 1;
            }
            if status.over_tcp {
                status.addr = aliases.sources.get(&status.addr).copied().unwrap_or(targets[0].addr);
            }
            Some(status)
        };
        gateways.filter_map(used).collect()
    }

    /// Whether there are tunnels to `cluster`, and all of them were opened although UDP works.
    pub fn has_only_optional_tunnels(&self, cluster: ClusterId) -> bool {
        let tables = self.shared.tables.load();
        let all = tables.links.get(&cluster).into_iter().flatten();
        let mut tunnels =
            all.filter(|target| is_tunnel_addr(target.addr) && target.responds()).peekable();
        tunnels.peek().is_some() && tunnels.all(|tunnel| tables.is_optional_tunnel(tunnel))
    }

    /// All paths to `cluster`, and why one was chosen.
    pub fn path_choice(&self, cluster: ClusterId) -> PathChoiceReport {
        self.shared.selectors().get(&cluster).map(PathSelector::report).unwrap_or_default()
    }

    /// Waits until `remote` is a tunnel that probes have identified as another gateway's. Its
    /// packets then have that gateway's address, so a connection with `remote` receives no more.
    pub async fn wait_identified(&self, remote: SocketAddr) {
        if !is_tunnel_addr(remote) {
            return std::future::pending().await;
        }
        let tunnel = SocketAddr::new(remote.ip().to_canonical(), remote.port());
        self.shared.tunnels.wait_alias(tunnel).await;
    }

    /// The lowest round-trip time to a responsive gateway of `cluster`, in microseconds.
    pub fn link_rtt_us(&self, cluster: ClusterId) -> Option<u32> {
        let tables = self.shared.tables.load();
        let paths = tables.links.get(&cluster)?.iter().map(|to| PathStatus::from_target(to));
        paths.filter(|path| path.ports_alive > 0).filter_map(|path| path.srtt_us).min()
    }

    /// The gateways of `cluster` from which packets arrived in the last `within`.
    pub fn heard_from(&self, cluster: ClusterId, within: Duration) -> Vec<NodeId> {
        let now_ms = self.shared.millis(Instant::now());
        let since_ms = now_ms.saturating_sub(u64::try_from(within.as_millis()).unwrap_or(u64::MAX));
        self.shared.inputs().sources.heard_from(cluster, since_ms)
    }

    /// Whether a linked gateway reaches this one only by return paths, and so cannot dial it.
    pub fn is_hidden_from(&self, cluster: ClusterId, node: NodeId) -> bool {
        self.shared.inputs().sources.ports_of(SourceClass::Link(cluster, node)).any(|source| {
            source.arrival.path == ReturnPathRole::Return
                && source.last_seen_ms.load(Relaxed) >= source.admitted_ms + LASTING_RETURN_MS
        })
    }

    /// Whether more than keep-alives went to `cluster` in the last few seconds.
    pub fn has_link_traffic(&self, cluster: ClusterId) -> bool {
        let now_ms = self.shared.millis(Instant::now());
        let tables = self.shared.tables.load();
        tables.activity.get(&cluster).is_some_and(|link| link.traffic.is_recent(now_ms))
    }

    /// Records the share of the last seconds in which this process waited for a CPU.
    pub fn record_cpu_wait(&self, percent: u8) {
        let now_ms = self.shared.millis(Instant::now());
        let tables = self.shared.tables.load();
        self.shared.overload.record_cpu_wait(now_ms, percent, tables.links.len());
    }

    /// Probes all paths to `cluster` twice a second for the next few seconds.
    pub fn keep_link_active(&self, cluster: ClusterId) {
        self.shared.record_path_change(Some(cluster));
    }

    /// Waits until it is time to look at the paths to other gateways again: for up to `interval`
    /// after recent traffic or changes, and otherwise for up to a second or the next change.
    pub async fn next_path_check(&self, interval: Duration) {
        self.shared.next_path_check(interval).await;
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

    /// Sets the siblings that reach each linked cluster at `all`, and those with a `direct` path.
    pub fn set_sibling_reachability(&self, all: SiblingReachability, direct: SiblingReachability) {
        let is_same = |inputs: &ForwarderInputs| {
            *inputs.via_siblings == all && inputs.direct_siblings == direct
        };
        if !is_same(&self.shared.inputs()) {
            self.update(|inputs| {
                (inputs.via_siblings, inputs.direct_siblings) = (all.into(), direct)
            });
        }
    }

    /// Whether packets for `cluster` go to a sibling rather than through transit.
    pub fn has_direct_sibling(&self, cluster: ClusterId) -> bool {
        self.shared.inputs().direct_siblings.contains_key(&cluster)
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
    /// Whether a tunnel replaces that address. It then counts as the only port.
    pub over_tcp: bool,
    /// Whether it responds only on a return path, and not at that address.
    pub is_return_path: bool,
    /// Whether UDP is out of use because only small packets pass.
    pub drops_large_packets: bool,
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
            over_tcp: is_tunnel_addr(target.addr),
            is_return_path: target.return_path.is_some(),
            drops_large_packets: false,
            ports_alive: alive.count(),
            ports_draining: draining.count(),
            ports: target.ports.len(),
            srtt_us: srtt,
        }
    }
}
