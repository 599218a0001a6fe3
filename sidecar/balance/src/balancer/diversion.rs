//! Decides whether a call leaves the endpoint that locality and health prefer.

use super::eligibility::Eligibility;
use super::overflow::{Alternative, CostComparison};
use super::{Balancer, BalancerChoice, EndpointCandidate, OperationKey, OverflowCause};
use crate::CallOutcome;
use crate::pace::pace;
use std::time::Instant;

/// A reported queue is remembered for this many calls, within [`QUEUE_MEMORY_SECONDS`]. A client
/// that calls rarely would otherwise have forgotten it by its next call.
const QUEUE_MEMORY_CALLS: f64 = 8.0;
const QUEUE_MEMORY_SECONDS: (f64, f64) = (1.0, 20.0);

impl<K: Copy + Ord> Balancer<K> {
    /// The candidates that should get the call instead of the one at the index `preferred`.
    pub(super) fn overflow(
        &self,
        candidates: &[EndpointCandidate<K>],
        eligible: &Eligibility,
        preferred: usize,
        now: Instant,
        random: f64,
    ) -> Option<(Vec<usize>, OverflowCause)> {
        let alternative = |at: usize| {
            let candidate = candidates.get(at)?;
            let load = &self.endpoints.get(&candidate.key)?.load;
            Some(Alternative { at, tier: candidate.tier, load })
        };
        let from = alternative(preferred)?;
        if !CostComparison::is_needed(from.load, now) {
            return None;
        }
        let others: Vec<_> =
            eligible.overflow_targets(candidates, preferred).filter_map(alternative).collect();
        let (shortest, longest) = QUEUE_MEMORY_SECONDS;
        let pace = pace(from.load.report.baseline);
        let memory =
            (self.call_interval * QUEUE_MEMORY_CALLS).clamp(shortest * pace, longest * pace);
        CostComparison::new(from, &others, memory, self.call_interval, now).decide(random)
    }

    /// The nearest candidates that may serve `operation`, if the one at `chosen` keeps failing it.
    pub(super) fn others_for(
        &mut self,
        operation: OperationKey,
        candidates: &[EndpointCandidate<K>],
        eligible: &Eligibility,
        chosen: usize,
        now: Instant,
    ) -> Option<Vec<usize>> {
        if !self.operations.take_move(operation, candidates[chosen].key, now) {
            return None;
        }
        let mut others: Vec<usize> = eligible
            .overflow_targets(candidates, chosen)
            .filter(|at| eligible.available(*at))
            .filter(|at| !self.operations.has_failed(operation, candidates[*at].key, now))
            .collect();
        let nearest = candidates[*others.first()?].tier;
        others.retain(|at| candidates[*at].tier == nearest);
        Some(others)
    }

    /// Records a timeout against its operation alone, if that keeps failing while others work, as a
    /// long poll does that is always cancelled. Returns whether it did.
    pub fn blame_operation(&mut self, choice: &BalancerChoice<K>, now: Instant) -> bool {
        let Some(operation) = choice.operation else { return false };
        let is_blamed = !self.settings.always_ejects && self.operations.keeps_failing(operation);
        if is_blamed {
            self.operations.record_failure(operation, choice.key, now);
        }
        is_blamed
    }

    /// Records the `outcome` of a call for its operation.
    pub(super) fn record_operation(
        &mut self,
        choice: &BalancerChoice<K>,
        outcome: CallOutcome,
        now: Instant,
    ) {
        match (choice.operation, outcome) {
            (Some(operation), CallOutcome::Succeeded) => {
                self.operations.record_success(operation, choice.key, now)
            }
            (Some(operation), CallOutcome::Failed | CallOutcome::Unavailable) => {
                self.operations.record_failure(operation, choice.key, now)
            }
            _ => {}
        }
    }
}
