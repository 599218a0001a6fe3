//! Packet sources and their rate limits.

use causeway_model::{ClusterId, NodeId, WorkloadId};
use causeway_transport::forward::SendAddress;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The owner of a source address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SourceClass {
    /// A sidecar of this cluster.
    Workload(WorkloadId),
    /// A gateway of this cluster.
    Sibling(NodeId),
    /// A gateway of a linked cluster.
    Link(ClusterId, NodeId),
    /// The peer of an authenticated control connection.
    Control,
}

/// Per-source probe limit: twice what the shortest probe interval needs.
const MAX_PROBES_PER_SECOND: u64 = 200;

/// The same for a listener, which probes up to eight return paths from one address.
const MAX_RETURN_PROBES_PER_SECOND: u64 = 8 * MAX_PROBES_PER_SECOND;

/// How long an idle sidecar counts as seen after a probe. It makes up for part of the longer
/// interval, and still lets the lease end within 2 s.
const IDLE_GRACE_MS: u64 = 150;

/// Per-source packet and handshake rate limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceLimits {
    /// Packets per second from a sidecar.
    pub workload_packets: u64,
    /// Handshakes per second from a sidecar.
    pub workload_handshakes: u64,
    /// Packets per second from one port of another gateway.
    pub gateway_packets: u64,
    /// Handshakes per second from one port of another gateway.
    pub gateway_handshakes: u64,
    /// Packets per second from an address that is not admitted, such as one that is joining or
    /// linking.
    pub unknown_packets: u64,
    /// Handshakes per second from an address that is not admitted.
    pub unknown_handshakes: u64,
}

impl Default for SourceLimits {
    fn default() -> Self {
        Self {
            workload_packets: 1_000_000,
            workload_handshakes: 5_000,
            gateway_packets: 4_000_000,
            gateway_handshakes: 50_000,
            unknown_packets: 2_000,
            unknown_handshakes: 200,
        }
    }
}

/// A lock-free rate limiter: the generic cell rate algorithm (ITU-T I.371) on one atomic, with a
/// 250 ms burst. It is approximate: two racing threads may both pass.
#[derive(Debug)]
pub(super) struct AtomicRateLimiter {
    cost_ns: u64,
    burst_ns: u64,
    /// When the bucket would be full again, in nanoseconds since the forwarder started.
    full_at: AtomicU64,
}

impl AtomicRateLimiter {
    const BURST_NS: u64 = 250_000_000;

    pub(super) fn new(per_second: u64) -> Self {
        let cost_ns = 1_000_000_000 / per_second.clamp(1, 1_000_000_000);
        Self { cost_ns, burst_ns: Self::BURST_NS.max(cost_ns), full_at: AtomicU64::new(0) }
    }

    /// Acquires `count` tokens at `now_ns`, all or none.
    #[inline]
    pub(super) fn try_acquire(&self, now_ns: u64, count: u64) -> bool {
        let start = self.full_at.load(Relaxed).max(now_ns);
        if start - now_ns > self.burst_ns {
            return false;
        }
        self.full_at.store(start + count.saturating_mul(self.cost_ns), Relaxed);
        true
    }
}

/// Where a source's probes arrive. Packets for it leave from there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ProbeArrival {
    /// The index of the listen address.
    pub listener: usize,
    /// The address that was called, if the listener has a wildcard.
    pub local_ip: Option<IpAddr>,
    pub path: ReturnPathRole,
}

impl ProbeArrival {
    /// How to address a packet for the source at `addr`.
    pub(super) fn reply_to(self, addr: SocketAddr) -> SendAddress {
        SendAddress { addr, source: self.local_ip }
    }
}

/// How the path on which a probe arrives relates to return paths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ReturnPathRole {
    /// To a listener, or through a tunnel.
    #[default]
    Plain,
    /// To a listener, from a port that can be a return path. The kernel gives its packets to one
    /// thread.
    WithReturn { thread: usize },
    /// To one of this gateway's source ports, as the sender's return path.
    Return,
}

/// An admitted source address.
#[derive(Debug)]
pub(super) struct AdmittedSource {
    /// The address.
    pub addr: SocketAddr,
    /// The owner of the address.
    pub class: SourceClass,
    pub arrival: ProbeArrival,
    /// When a probe last showed that `arrival` works. A source may probe several addresses.
    pub confirmed_ms: AtomicU64,
    /// When a probe last asked for a tunnel.
    pub tunnel_wanted_ms: AtomicU64,
    /// Whether it is a tunnel whose other end reaches this cluster over UDP too.
    pub has_udp: AtomicBool,
    /// When it was admitted.
    pub admitted_ms: u64,
    /// When the source was last seen, in milliseconds since the forwarder started.
    pub last_seen_ms: AtomicU64,
    /// The interval that its last probe announced, or 0.
    pub idle_interval_ms: AtomicU64,
    /// Whether packets to the source are probably lost: it is idle or reports that it receives no
    /// replies.
    pub suspect: AtomicBool,
    pub(super) packets: AtomicRateLimiter,
    pub(super) handshakes: AtomicRateLimiter,
    pub(super) probes: AtomicRateLimiter,
}

impl AdmittedSource {
    /// Until when a sidecar counts as seen. May be in the future.
    pub(super) fn seen_until_ms(&self) -> u64 {
        self.last_seen_ms.load(Relaxed) + self.idle_interval_ms.load(Relaxed).min(IDLE_GRACE_MS)
    }

    pub(super) fn new(
        addr: SocketAddr,
        class: SourceClass,
        arrival: ProbeArrival,
        now_ms: u64,
        limits: &SourceLimits,
    ) -> Self {
        let (packets, handshakes) = match class {
            SourceClass::Workload(_) => (limits.workload_packets, limits.workload_handshakes),
            SourceClass::Sibling(_) | SourceClass::Link(..) => {
                (limits.gateway_packets, limits.gateway_handshakes)
            }
            SourceClass::Control => (limits.gateway_packets, limits.unknown_handshakes),
        };
        Self {
            addr,
            class,
            arrival,
            confirmed_ms: AtomicU64::new(now_ms),
            tunnel_wanted_ms: AtomicU64::new(0),
            has_udp: AtomicBool::new(false),
            admitted_ms: now_ms,
            last_seen_ms: AtomicU64::new(now_ms),
            idle_interval_ms: AtomicU64::new(0),
            suspect: AtomicBool::new(false),
            packets: AtomicRateLimiter::new(packets),
            handshakes: AtomicRateLimiter::new(handshakes),
            probes: AtomicRateLimiter::new(match arrival.path {
                ReturnPathRole::Return => MAX_RETURN_PROBES_PER_SECOND,
                _ => MAX_PROBES_PER_SECOND,
            }),
        }
    }
}

/// Rate limits for addresses that are not admitted. Indexed by a hash of the IP address, so memory
/// use is fixed.
#[derive(Debug)]
pub(super) struct UnknownSourceLimiter {
    seed: u64,
    cells: Box<[(AtomicRateLimiter, AtomicRateLimiter)]>,
}

impl UnknownSourceLimiter {
    const CELLS: usize = 1024;

    pub(super) fn new(seed: u64, limits: &SourceLimits) -> Self {
        let cell = |_| {
            (
                AtomicRateLimiter::new(limits.unknown_packets),
                AtomicRateLimiter::new(limits.unknown_handshakes),
            )
        };
        Self { seed, cells: (0..Self::CELLS).map(cell).collect() }
    }

    /// The packet and handshake limiters for `addr`.
    pub(super) fn limiters(&self, addr: SocketAddr) -> &(AtomicRateLimiter, AtomicRateLimiter) {
        let ip = addr.ip().to_canonical();
        let key = match ip {
            IpAddr::V4(v4) => u64::from(v4.to_bits()),
            // use the prefix, because one host can own a whole /64
            IpAddr::V6(v6) => u64::try_from(v6.to_bits() >> 64).unwrap_or(0),
        };
        let hash = causeway_wire::cid::rendezvous(self.seed, key);
        let index = usize::try_from(hash % self.cells.len() as u64).unwrap_or(0);
        &self.cells[index]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limiter_allows_a_burst_and_then_the_steady_rate() {
        let rate = AtomicRateLimiter::new(100);
        let second = 1_000_000_000;
        let start = 5 * second;
        let burst = (0..1000).take_while(|_| rate.try_acquire(start, 1)).count();
        assert!((25..=27).contains(&burst), "{burst}");
        let later = (1..=1000).filter(|i| rate.try_acquire(start + i * second / 1000, 1)).count();
        assert!((98..=102).contains(&later), "{later}");
    }

    #[test]
    fn unknown_sources_of_one_network_share_a_limit() {
        let strangers = UnknownSourceLimiter::new(7, &SourceLimits::default());
        let [a, b, c] = ["10.0.0.1:1", "10.0.0.1:2", "10.0.0.2:1"].map(|s| s.parse().unwrap());
        assert!(std::ptr::eq(strangers.limiters(a), strangers.limiters(b)));
        assert!(!std::ptr::eq(strangers.limiters(a), strangers.limiters(c)));
        let [d, e] = ["[2001:db8::1]:1", "[2001:db8::2]:9"].map(|s| s.parse().unwrap());
        assert!(std::ptr::eq(strangers.limiters(d), strangers.limiters(e)));
    }
}
