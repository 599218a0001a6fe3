//! Selects the gateways to keep control connections to. Pure.
//!
//! Prefers the nearest responsive gateways. Rendezvous hashing on the workload id breaks ties,
//! which spreads sidecars over the gateways. A working session is closed only after its replacement
//! is ready.
//!
//! The gateway that a packet takes is chosen separately, in `gateway_selection` of
//! `causeway-transport`.

use super::reconnect_jitter::failback_delay;
use causeway_model::{NodeId, WorkloadId};
use causeway_wire::cid::rendezvous;
use std::cmp::Reverse;
use std::time::Duration;

/// Maximum number of concurrent sessions, including those being replaced.
pub(super) const MAX_SESSIONS: usize = 5;
/// How long to keep a session with an unresponsive gateway in case it recovers.
pub(super) const UNRESPONSIVE_GRACE: Duration = Duration::from_secs(5);

/// The current status of a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SessionCandidate {
    pub(super) node: NodeId,
    /// Its [`causeway_model::Locality::distance`] from this sidecar.
    pub(super) distance: u8,
    /// Whether it responds to probes.
    pub(super) alive: bool,
    /// Time since `alive` last changed.
    pub(super) since: Duration,
    /// Whether it is in backoff after a failure, or is draining and due to be left.
    pub(super) blocked: bool,
}

/// A session that is open or opening.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ExistingSession {
    pub(super) node: NodeId,
    /// Whether the gateway has responded to the registration.
    pub(super) ready: bool,
}

/// The sessions to start and stop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SessionPlan {
    pub(super) start: Vec<NodeId>,
    pub(super) stop: Vec<NodeId>,
}

/// Plans the changes needed to have sessions with the `count` best gateways.
pub(super) fn plan_sessions(
    workload: WorkloadId,
    count: usize,
    candidates: &[SessionCandidate],
    existing: &[ExistingSession],
) -> SessionPlan {
    let has = |node: NodeId| existing.iter().find(|existing| existing.node == node);
    let mut usable: Vec<&SessionCandidate> =
        candidates.iter().filter(|c| c.alive && !c.blocked).collect();
    usable.sort_by_key(|c| {
        let newcomer = has(c.node).is_none() && c.since < failback_delay(workload, c.node);
        (newcomer, c.distance, Reverse(rendezvous(workload.0, c.node.0)), c.node)
    });
    usable.truncate(count);
    let wanted: Vec<NodeId> = usable.iter().map(|c| c.node).collect();
    let room = MAX_SESSIONS.saturating_sub(existing.len());
    let start: Vec<NodeId> =
        wanted.iter().copied().filter(|&node| has(node).is_none()).take(room).collect();
    let all_ready = !wanted.is_empty()
        && wanted.iter().all(|&node| has(node).is_some_and(|existing| existing.ready));
    let given_up = |node: NodeId| match candidates.iter().find(|c| c.node == node) {
        Some(c) => c.alive || c.since >= UNRESPONSIVE_GRACE,
        // no longer a gateway of the cluster
        None => true,
    };
    let stop = existing
        .iter()
        .map(|existing| existing.node)
        .filter(|node| !wanted.contains(node) && given_up(*node));
    SessionPlan { start, stop: if all_ready { stop.collect() } else { Vec::new() } }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const WORKLOAD: WorkloadId = WorkloadId(42);
    const LONG: Duration = Duration::from_secs(60);

    fn alive(node: u64, distance: u8, since: Duration) -> SessionCandidate {
        SessionCandidate { node: NodeId(node), distance, alive: true, since, blocked: false }
    }

    fn dead(node: u64, since: Duration) -> SessionCandidate {
        SessionCandidate { alive: false, ..alive(node, 0, since) }
    }

    fn ready(node: u64) -> ExistingSession {
        ExistingSession { node: NodeId(node), ready: true }
    }

    fn nodes(nodes: &[u64]) -> Vec<NodeId> {
        nodes.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn the_nearest_two_are_chosen_and_the_hash_breaks_ties() {
        let far_first = [alive(1, 2, LONG), alive(2, 0, LONG), alive(3, 1, LONG)];
        assert_eq!(plan_sessions(WORKLOAD, 2, &far_first, &[]).start, nodes(&[2, 3]));
        let equals: Vec<SessionCandidate> = (1..=9).map(|n| alive(n, 0, LONG)).collect();
        let mut chosen = std::collections::BTreeSet::new();
        for workload in 0..100 {
            let plan = plan_sessions(WorkloadId(workload), 2, &equals, &[]);
            assert_eq!(plan.start.len(), 2);
            chosen.extend(plan.start);
        }
        assert_eq!(chosen.len(), 9, "sidecars spread over all gateways");
    }

    #[test]
    fn a_dead_gateway_is_replaced_at_once_and_given_up_later() {
        let gateways = [alive(1, 0, LONG), dead(2, Duration::ZERO), alive(3, 0, Duration::ZERO)];
        let plan_now = plan_sessions(WORKLOAD, 2, &gateways, &[ready(1), ready(2)]);
        assert_eq!(plan_now, SessionPlan { start: nodes(&[3]), stop: Vec::new() });
        let settling = [ready(1), ready(2), ExistingSession { node: NodeId(3), ready: false }];
        assert_eq!(plan_sessions(WORKLOAD, 2, &gateways, &settling), SessionPlan::default());
        let settled = [ready(1), ready(2), ready(3)];
        assert_eq!(
            plan_sessions(WORKLOAD, 2, &gateways, &settled),
            SessionPlan::default(),
            "it may come back"
        );
        let gateways =
            [alive(1, 0, LONG), dead(2, UNRESPONSIVE_GRACE), alive(3, 0, UNRESPONSIVE_GRACE)];
        assert_eq!(plan_sessions(WORKLOAD, 2, &gateways, &settled).stop, nodes(&[2]));
    }

    #[test]
    fn sessions_are_kept_when_no_gateway_responds() {
        let gateways = [dead(1, LONG), dead(2, LONG)];
        assert_eq!(
            plan_sessions(WORKLOAD, 2, &gateways, &[ready(1), ready(2)]),
            SessionPlan::default()
        );
    }

    #[test]
    fn a_better_gateway_takes_over_once_it_has_settled_and_works() {
        let existing = [ready(1), ready(2)];
        let early = [alive(1, 0, LONG), alive(2, 1, LONG), alive(3, 0, Duration::from_secs(5))];
        assert_eq!(plan_sessions(WORKLOAD, 2, &early, &existing), SessionPlan::default());
        let after = failback_delay(WORKLOAD, NodeId(3));
        let nearly =
            [alive(1, 0, LONG), alive(2, 1, LONG), alive(3, 0, after - Duration::from_millis(1))];
        assert_eq!(plan_sessions(WORKLOAD, 2, &nearly, &existing), SessionPlan::default());
        let late = [alive(1, 0, LONG), alive(2, 1, LONG), alive(3, 0, after)];
        assert_eq!(
            plan_sessions(WORKLOAD, 2, &late, &existing),
            SessionPlan { start: nodes(&[3]), stop: Vec::new() }
        );
        let working = [ready(1), ready(2), ready(3)];
        assert_eq!(
            plan_sessions(WORKLOAD, 2, &late, &working),
            SessionPlan { start: Vec::new(), stop: nodes(&[2]) }
        );
    }

    #[test]
    fn a_blocked_or_removed_gateway_is_left_once_there_is_another() {
        let draining = SessionCandidate { blocked: true, ..alive(1, 0, LONG) };
        assert_eq!(plan_sessions(WORKLOAD, 2, &[draining], &[ready(1)]), SessionPlan::default());
        let gateways = [draining, alive(2, 0, LONG)];
        assert_eq!(plan_sessions(WORKLOAD, 2, &gateways, &[ready(1)]).start, nodes(&[2]));
        assert_eq!(plan_sessions(WORKLOAD, 2, &gateways, &[ready(1), ready(2)]).stop, nodes(&[1]));
        assert_eq!(
            plan_sessions(WORKLOAD, 2, &[alive(2, 0, LONG)], &[ready(9), ready(2)]).stop,
            nodes(&[9])
        );
    }

    prop_compose! {
        fn candidate()(
            node in 1u64..8, distance in 0u8..3, alive: bool, since in 0u64..60, blocked: bool
        ) -> SessionCandidate {
            let since = Duration::from_secs(since);
            SessionCandidate { node: NodeId(node), distance, alive, since, blocked }
        }
    }

    proptest! {
        #[test]
        fn a_plan_starts_usable_sessions_and_keeps_a_ready_one(
            candidates in proptest::collection::vec(candidate(), 0..8),
            existing in proptest::collection::vec((1u64..8, any::<bool>()), 0..4),
        ) {
            let mut candidates = candidates;
            candidates.sort_by_key(|c| c.node);
            candidates.dedup_by_key(|c| c.node);
            let mut existing: Vec<ExistingSession> =
                existing.into_iter().map(
                    |(node, ready)| ExistingSession { node: NodeId(node), ready }
                ).collect();
            existing.sort_by_key(|existing| existing.node);
            existing.dedup_by_key(|existing| existing.node);
            let plan = plan_sessions(WORKLOAD, 2, &candidates, &existing);
            let find = |node: &NodeId| candidates.iter().find(|c| c.node == *node);
            prop_assert!(
                plan.start.iter().all(
                    |node| find(node).is_some_and(|c| c.alive && !c.blocked)
                )
            );
            prop_assert!(
                plan.start.iter().all(
                    |node| existing.iter().all(|existing| existing.node != *node)
                )
            );
            prop_assert!(
                plan.start.len() <= 2 && existing.len() + plan.start.len() <= MAX_SESSIONS
            );
            let left = existing.iter().filter(
                |existing| !plan.stop.contains(&existing.node)
            );
            prop_assert!(
                plan.stop.is_empty() || left.filter(|existing| existing.ready).count() >= 1
            );
        }
    }
}
