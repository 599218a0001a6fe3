//! Samples the outbound QUIC connections: RTT, recent loss, congestion window and MTU.

use crate::peer::{PeerConnection, valid_until};
use causeway_identity::MAX_CLOCK_SKEW;
use causeway_model::TrustDomain;
use causeway_runtime::clock::unix_secs;
use causeway_transport::{ConnectionStats, congestion_window};
use causeway_wire::telemetry::PeerPathStatus;
use rustc_hash::FxHashMap;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;

/// The number of samples that recent values are computed over.
const WINDOW_SAMPLES: usize = 4;
/// The largest datagram size of a connection whose MTU discovery has found nothing, in bytes.
const UNDISCOVERED_MTU: u16 = 1213;
/// Lost packets with this average size are full ones, in bytes.
const FULL_PACKET: u64 = 1100;
/// Fewer lost packets say nothing about the MTU.
const MIN_LOST_PACKETS: u64 = 4;

/// The counters of a connection, or their increase.
#[derive(Clone, Copy, Debug, Default)]
struct PathCounters {
    sent: u64,
    sent_bytes: u64,
    lost: u64,
    lost_bytes: u64,
    received: u64,
}

impl PathCounters {
    fn of(stats: &ConnectionStats) -> Self {
        Self {
            sent: stats.path.sent_packets,
            sent_bytes: stats.udp_tx.bytes,
            lost: stats.path.lost_packets,
            lost_bytes: stats.path.lost_bytes,
            received: stats.udp_rx.datagrams,
        }
    }

    fn since(self, before: Self) -> Self {
        Self {
            sent: self.sent.saturating_sub(before.sent),
            sent_bytes: self.sent_bytes.saturating_sub(before.sent_bytes),
            lost: self.lost.saturating_sub(before.lost),
            lost_bytes: self.lost_bytes.saturating_sub(before.lost_bytes),
            received: self.received.saturating_sub(before.received),
        }
    }

    fn loss_per_mille(self) -> u16 {
        let loss = self.lost.saturating_mul(1000).checked_div(self.sent).unwrap_or(0);
        u16::try_from(loss.min(1000)).unwrap_or(1000)
    }

    /// Whether the peer is heard, but nearly all bytes are lost, in full packets.
    fn loses_full_packets(self) -> bool {
        self.received > 0
            && self.lost >= MIN_LOST_PACKETS
            && self.lost_bytes / self.lost >= FULL_PACKET
            && self.lost_bytes >= self.sent_bytes / 4 * 3
    }
}

/// What is kept of a connection between samples.
struct PathHistory {
    /// Oldest first.
    samples: VecDeque<PathCounters>,
    /// Expiry of the peer's certificate, in Unix seconds.
    peer_expires_at: u64,
}

/// The condition of one connection.
pub(super) struct PathSample {
    pub(super) status: PeerPathStatus,
    /// The trust domain of the peer's cluster.
    pub(super) domain: TrustDomain,
    /// Whether the path drops even the smallest full packets that QUIC can use.
    pub(super) is_mtu_too_small: bool,
    /// Packets sent and received recently.
    packets: u64,
}

/// Samples connections, and remembers those that are open.
#[derive(Default)]
pub(super) struct PathSampler(FxHashMap<usize, PathHistory>);

impl PathSampler {
    /// Samples each of `peers` once. Returns the busiest first.
    pub(super) fn sample(
        &mut self,
        peers: &[Arc<PeerConnection>],
        is_direct: impl Fn(&PeerConnection) -> bool,
    ) -> Vec<PathSample> {
        let mut before = std::mem::take(&mut self.0);
        let mut found = Vec::new();
        for peer in peers {
            let id = peer.connection.stable_id();
            self.0.entry(id).or_insert_with(|| {
                let mut history = before.remove(&id).unwrap_or_else(|| PathHistory::new(peer));
                found.push(history.sample(peer, is_direct(peer)));
                history
            });
        }
        found.sort_by_key(|path| Reverse(path.packets));
        found
    }
}

impl PathHistory {
    fn new(peer: &PeerConnection) -> Self {
        let until = unix_secs(valid_until(&peer.connection));
        Self {
            samples: VecDeque::from([PathCounters::default()]),
            peer_expires_at: until.saturating_sub(MAX_CLOCK_SKEW.as_secs()),
        }
    }

    fn sample(&mut self, peer: &PeerConnection, is_direct: bool) -> PathSample {
        let stats = peer.connection.stats();
        if self.samples.len() == WINDOW_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(PathCounters::of(&stats));
        let recent = PathCounters::of(&stats).since(self.samples[0]);
        let mtu = stats.path.current_mtu;
        PathSample {
            status: PeerPathStatus {
                cluster: peer.cluster,
                endpoint: peer.instance,
                is_direct,
                rtt_us: u32::try_from(stats.path.rtt.as_micros()).unwrap_or(u32::MAX),
                loss_per_mille: recent.loss_per_mille(),
                congestion_window: congestion_window(&peer.connection),
                mtu,
                peer_expires_at: self.peer_expires_at,
            },
            domain: peer.identity.trust_domain().clone(),
            is_mtu_too_small: mtu <= UNDISCOVERED_MTU && recent.loses_full_packets(),
            packets: recent.sent + recent.received,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_loss_of_nearly_all_full_packets_points_to_the_mtu() {
        let too_large = PathCounters {
            sent: 30,
            sent_bytes: 25_000,
            lost: 20,
            lost_bytes: 24_000,
            received: 5,
        };
        assert!(too_large.loses_full_packets());
        assert_eq!(too_large.loss_per_mille(), 666);
        let outage = PathCounters { received: 0, ..too_large };
        let congestion = PathCounters { sent: 100, sent_bytes: 120_000, ..too_large };
        let small = PathCounters { sent_bytes: 2_500, lost_bytes: 2_400, ..too_large };
        for other in [outage, congestion, small, PathCounters::default()] {
            assert!(!other.loses_full_packets(), "{other:?}");
        }
    }
}
