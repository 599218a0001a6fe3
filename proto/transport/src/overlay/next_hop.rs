//! One way to send packets: an address of a gateway, or of a direct peer, with the state of its probes.

use super::{AttachedKeys, GatewayPathStatus};
use crate::path_liveness::{PathState, PathTransition, ProbeTiming};
use causeway_model::{NodeId, WorkloadId};
use causeway_wire::probe::{Probe, ProbeReply, ProbeScope};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A link counts as in use this long after a packet, in milliseconds: some round trips, so that a request and its answer's
/// acknowledgement are one use.
const IN_USE_MS: u64 = 100;
/// The interval of probes to direct peers that no packets go to: a sidecar may have a thousand of them, and the start of use
/// probes at once.
const DIRECT_IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// Who is at the other end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NextHopKind {
    Gateway,
    Direct { workload: WorkloadId, key: [u8; 32] },
}

pub(super) struct NextHop {
    pub(super) peer: NextHopKind,
    /// In the form of the socket's family.
    pub(super) addr: SocketAddr,
    path: Mutex<PathState>,
    /// What `path` says, for the senders, who take no lock.
    alive: AtomicBool,
    /// When a packet was sent last, on [`super::Inner::clock`]; 0 is never.
    last_sent: AtomicU64,
    /// When an answer came last, likewise.
    last_answer: AtomicU64,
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
            path: Mutex::new(PathState::new(timing)),
            alive: AtomicBool::new(false),
            last_sent: AtomicU64::new(0),
            last_answer: AtomicU64::new(0),
        }
    }

    #[inline]
    pub(super) fn is_alive(&self) -> bool {
        self.alive.load(Ordering::Relaxed)
    }

    pub(super) fn is_direct(&self) -> bool {
        matches!(self.peer, NextHopKind::Direct { .. })
    }

    /// For logs.
    pub(super) fn peer_name(&self) -> String {
        match self.peer {
            NextHopKind::Gateway => "gateway".to_owned(),
            NextHopKind::Direct { workload, .. } => format!("workload {workload}"),
        }
    }

    /// When it answered last, on the overlay's clock; 0 is never.
    pub(super) fn last_answer(&self) -> u64 {
        self.last_answer.load(Ordering::Relaxed)
    }

    /// Notes that a packet goes out; true when that begins a new use.
    #[inline]
    pub(super) fn touch(&self, clock: u64) -> bool {
        let last = self.last_sent.swap(clock, Ordering::Relaxed);
        last == 0 || clock.saturating_sub(last) > IN_USE_MS
    }

    pub(super) fn in_use(&self, clock: u64) -> bool {
        let last = self.last_sent.load(Ordering::Relaxed);
        last != 0 && clock.saturating_sub(last) <= IN_USE_MS
    }

    /// Runs `step` on the path state and publishes what comes out.
    pub(super) fn update<T>(&self, step: impl FnOnce(&mut PathState) -> T) -> T {
        let mut path = self.lock();
        let result = step(&mut path);
        self.alive.store(path.is_alive(), Ordering::Relaxed);
        result
    }

    /// The probe with sequence number `seq`, and the key of its tag.
    pub(super) fn probe(&self, attached: &AttachedKeys, seq: u64, in_use: bool) -> (Probe, [u8; 32]) {
        let attachment = &attached.attachment;
        let (scope, epoch_bits, key) = match self.peer {
            NextHopKind::Gateway => (ProbeScope::Workload, attachment.probe_epoch_bits, attached.key),
            NextHopKind::Direct { key, .. } => (ProbeScope::Direct, 0, key),
        };
        let (cookie, replies_lost) = {
            let path = self.lock();
            (path.cookie(), path.is_unanswered())
        };
        let (cluster, sender) = (attachment.cluster, attachment.workload.0);
        (Probe { scope, epoch_bits, cluster, sender, seq, cookie, in_use, replies_lost }, key)
    }

    /// Takes an answer whose tag was verified. Also says whether a probe is due at once.
    pub(super) fn answer(
        &self,
        now: Instant,
        clock: u64,
        answer: &ProbeReply,
    ) -> (Option<PathTransition>, bool) {
        self.last_answer.store(clock, Ordering::Relaxed);
        self.update(|path| {
            let change = path.on_answer(now, answer.seq, answer.state, answer.interval_ms, answer.cookie);
            (change, path.next_due(false).is_none())
        })
    }

    pub(super) fn status(&self, node: NodeId) -> GatewayPathStatus {
        let path = self.lock();
        GatewayPathStatus {
            node,
            addr: SocketAddr::new(self.addr.ip().to_canonical(), self.addr.port()),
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
    fn a_use_lasts_a_while_and_its_start_is_seen_once() {
        let link = NextHop::new(NextHopKind::Gateway, "127.0.0.1:1".parse().unwrap());
        assert!(!link.in_use(1));
        assert!(link.touch(1));
        assert!(!link.touch(50) && link.in_use(150));
        assert!(!link.in_use(151) && link.touch(151));
    }
}
