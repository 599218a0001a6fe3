//! A next hop for packets: the address of a gateway or direct peer, with its probe state.

use super::{AttachedKeys, GatewayPathStatus};
use crate::path_liveness::{PathState, PathTransition, ProbeTiming};
use crate::tunnel::Tunnel;
use crate::udp::canonical;
use causeway_model::{NodeId, WorkloadId};
use causeway_wire::probe::{Probe, ProbeReply, ProbeScope};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long a hop counts as in use after a packet, in milliseconds. Several RTTs, so that a request
/// and the ACK of its response count as one use.
const IN_USE_MS: u64 = 100;
/// Covers the pauses between a connection's retransmissions in the first seconds of an outage.
const RECENT_USE_MS: u64 = 2_000;
/// Probe interval for idle direct peers. A sidecar may have a thousand of them, and new traffic
/// triggers a probe immediately.
const DIRECT_IDLE_INTERVAL: Duration = Duration::from_secs(2);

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
    /// A lock-free copy of the liveness in `path`, for senders.
    alive: AtomicBool,
    /// When the last packet was sent, on [`super::Inner::clock`]. Zero means never.
    last_sent: AtomicU64,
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
        let mut timing = ProbeTiming::default();
        if matches!(peer, NextHopKind::Direct { .. }) {
            timing.slow = DIRECT_IDLE_INTERVAL;
        }
        Self {
            peer,
            addr,
            tunnel: None,
            path: Mutex::new(PathState::new(timing)),
            alive: AtomicBool::new(false),
            last_sent: AtomicU64::new(0),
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

    /// Records an outgoing packet. Returns whether the hop was idle before.
    #[inline]
    pub(super) fn touch(&self, clock: u64) -> bool {
        let last = self.last_sent.swap(clock, Ordering::Relaxed);
        last == 0 || clock.saturating_sub(last) > IN_USE_MS
    }

    pub(super) fn in_use(&self, clock: u64) -> bool {
        let last = self.last_sent.load(Ordering::Relaxed);
        last != 0 && clock.saturating_sub(last) <= IN_USE_MS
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
        in_use: bool,
    ) -> (Probe, [u8; 32]) {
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
        let (cluster, sender) = (attachment.cluster, attachment.workload.0);
        (
            Probe {
                scope,
                epoch_bits,
                cluster,
                sender,
                seq,
                cookie,
                in_use,
                replies_lost,
                offers_return_path: false,
                wants_tunnel: false,
                has_udp: false,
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

    fn lock(&self) -> MutexGuard<'_, PathState> {
        self.path.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hops_stay_in_use_briefly_and_report_the_first_packet() {
        let link = NextHop::new(NextHopKind::Gateway, "127.0.0.1:1".parse().unwrap());
        assert!(!link.in_use(1));
        assert!(link.touch(1));
        assert!(!link.touch(50) && link.in_use(150));
        assert!(!link.in_use(151) && link.touch(151));
    }
}
