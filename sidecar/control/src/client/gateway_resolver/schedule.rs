//! Decides when to resolve gateway names again. Pure.
//!
//! Ten thousand sidecars may lose a gateway at the same moment. They back off while another gateway
//! is responsive, because that one reports the new address.

use super::ResolveOutcome;
use causeway_model::{Backoff, NodeId};
use causeway_transport::GatewayPathStatus;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Interval while all gateways respond.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// First interval after a gateway becomes unresponsive. Doubles with each lookup.
const INITIAL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum interval while no gateway responds.
const ISOLATED_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum interval after a failed lookup.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Which gateways respond to probes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct GatewayLiveness {
    responsive: BTreeSet<NodeId>,
    unresponsive: BTreeSet<NodeId>,
}

impl GatewayLiveness {
    pub(super) fn from_statuses(statuses: &[GatewayPathStatus]) -> Self {
        let responsive: BTreeSet<NodeId> =
            statuses.iter().filter(|status| status.alive).map(|status| status.node).collect();
        let unresponsive =
            statuses.iter().map(|status| status.node).filter(|node| !responsive.contains(node));
        Self { unresponsive: unresponsive.collect(), responsive }
    }
}

#[derive(Debug, Default)]
pub(super) struct ResolveSchedule {
    last_resolved: Option<Instant>,
    unresponsive: BTreeSet<NodeId>,
    /// Lookups since a gateway last became unresponsive.
    rounds: u32,
    failed: bool,
}

impl ResolveSchedule {
    /// Makes a lookup due immediately, because the names changed.
    pub(super) fn reset(&mut self) {
        self.last_resolved = None;
    }

    /// Whether to resolve the names now. `random` is uniform in `0.0..1.0` and adds jitter.
    pub(super) fn is_due(&mut self, now: Instant, gateways: GatewayLiveness, random: f64) -> bool {
        if !gateways.unresponsive.is_subset(&self.unresponsive) {
            self.rounds = 0;
        }
        self.unresponsive = gateways.unresponsive;
        let Some(last_resolved) = self.last_resolved else { return true };
        let first = Backoff::jitter(INITIAL_INTERVAL, 0.5..=1.5, random);
        let soon = Backoff::new(first, REFRESH_INTERVAL).delay_after(self.rounds);
        let wait = match (self.unresponsive.is_empty(), gateways.responsive.is_empty()) {
            (true, _) => REFRESH_INTERVAL,
            (false, false) => soon,
            (false, true) => soon.min(ISOLATED_INTERVAL),
        };
        let wait = if self.failed { wait.min(RETRY_INTERVAL) } else { wait };
        now.saturating_duration_since(last_resolved) >= wait
    }

    /// Records a completed lookup.
    pub(super) fn on_resolved(&mut self, now: Instant, outcome: ResolveOutcome) {
        self.last_resolved = Some(now);
        self.failed = outcome == ResolveOutcome::Partial;
        self.rounds = self.rounds.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times at which names are resolved, in milliseconds from the start of `seconds`.
    fn times(
        schedule: &mut ResolveSchedule,
        start: Instant,
        seconds: std::ops::Range<u64>,
        responsive: &[u64],
        unresponsive: &[u64],
    ) -> Vec<u64> {
        let nodes = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect();
        let gateways =
            GatewayLiveness { responsive: nodes(responsive), unresponsive: nodes(unresponsive) };
        let looks = (seconds.start * 1000..seconds.end * 1000).step_by(250);
        let due = |at: &u64| {
            let now = start + Duration::from_millis(*at);
            let due = schedule.is_due(now, gateways.clone(), 0.5);
            if due {
                schedule.on_resolved(now, ResolveOutcome::All);
            }
            due
        };
        looks.filter(due).map(|at| at - seconds.start * 1000).collect()
    }

    #[test]
    fn an_unresponsive_gateway_triggers_resolution_with_backoff() {
        let mut schedule = ResolveSchedule::default();
        let start = Instant::now();
        assert_eq!(times(&mut schedule, start, 0..60, &[1, 2], &[]), [0, 30_000]);
        let one = times(&mut schedule, start, 60..100, &[1], &[2]);
        assert_eq!(one, [0, 1_000, 3_000, 7_000, 15_000, 31_000]);
        let all = times(&mut schedule, start, 100..104, &[], &[1, 2]);
        assert_eq!(all, [0, 1_000, 2_000, 3_000]);
        assert_eq!(times(&mut schedule, start, 104..140, &[1, 2], &[]), [29_000]);
    }

    #[test]
    fn a_name_without_an_address_is_tried_again() {
        let mut schedule = ResolveSchedule::default();
        let start = Instant::now();
        let all =
            || GatewayLiveness { responsive: [NodeId(1)].into(), unresponsive: BTreeSet::new() };
        assert!(schedule.is_due(start, all(), 0.0));
        schedule.on_resolved(start, ResolveOutcome::Partial);
        assert!(
            !schedule.is_due(start + RETRY_INTERVAL / 2, all(), 0.0)
                && schedule.is_due(start + RETRY_INTERVAL, all(), 0.0)
        );
        schedule.on_resolved(start + RETRY_INTERVAL, ResolveOutcome::All);
        assert!(!schedule.is_due(start + 3 * RETRY_INTERVAL, all(), 0.0));
        schedule.reset();
        assert!(schedule.is_due(start + 3 * RETRY_INTERVAL, all(), 0.0));
    }
}
