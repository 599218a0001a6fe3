//! Selects which gateways of a linked cluster to dial. No I/O.

use causeway_model::NodeId;
use causeway_wire::cid::rendezvous;
use std::time::Instant;

/// Whether a gateway can be dialed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DialStatus {
    /// It can be dialed now.
    Idle,
    /// A dial is in progress, or its connection is open.
    Busy,
    /// Backing off until this time.
    BackingOff(Instant),
}

/// A gateway of a linked cluster.
#[derive(Clone, Debug)]
pub(super) struct DialCandidate {
    pub(super) node: NodeId,
    /// Whether a connection is open, whichever side dialed.
    pub(super) connected: bool,
    pub(super) status: DialStatus,
}

impl DialCandidate {
    /// Whether it has no connection, and can be dialed at `now`.
    pub(super) fn may_dial(&self, now: Instant) -> bool {
        match self.status {
            DialStatus::Idle => !self.connected,
            DialStatus::BackingOff(until) => !self.connected && until <= now,
            DialStatus::Busy => false,
        }
    }
}

/// The gateways that `own` should dial to get from `connected` to `wanted` connections.
///
/// Each gateway has its own preference order, which spreads connections across the peer's gateways.
/// A dial in progress counts as a connection, and gateways in backoff are skipped.
pub(super) fn select_gateways(
    own: NodeId,
    wanted: usize,
    connected: usize,
    candidates: &[DialCandidate],
    now: Instant,
) -> Vec<NodeId> {
    let dialing =
        candidates.iter().filter(|c| c.status == DialStatus::Busy && !c.connected).count();
    let lacking = wanted.min(candidates.len()).saturating_sub(connected + dialing);
    let mut nodes: Vec<NodeId> =
        candidates.iter().filter(|c| c.may_dial(now)).map(|c| c.node).collect();
    nodes.sort_by_key(|node| std::cmp::Reverse((rendezvous(own.0, node.0), *node)));
    nodes.truncate(lacking);
    nodes
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use std::time::Duration;

    fn free(node: u64) -> DialCandidate {
        DialCandidate { node: NodeId(node), connected: false, status: DialStatus::Idle }
    }

    #[test]
    fn each_gateway_dials_two_in_its_own_order() {
        let now = Instant::now();
        let candidates: Vec<DialCandidate> = (1..=5).map(free).collect();
        let mut calls: BTreeMap<NodeId, usize> = BTreeMap::new();
        for own in 1..=500 {
            let chosen = select_gateways(NodeId(own), 2, 0, &candidates, now);
            assert_eq!(chosen.len(), 2);
            assert_eq!(chosen, select_gateways(NodeId(own), 2, 0, &candidates, now));
            chosen.into_iter().for_each(|node| *calls.entry(node).or_default() += 1);
        }
        assert!(calls.values().all(|count| (150..250).contains(count)), "{calls:?}");
    }

    #[test]
    fn a_gateway_in_backoff_is_skipped_until_it_ends() {
        let now = Instant::now();
        let mut candidates: Vec<DialCandidate> = (1..=3).map(free).collect();
        let order = select_gateways(NodeId(9), 3, 0, &candidates, now);
        let until = now + Duration::from_secs(1);
        for candidate in &mut candidates {
            if candidate.node == order[0] {
                candidate.status = DialStatus::BackingOff(until);
            }
        }
        assert_eq!(select_gateways(NodeId(9), 2, 0, &candidates, now), order[1..]);
        assert_eq!(select_gateways(NodeId(9), 2, 0, &candidates, until), order[..2]);
    }

    #[test]
    fn a_single_gateway_is_dialed_once() {
        let now = Instant::now();
        assert_eq!(select_gateways(NodeId(1), 2, 0, &[free(7)], now), [NodeId(7)]);
        let busy = DialCandidate { status: DialStatus::Busy, ..free(7) };
        assert!(select_gateways(NodeId(1), 2, 0, &[busy], now).is_empty());
        let called_us = DialCandidate { connected: true, ..free(7) };
        assert!(select_gateways(NodeId(1), 2, 1, &[called_us], now).is_empty());
        assert!(select_gateways(NodeId(1), 2, 0, &[], now).is_empty());
    }

    /// Whether `calls` has two gateway pairs that share no gateway.
    fn independent(calls: &[(u64, u64)]) -> bool {
        calls.iter().any(|a| calls.iter().any(|b| a.0 != b.0 && a.1 != b.1))
    }

    /// Each local gateway dials two peer gateways. With three gateways per side and any node ids,
    /// two disjoint pairs connect. That also holds after either side loses a gateway and the rest
    /// redial.
    #[test]
    fn two_disjoint_pairs_connect_and_reconnect() {
        let now = Instant::now();
        let calls = |own: &[u64], peers: &[u64]| -> Vec<(u64, u64)> {
            let candidates: Vec<DialCandidate> = peers.iter().copied().map(free).collect();
            let of = |own: &u64| {
                select_gateways(NodeId(*own), 2, 0, &candidates, now)
                    .into_iter()
                    .map(move |peer| peer.0)
            };
            own.iter().flat_map(|own| of(own).map(move |peer| (*own, peer))).collect()
        };
        for round in 0..200 {
            let [own, peers] =
                [1, 1000].map(|base| [base, base + 1, base + 2].map(|node| node * (round + 1)));
            assert!(independent(&calls(&own, &peers)), "{own:?} {peers:?}");
            for gone in 0..3 {
                let but = |nodes: &[u64; 3]| {
                    nodes
                        .iter()
                        .enumerate()
                        .filter(|(place, _)| *place != gone)
                        .map(|(_, node)| *node)
                        .collect::<Vec<_>>()
                };
                assert!(independent(&calls(&but(&own), &peers)), "{own:?} {peers:?} {gone}");
                assert!(independent(&calls(&own, &but(&peers))), "{own:?} {peers:?} {gone}");
            }
        }
    }

    proptest! {
        #[test]
        fn connections_and_dials_never_exceed_the_target(
            states in proptest::collection::vec(0u8..5, 0..10), own: u64, wanted in 0usize..5
        ) {
            let now = Instant::now();
            let later = now + Duration::from_millis(1);
            let candidate = |(state, node): (&u8, u64)| match state {
                0 => free(node),
                1 => DialCandidate { status: DialStatus::Busy, ..free(node) },
                2 => DialCandidate { status: DialStatus::Busy, connected: true, ..free(node) },
                3 => DialCandidate { status: DialStatus::BackingOff(later), ..free(node) },
                _ => DialCandidate { connected: true, ..free(node) },
            };
            let candidates: Vec<DialCandidate> = states.iter().zip(1..).map(candidate).collect();
            let connected = candidates.iter().filter(|c| c.connected).count();
            let busy = candidates.iter().filter(
                |c| c.status == DialStatus::Busy && !c.connected
            ).count();
            let able = candidates.iter().filter(
                |c| c.status == DialStatus::Idle && !c.connected
            ).count();
            let chosen = select_gateways(NodeId(own), wanted, connected, &candidates, now);
            prop_assert_eq!(
                chosen.len(),
                wanted.min(candidates.len()).saturating_sub(connected + busy).min(able)
            );
            for node in chosen {
                prop_assert!(
                    candidates.iter().any(
                        |c| c.node == node && c.status == DialStatus::Idle && !c.connected
                    )
                );
            }
        }
    }
}
