//! The paths to other gateways: their addresses, their liveness and the sockets to send from.

use super::counters::DropReason;
use super::mtu_probes::MtuProbeCounter;
use super::size_check::SizeCheck;
use super::source::{ProbeArrival, ReturnPathRole, SourceClass};
use super::tunnels::TunnelTable;
use causeway_model::{ClusterId, NodeId};
use causeway_paths::{CONGESTED_PROBE_INTERVAL, LinkPathId, LinkPathRoute, SentCounts};
use causeway_transport::forward::ForwardSocket;
use causeway_transport::path_liveness::PathState;
use causeway_transport::tunnel::is_tunnel_addr;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// A gateway is probed at the fast interval if packets were sent to it within this time.
pub(super) const IN_USE_MS: u64 = 100;
/// How long after its last reply an unresponsive gateway remains the last resort.
const OVERDUE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long after its last reply on an interrupted path a gateway is avoided on all paths. By then,
/// the idle ones have been probed too.
const INTERRUPTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The path from one source port of this gateway to another gateway.
#[derive(Debug, Default)]
pub(super) struct PortPath {
    /// Whether the path is a tunnel.
    pub over_tcp: bool,
    /// Whether the gateway answers probes and accepts packets.
    pub alive: AtomicBool,
    /// Whether the gateway answers probes but requests no traffic, because it is starting or
    /// stopping.
    pub draining: AtomicBool,
    /// Whether the gateway has missed probes only briefly. A growing queue on the path has the same
    /// effect, so it is used if nothing else responds.
    pub overdue: AtomicBool,
    /// Whether it answers probes, but no padded ones. The path is then only a last resort.
    pub too_small: AtomicBool,
    /// Whether the replies have just stopped.
    pub interrupted: AtomicBool,
    /// Smoothed round-trip time in microseconds; 0 before the first reply.
    pub srtt_us: AtomicU32,
    /// When a packet was last sent on the path, in milliseconds since the forwarder started.
    pub last_sent_ms: AtomicU64,
    /// The number of probes that timed out.
    pub missed: AtomicU64,
    /// The fields of [`SentCounts`].
    pub packets: AtomicU64,
    pub traffic: AtomicU64,
    pub padding: AtomicU64,
    pub mtu_probes: MtuProbeCounter,
    /// Whether its traffic goes to the `chosen` path instead.
    pub avoided: AtomicBool,
    pub chosen: AtomicBool,
    /// Whether it is probed as if it had traffic.
    pub watched: AtomicBool,
    /// Whether it gets fewer probes, because they would wait in a queue.
    pub congested: AtomicBool,
    /// Whether its thread must be woken to notice a packet.
    pub sleeping: AtomicBool,
}

impl PortPath {
    /// The shortest time between two probes.
    pub(super) fn min_probe_interval(&self) -> Duration {
        if self.congested.load(Relaxed) { CONGESTED_PROBE_INTERVAL } else { Duration::ZERO }
    }

    pub(super) fn sent(&self) -> SentCounts {
        let [packets, traffic, padding] =
            [&self.packets, &self.traffic, &self.padding].map(|count| count.load(Relaxed));
        SentCounts { packets, traffic, padding, mtu_probes: self.mtu_probes.count() }
    }

    pub(super) fn record_traffic(&self, bytes: usize, now_ms: u64) {
        self.traffic.fetch_add(bytes as u64, Relaxed);
        self.last_sent_ms.store(now_ms, Relaxed);
    }
}

/// One address of a sibling or of a linked cluster's gateway.
#[derive(Debug)]
pub(super) struct ForwardTarget {
    /// The gateway: [`SourceClass::Sibling`] or [`SourceClass::Link`].
    pub class: SourceClass,
    /// Its address.
    pub addr: SocketAddr,
    /// The index of the listen address that packets leave from.
    pub listener: usize,
    /// Whether the address is in a network that the operator prefers.
    pub is_preferred: bool,
    /// Whether a tunnel to the gateway may be better than UDP.
    pub wants_tunnel: AtomicBool,
    /// Whether this is a tunnel that this side has opened to an address where UDP works too.
    pub has_udp: AtomicBool,
    /// If the address is one of its source ports: where its packets arrive and must leave from.
    pub return_path: Option<ProbeArrival>,
    /// The key for probes to it.
    pub(super) key: [u8; 32],
    /// The low bits of that key's epoch.
    pub(super) epoch_bits: u8,
    /// One path per source port, and thus per thread.
    pub ports: Box<[PortPath]>,
    /// How many of them are interrupted.
    interrupted: AtomicU32,
}

impl ForwardTarget {
    pub(super) fn new(
        class: SourceClass,
        addr: SocketAddr,
        key: [u8; 32],
        epoch_bits: u8,
        ports: usize,
    ) -> Self {
        // only the first thread receives from tunnels
        let over_tcp = is_tunnel_addr(addr);
        let ports = if over_tcp { 1 } else { ports };
        Self {
            class,
            addr,
            listener: 0,
            is_preferred: false,
            wants_tunnel: AtomicBool::new(false),
            has_udp: AtomicBool::new(false),
            return_path: None,
            key,
            epoch_bits,
            ports: (0..ports).map(|_| PortPath { over_tcp, ..PortPath::default() }).collect(),
            interrupted: AtomicU32::new(0),
        }
    }

    /// Copies the liveness of the path from `port`, on which replies have been missing for
    /// `silence`. Returns whether an interruption has begun.
    pub(super) fn update(
        &self,
        port: usize,
        state: &PathState,
        size: &SizeCheck,
        silence: Duration,
        now: Instant,
    ) -> bool {
        let Some(path) = self.ports.get(port) else { return false };
        let fits = !size.has_failed();
        path.too_small.store(!fits && !state.is_unanswered(), Relaxed);
        path.overdue.store(fits && state.is_unanswered() && silence < OVERDUE_TIMEOUT, Relaxed);
        path.alive.store(fits && state.is_alive(), Relaxed);
        path.draining.store(fits && state.is_draining(), Relaxed);
        let is_late = state.interrupted_at().is_some_and(|at| at <= now);
        self.set_interrupted(path, is_late && silence < INTERRUPTION_TIMEOUT)
    }

    /// Returns whether that begins an interruption.
    pub(super) fn set_interrupted(&self, path: &PortPath, is_interrupted: bool) -> bool {
        if path.interrupted.swap(is_interrupted, Relaxed) == is_interrupted {
            return false;
        }
        if is_interrupted {
            self.interrupted.fetch_add(1, Relaxed);
        } else {
            self.interrupted.fetch_sub(1, Relaxed);
        }
        is_interrupted
    }

    /// Whether the replies have just stopped on any path, so that the gateway may be gone.
    pub(super) fn is_interrupted(&self) -> bool {
        self.interrupted.load(Relaxed) > 0
    }

    /// The gateway's node id.
    pub(super) fn node(&self) -> NodeId {
        match self.class {
            SourceClass::Sibling(node) | SourceClass::Link(_, node) => node,
            SourceClass::Workload(_) | SourceClass::Control => NodeId::ANY,
        }
    }

    pub(super) fn path_id(&self, port: usize) -> LinkPathId {
        let Self { addr, listener, .. } = *self;
        let udp = LinkPathRoute::Udp { addr, listener, port };
        let route = if is_tunnel_addr(addr) { LinkPathRoute::Tcp(addr) } else { udp };
        LinkPathId { node: self.node(), route }
    }

    /// Whether it answers probes of full size.
    pub(super) fn responds(&self) -> bool {
        self.is_alive() || self.is_draining()
    }

    /// The cluster, for a gateway of a linked one.
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        match self.class {
            SourceClass::Link(cluster, _) => Some(cluster),
            _ => None,
        }
    }

    /// Whether the gateway listens at this address, which is neither a return path nor a tunnel.
    pub(super) fn is_listener(&self) -> bool {
        self.return_path.is_none() && !is_tunnel_addr(self.addr)
    }

    /// Whether thread `port` receives its replies.
    pub(super) fn is_probed_by(&self, port: usize) -> bool {
        self.return_path.is_none_or(|at| at.path == ReturnPathRole::WithReturn { thread: port })
    }

    /// Whether any path to it passes only small packets.
    pub(super) fn drops_large_packets(&self) -> bool {
        self.ports.iter().any(|port| port.too_small.load(Relaxed))
    }

    /// Whether any path to it is alive.
    pub(super) fn is_alive(&self) -> bool {
        self.ports.iter().any(|port| port.alive.load(Relaxed))
    }

    /// Whether it reports draining on any path.
    pub(super) fn is_draining(&self) -> bool {
        self.ports.iter().any(|port| port.draining.load(Relaxed))
    }
}

/// A target and the source port to send from.
#[derive(Clone, Copy, Debug)]
pub(super) struct GatewayPath<'a> {
    pub(super) target: &'a Arc<ForwardTarget>,
    pub(super) port: usize,
}

impl<'a> GatewayPath<'a> {
    pub(super) fn state(self) -> &'a PortPath {
        &self.target.ports[self.port]
    }
}

impl PartialEq for GatewayPath<'_> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(self.target, other.target) && self.port == other.port
    }
}

/// Sockets for sending to other gateways: one per thread and listen address.
#[derive(Debug)]
pub(super) struct LinkSockets {
    /// `[thread][listening address]`
    pub(super) sockets: Vec<Vec<Arc<ForwardSocket>>>,
    /// One per listen address, for return paths.
    pub(super) listeners: Vec<ForwardSocket>,
}

impl LinkSockets {
    /// Sends one datagram that is not a probe, and counts it.
    pub(super) fn send_packet(
        &self,
        tunnels: &TunnelTable,
        path: GatewayPath<'_>,
        datagram: &[u8],
    ) -> Result<(), DropReason> {
        path.state().packets.fetch_add(1, Relaxed);
        self.send_one(tunnels, path.port, datagram, path.target)
    }

    /// Sends one datagram on the path of thread `port` to `target`.
    pub(super) fn send_one(
        &self,
        tunnels: &TunnelTable,
        port: usize,
        datagram: &[u8],
        target: &ForwardTarget,
    ) -> Result<(), DropReason> {
        let to = target.addr;
        let is_sent = if is_tunnel_addr(to) {
            tunnels.send(to, datagram, datagram.len())
        } else if let Some(arrival) = target.return_path {
            self.listeners[arrival.listener].send_to(datagram, arrival.reply_to(to)).is_ok()
        } else {
            let socket = &self.sockets[port][target.listener];
            socket.can_reach(to) && socket.send_to(datagram, to).is_ok()
        };
        if is_sent { Ok(()) } else { Err(DropReason::SendFailed) }
    }

    /// The indexes of the listen addresses that can send to IPv4, and to IPv6.
    pub(super) fn by_family(&self) -> [Vec<usize>; 2] {
        [([0u8; 4], 0).into(), ([0u8; 16], 0).into()].map(|to: SocketAddr| {
            (0..self.listeners.len()).filter(|index| self.listeners[*index].can_reach(to)).collect()
        })
    }
}
