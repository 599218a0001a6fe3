//! A next hop for packets: the address of a gateway or direct peer, with its probe state.

use super::probe_schedule::{self, IDLE_PROBE_SECONDS};
use super::{AttachedKeys, GatewayPathStatus};
use crate::path_liveness::{PathState, PathTransition, ProbeTiming};
use crate::tunnel::Tunnel;
use crate::udp::canonical;
use causeway_model::{NodeId, WorkloadId};
use causeway_wire::probe::{Probe, ProbeReply, ProbeScope};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// How long a hop counts as in use after a packet, in milliseconds. Several RTTs, so that a request
/// and the ACK of its response count as one use.
const IN_USE_MS: u64 = 100;
/// Covers the pauses between a connection's retransmissions in the first seconds of an outage.
const RECENT_USE_MS: u64 = 2_000;
/// How long a packet from a direct peer makes probes unnecessary, in milliseconds. Longer than the
/// delay of the ACK for it.
const ARRIVAL_VALID_MS: u64 = 30;
/// The largest packet that may be only a keep-alive or its acknowledgment, in bytes.
const MAX_KEEP_ALIVE_BYTES: usize = 80;

/// The kind of peer at a next hop.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NextHopKind {
    Gateway,
    Direct { workload: WorkloadId, key: [u8; 32] },
}

pub(super) struct NextHop {
    pub(super) peer: NextHopKind,
    /// Normalized to the socket's family. With a tunnel, the UDP address that it replaces.
    pub(super) addr: SocketAddr,
    pub(super) tunnel: Option<Arc<Tunnel>>,
    path: Mutex<PathState>,
    /// Further keys that a direct peer may probe with.
    accepted_keys: Mutex<Vec<[u8; 32]>>,
    /// A lock-free copy of the liveness in `path`, for senders.
    alive: AtomicBool,
    /// When the last packet was sent, on [`super::Inner::clock`]. Zero means never.
    last_sent: AtomicU64,
    /// The same without packets that may be keep-alives.
    last_busy: AtomicU64,
    /// When the last packet of a direct peer arrived. Probes do not count.
    last_arrival: AtomicU64,
    /// Whether the last probe announced the idle interval, and whether the last reply accepted it.
    announced_idle: AtomicBool,
    accepts_idle: AtomicBool,
    /// When the last probe reply arrived, on the same clock.
    last_answer: AtomicU64,
    /// The gateway's count of failovers in that reply.
    failovers: AtomicU8,
    /// Whether the gateways have lost this direct peer, and so cannot forward to it.
    pub(super) is_detached: AtomicBool,
    /// Whether it is a gateway in another zone.
    pub(super) is_far: AtomicBool,
}

impl NextHop {
    pub(super) fn new(peer: NextHopKind, addr: SocketAddr) -> Self {
        Self {
            peer,
            addr,
            tunnel: None,
            path: Mutex::new(PathState::new(ProbeTiming::default())),
            accepted_keys: Mutex::default(),
            alive: AtomicBool::new(false),
            last_sent: AtomicU64::new(0),
            last_busy: AtomicU64::new(0),
            last_arrival: AtomicU64::new(0),
            announced_idle: AtomicBool::new(false),
            accepts_idle: AtomicBool::new(false),
            last_answer: AtomicU64::new(0),
            failovers: AtomicU8::new(0),
            is_detached: AtomicBool::new(false),
            is_far: AtomicBool::new(false),
        }
    }

    /// The hop to the gateway at `addr` through `tunnel`.
    pub(super) fn tunneled(tunnel: Arc<Tunnel>, addr: SocketAddr) -> Self {
        let path = Mutex::new(PathState::new(ProbeTiming::over_tcp()));
        Self { tunnel: Some(tunnel), path, ..Self::new(NextHopKind::Gateway, addr) }
    }

    /// The same direct path with another probe key.
    pub(super) fn rekeyed(&self, peer: NextHopKind) -> Self {
        Self { last_answer: self.last_answer().into(), ..Self::new(peer, self.addr) }
    }

    /// The address that its packets come from.
    pub(super) fn source(&self) -> SocketAddr {
        self.tunnel.as_ref().map_or(self.addr, |tunnel| tunnel.addr())
    }

    /// Whether the peer responds, but asks for no traffic.
    pub(super) fn is_draining(&self) -> bool {
        self.lock().is_draining()
    }

    #[inline]
    pub(super) fn is_alive(&self) -> bool {
        self.alive.load(Ordering::Relaxed)
    }

    pub(super) fn is_direct(&self) -> bool {
        matches!(self.peer, NextHopKind::Direct { .. })
    }

    /// Describes the peer for logs.
    pub(super) fn peer_name(&self) -> String {
        match self.peer {
            NextHopKind::Gateway if self.tunnel.is_some() => "gateway over TCP".to_owned(),
            NextHopKind::Gateway => "gateway".to_owned(),
            NextHopKind::Direct { workload, .. } => format!("workload {workload}"),
        }
    }

    /// When the last probe reply arrived, on the overlay's clock. Zero means never.
    pub(super) fn last_answer(&self) -> u64 {
        self.last_answer.load(Ordering::Relaxed)
    }

    /// Records `bytes` for another sidecar. Returns whether the prober must be woken.
    ///
    /// A small packet on its own triggers one probe, and more only if that is missed. Anything else
    /// starts continuous probing.
    #[inline]
    pub(super) fn touch(&self, clock: u64, bytes: usize) -> bool {
        let previous = self.last_sent.swap(clock, Ordering::Relaxed);
        let arrival = self.last_arrival.load(Ordering::Relaxed);
        if arrival != 0 && clock.saturating_sub(arrival) <= ARRIVAL_VALID_MS {
            return false;
        }
        if bytes <= MAX_KEEP_ALIVE_BYTES && !is_within_use(previous, clock) {
            return self.request_probe(clock);
        }
        !is_within_use(self.last_busy.swap(clock, Ordering::Relaxed), clock)
    }

    /// Records a packet from a direct peer, which suspends continuous probing. Under a light load,
    /// probes would wake both sidecars as often as requests do.
    ///
    /// If only our packets are lost, the peer gets none, so it probes and then sends through a
    /// gateway. That ends the arrivals here.
    #[inline]
    pub(super) fn record_arrival(&self, clock: u64) {
        self.last_arrival.store(clock, Ordering::Relaxed);
        self.last_busy.store(0, Ordering::Relaxed);
    }

    /// Requests one probe, unless probing is continuous. Returns whether it did.
    pub(super) fn request_probe(&self, clock: u64) -> bool {
        let is_needed = !self.is_busy(clock);
        if is_needed {
            self.lock().expedite();
        }
        is_needed
    }

    /// Whether it has just carried a packet for another sidecar.
    pub(super) fn in_use(&self, clock: u64) -> bool {
        is_within_use(self.last_sent.load(Ordering::Relaxed), clock)
    }

    /// Whether it needs continuous probing.
    pub(super) fn is_busy(&self, clock: u64) -> bool {
        is_within_use(self.last_busy.load(Ordering::Relaxed), clock)
    }

    /// Sets the interval for times without packets. `is_idle` describes the whole sidecar.
    pub(super) fn reschedule(&self, now: Instant, is_idle: bool) {
        let is_agreed = self.announced_idle.load(Ordering::Relaxed)
            && self.accepts_idle.load(Ordering::Relaxed);
        let mut path = self.lock();
        let interval = match self.peer {
            NextHopKind::Gateway => probe_schedule::for_gateway(&path, now, is_idle && is_agreed),
            NextHopKind::Direct { .. } => probe_schedule::for_direct(&path),
        };
        path.set_slow(interval);
    }

    /// Whether connections may still wait for packets that they sent here.
    pub(super) fn was_used_recently(&self, clock: u64) -> bool {
        let last = self.last_sent.load(Ordering::Relaxed);
        last != 0 && clock.saturating_sub(last) <= RECENT_USE_MS
    }

    /// Records the gateway's count of failovers, and returns whether it has changed.
    pub(super) fn has_new_failovers(&self, count: u8) -> bool {
        self.failovers.swap(count, Ordering::Relaxed) != count
    }

    /// Runs a closure on the path state and publishes the resulting liveness.
    pub(super) fn update<T>(&self, step: impl FnOnce(&mut PathState) -> T) -> T {
        let mut path = self.lock();
        let result = step(&mut path);
        self.alive.store(path.is_alive(), Ordering::Relaxed);
        result
    }

    /// Builds probe number `seq` and returns it with the key for its tag.
    pub(super) fn probe(
        &self,
        attached: &AttachedKeys,
        seq: u64,
        clock: u64,
        is_idle: bool,
    ) -> (Probe, [u8; 32]) {
        // a retransmission in a tunnel could take the rest of the lease
        let is_idle = is_idle && !self.is_direct() && self.tunnel.is_none();
        self.announced_idle.store(is_idle, Ordering::Relaxed);
        let attachment = &attached.attachment;
        let (scope, epoch_bits, key) = match self.peer {
            NextHopKind::Gateway => {
                (ProbeScope::Workload, attachment.probe_epoch_bits, attached.key)
            }
            NextHopKind::Direct { key, .. } => (ProbeScope::Direct, 0, key),
        };
        let (cookie, replies_lost) = {
            let path = self.lock();
            (path.cookie(), path.is_unanswered())
        };
        let cluster = attachment.cluster;
        let sender = attachment.workload.0;
        (
            Probe {
                scope,
                epoch_bits,
                cluster,
                sender,
                seq,
                cookie,
                in_use: self.in_use(clock),
                replies_lost,
                offers_return_path: false,
                wants_tunnel: false,
                has_udp: false,
                idle_interval_s: if is_idle { IDLE_PROBE_SECONDS } else { 0 },
            },
            key,
        )
    }

    /// Handles a verified probe reply. Also returns whether another probe is due immediately.
    pub(super) fn answer(
        &self,
        now: Instant,
        clock: u64,
        answer: &ProbeReply,
    ) -> (Option<PathTransition>, bool) {
        self.last_answer.store(clock, Ordering::Relaxed);
        self.accepts_idle.store(answer.accepts_idle_interval, Ordering::Relaxed);
        self.update(|path| {
            let change =
                path.on_answer(now, answer.seq, answer.state, answer.interval_ms, answer.cookie);
            (change, path.next_due(false).is_none())
        })
    }

    pub(super) fn status(&self, node: NodeId) -> GatewayPathStatus {
        let path = self.lock();
        GatewayPathStatus {
            node,
            addr: canonical(self.addr),
            over_tcp: self.tunnel.is_some(),
            alive: path.is_alive(),
            generation: path.generation(),
            cookie: path.cookie(),
            srtt: path.srtt(),
            loss: path.loss(),
            last_answer: path.last_answer(),
        }
    }

    pub(super) fn accepted_keys(&self) -> MutexGuard<'_, Vec<[u8; 32]>> {
        self.accepted_keys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, PathState> {
        self.path.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_within_use(packet_at: u64, clock: u64) -> bool {
    packet_at != 0 && clock.saturating_sub(packet_at) <= IN_USE_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hops_stay_in_use_briefly_and_report_the_first_packet() {
        let link = NextHop::new(NextHopKind::Gateway, "127.0.0.1:1".parse().unwrap());
        assert!(!link.in_use(1));
        assert!(link.touch(1, 200));
        assert!(!link.touch(50, 200) && link.in_use(150));
        assert!(!link.in_use(151) && link.touch(151, 200));
    }

    #[test]
    fn a_direct_path_is_probed_only_while_nothing_arrives() {
        let peer = NextHopKind::Direct { workload: WorkloadId(1), key: [0; 32] };
        let hop = NextHop::new(peer, "127.0.0.1:1".parse().unwrap());
        assert!(hop.touch(1000, 200) && hop.is_busy(1000));
        for clock in (1001..2000).step_by(25) {
            hop.record_arrival(clock);
            assert!(!hop.touch(clock + 24, 200) && !hop.is_busy(clock + 24));
            assert!(hop.in_use(clock + 24));
        }
        // a retransmission
        assert!(hop.touch(2030, 200) && hop.is_busy(2030));
    }

    #[test]
    fn a_single_small_packet_triggers_one_probe_and_a_second_one_more() {
        let hop = NextHop::new(NextHopKind::Gateway, "127.0.0.1:1".parse().unwrap());
        let start = Instant::now();
        let fast = ProbeTiming::default().fast;
        let probes = |step: u32| hop.update(|path| path.poll_probe(start + fast * step, false));
        assert_eq!((probes(0), probes(1)), (Some(1), None));
        assert!(hop.touch(1000, 50) && !hop.is_busy(1000));
        assert_eq!((probes(2), probes(3)), (Some(2), None));
        assert!(hop.touch(1090, 50) && hop.is_busy(1090));
    }
}
