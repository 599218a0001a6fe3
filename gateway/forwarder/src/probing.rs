//! Replies to probes from sidecars and gateways.

use super::source::SourceClass;
use super::tables::ForwardingTables;
use causeway_model::{NodeId, WorkloadId};
use causeway_wire::mac_tag;
use causeway_wire::probe::{
    self, PADDED_PROBE_LEN, PROBE_LEN, Probe, ProbeReply, ProbeScope, ResponderState,
};
use std::net::SocketAddr;

/// A failure within this time after the last packet may have hit it, even on the longest paths.
pub(super) const RECENT_USE_MS: u64 = 500;

/// A probe that passed verification.
pub(super) struct VerifiedProbe {
    /// The reply to send, and the key for its tag.
    pub(super) reply: ProbeReply,
    pub(super) key: [u8; 32],
    /// The sender.
    pub(super) class: SourceClass,
    /// Whether the probe echoed the cookie, which validates its source address.
    pub(super) cookie_echoed: bool,
    /// Whether the sender reports that it receives no replies from this gateway.
    pub(super) misses_replies: bool,
    /// Whether the sender has traffic on this path.
    pub(super) in_use: bool,
    /// Whether the sender asks for a tunnel.
    pub(super) wants_tunnel: bool,
    /// Whether the sender uses this tunnel although UDP works.
    pub(super) has_udp: bool,
    /// The interval that the sender announces, in seconds.
    pub(super) idle_interval_s: u8,
}

/// What a reply reports besides the tables' state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ResponderStatus {
    pub(super) failovers: u8,
}

/// Verifies a probe. Returns `None` if it is malformed, the sender is unknown or the tag is
/// invalid.
pub(super) fn verify_probe(
    tables: &ForwardingTables,
    cookie_secret: &[u8; 32],
    datagram: &[u8; PROBE_LEN],
    from: SocketAddr,
    status: ResponderStatus,
) -> Option<VerifiedProbe> {
    let probe = Probe::decode(datagram)?;
    let (class, key) = sender(tables, &probe)?;
    if !probe::verify(datagram, &key) {
        return None;
    }
    let cookie = cookie(cookie_secret, from, &probe);
    let state = if tables.ready && !tables.draining {
        ResponderState::Ready
    } else {
        ResponderState::NotReady
    };
    let answer = ProbeReply {
        scope: probe.scope,
        state,
        interval_ms: 0,
        failovers: status.failovers,
        responder: tables.node.0,
        seq: probe.seq,
        cookie,
        accepts_padding: true,
        accepts_idle_interval: false,
        arrivals: None,
    };
    Some(VerifiedProbe {
        reply: answer,
        key,
        class,
        cookie_echoed: probe.cookie == cookie,
        misses_replies: probe.replies_lost,
        in_use: probe.in_use,
        wants_tunnel: probe.wants_tunnel,
        has_udp: probe.has_udp,
        idle_interval_s: probe.idle_interval_s,
    })
}

fn sender(tables: &ForwardingTables, probe: &Probe) -> Option<(SourceClass, [u8; 32])> {
    match probe.scope {
        ProbeScope::Workload if probe.cluster == tables.cluster => {
            let workload = WorkloadId(probe.sender);
            let key = probe::workload_key(tables.probe_key(probe.epoch_bits)?, workload);
            Some((SourceClass::Workload(workload), key))
        }
        ProbeScope::Sibling if probe.cluster == tables.cluster => {
            let node = NodeId(probe.sender);
            Some((
                SourceClass::Sibling(node),
                probe::gateway_key(tables.probe_key(probe.epoch_bits)?, node),
            ))
        }
        ProbeScope::Link => {
            let cluster = probe.cluster;
            let node = NodeId(probe.sender);
            let (key, nodes) = tables.link_keys.get(&cluster)?;
            nodes
                .contains(&node)
                .then(|| (SourceClass::Link(cluster, node), probe::link_key(key, cluster, node)))
        }
        _ => None,
    }
}

fn cookie(secret: &[u8; 32], from: SocketAddr, probe: &Probe) -> [u8; 16] {
    let ip = match from.ip().to_canonical() {
        std::net::IpAddr::V4(v4) => v4.to_ipv6_mapped().octets(),
        std::net::IpAddr::V6(v6) => v6.octets(),
    };
    let scope =
        [u8::from(probe.scope == ProbeScope::Workload), u8::from(probe.scope == ProbeScope::Link)];
    let parts: [&[u8]; 5] = [
        &ip,
        &from.port().to_be_bytes(),
        &probe.sender.to_be_bytes(),
        &probe.cluster.get().to_be_bytes(),
        &scope,
    ];
    let mut cookie = [0; 16];
    cookie.copy_from_slice(&mac_tag(secret, &parts)[..16]);
    cookie
}

/// Throttles sidecars and gateways separately, so that many sidecars do not slow down the failover
/// between gateways.
pub(super) struct ProbeThrottles {
    sidecars: ProbeThrottle,
    gateways: ProbeThrottle,
}

impl ProbeThrottles {
    pub(super) fn new() -> Self {
        Self { sidecars: ProbeThrottle::new(), gateways: ProbeThrottle::new() }
    }

    /// [`ProbeThrottle::interval`] for a sender of `class`.
    pub(super) fn interval(&self, class: SourceClass) -> u32 {
        match class {
            SourceClass::Workload(_) => self.sidecars.interval(),
            _ => self.gateways.interval(),
        }
    }

    /// [`ProbeThrottle::record_reply`] for a sender of `class`.
    pub(super) fn record_reply(&mut self, class: SourceClass, in_use: bool, now_ms: u64) {
        match class {
            SourceClass::Workload(_) if in_use => self.sidecars.record_reply(now_ms),
            // An unused path is already probed at the longest interval.
            SourceClass::Workload(_) => self.sidecars.advance(now_ms),
            _ => self.gateways.record_reply(now_ms),
        }
    }
}

/// Measures the probe reply rate and requests a probe interval that keeps replies under 5 % of a
/// core.
pub(super) struct ProbeThrottle {
    window_start_ms: u64,
    replies: u64,
    requested_interval_ms: u64,
}

impl ProbeThrottle {
    /// 5 % of a core at 3 microseconds per reply.
    const MAX_REPLIES_PER_SECOND: u64 = 16_000;
    const MIN_INTERVAL_MS: u64 = 20;
    const MAX_INTERVAL_MS: u64 = 500;

    pub(super) fn new() -> Self {
        Self { window_start_ms: 0, replies: 0, requested_interval_ms: Self::MIN_INTERVAL_MS }
    }

    /// The probe interval to request, in milliseconds; 0 lets the sender choose.
    pub(super) fn interval(&self) -> u32 {
        if self.requested_interval_ms <= Self::MIN_INTERVAL_MS {
            0
        } else {
            u32::try_from(self.requested_interval_ms).unwrap_or(0)
        }
    }

    /// Counts a reply. Call this only for known senders with a validated address, so that nobody
    /// else can slow down probing.
    pub(super) fn record_reply(&mut self, now_ms: u64) {
        self.replies += 1;
        self.advance(now_ms);
    }

    fn advance(&mut self, now_ms: u64) {
        let elapsed = now_ms.saturating_sub(self.window_start_ms);
        if elapsed >= 1000 {
            let rate = self.replies * 1000 / elapsed;
            self.requested_interval_ms = (self.requested_interval_ms * rate
                / Self::MAX_REPLIES_PER_SECOND)
                .clamp(Self::MIN_INTERVAL_MS, Self::MAX_INTERVAL_MS);
            self.window_start_ms = now_ms;
            self.replies = 0;
        }
    }
}

/// Pads a probe or a reply to full size.
pub(super) fn padded(probe: &[u8; PROBE_LEN]) -> [u8; PADDED_PROBE_LEN] {
    let mut datagram = [0; PADDED_PROBE_LEN];
    datagram[..PROBE_LEN].copy_from_slice(probe);
    datagram
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_linked_cluster_may_probe_as_its_known_gateways_only() {
        use super::super::source::SourceLimits;
        use super::super::tables::{ForwarderInputs, ForwarderParams, LinkRoute};
        use causeway_model::ClusterId;
        let [own, peer] = [1, 2].map(|id| ClusterId::new(id).unwrap());
        let fixed = ForwarderParams {
            cluster: own,
            node: NodeId(1),
            ports: 1,
            limits: SourceLimits::default(),
        };
        let mut inputs = ForwarderInputs::new(&fixed);
        let nodes = [NodeId(7)].into_iter().collect();
        let link = LinkRoute { key: [5; 32], gateways: Vec::new(), nodes };
        inputs.set_gateways([(peer, link)].into_iter().collect(), Default::default());
        let tables = ForwardingTables::build(&fixed, &inputs, None);
        let from = "127.0.0.1:9".parse().unwrap();
        let probe = |node: u64, cookie| {
            let scope = ProbeScope::Link;
            let probe = Probe {
                scope,
                epoch_bits: 0,
                cluster: peer,
                sender: node,
                seq: 1,
                cookie,
                in_use: true,
                replies_lost: false,
                offers_return_path: false,
                wants_tunnel: false,
                has_udp: false,
                idle_interval_s: 0,
            };
            probe.encode(&probe::link_key(&[5; 32], peer, NodeId(node)))
        };
        let first =
            verify_probe(&tables, &[3; 32], &probe(7, [0; 16]), from, ResponderStatus::default())
                .unwrap();
        assert!(!first.cookie_echoed, "nobody is admitted before the cookie came back");
        let answer = first.reply;
        assert_eq!(answer.state, ResponderState::NotReady);
        let second = verify_probe(
            &tables,
            &[3; 32],
            &probe(7, answer.cookie),
            from,
            ResponderStatus::default(),
        )
        .unwrap();
        assert!(second.cookie_echoed);
        let elsewhere = verify_probe(
            &tables,
            &[3; 32],
            &probe(7, answer.cookie),
            "127.0.0.1:10".parse().unwrap(),
            ResponderStatus::default(),
        )
        .unwrap();
        assert!(!elsewhere.cookie_echoed, "a cookie is worth nothing from another address");
        assert!(
            verify_probe(&tables, &[3; 32], &probe(8, [0; 16]), from, ResponderStatus::default())
                .is_none(),
            "no such gateway"
        );
        let mut forged = probe(7, answer.cookie);
        forged[20] ^= 1;
        assert!(
            verify_probe(&tables, &[3; 32], &forged, from, ResponderStatus::default()).is_none(),
            "a tag that is wrong"
        );
    }

    #[test]
    fn the_probe_interval_adapts_to_load() {
        let mut pace = ProbeThrottle::new();
        let mut asked = 0;
        for i in 0..64_000u64 {
            pace.record_reply(i / 32);
            asked = pace.interval();
        }
        assert!((35..=45).contains(&asked), "32,000 a second are twice the limit: {asked}");
        for i in 0..100u64 {
            pace.record_reply(3000 + i * 100);
            asked = pace.interval();
        }
        assert_eq!(asked, 0);
    }

    #[test]
    fn only_sidecars_with_traffic_slow_down_probes_and_only_those_of_sidecars() {
        let sidecar = SourceClass::Workload(WorkloadId(1));
        let mut throttles = ProbeThrottles::new();
        for (phase, in_use, expected) in [(0, false, 0), (1, true, 500), (2, false, 0)] {
            // 20,000 replies per second for 20 s
            for reply in 0..400_000_u64 {
                throttles.record_reply(sidecar, in_use, phase * 20_000 + reply / 20);
            }
            assert_eq!(throttles.interval(sidecar), expected, "phase {phase}");
            assert_eq!(throttles.interval(SourceClass::Sibling(NodeId(2))), 0);
        }
    }
}
