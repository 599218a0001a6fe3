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
/// Other places have proved better if this share of the recent calls has gone there.
const SUBSTANTIAL_OVERFLOW: f64 = 0.1;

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

    /// The candidates of the tier whose turn it is, if round robin is in use. A tier has a turn for
    /// each endpoint.
    pub(super) fn next_in_turn(
        &mut self,
        candidates: &[EndpointCandidate<K>],
        eligible: &Eligibility,
        preferred: usize,
        now: Instant,
    ) -> Option<Vec<usize>> {
        let turn = self.round_robin.next_turn(now)?;
        // a fault nearby explains the rejections, and costs move fewer calls for it
        let nearby = candidates.iter().filter(|one| one.tier == candidates[preferred].tier);
        if nearby.filter_map(|one| self.endpoints.get(&one.key)).any(|one| one.load.is_faulty(now))
        {
            return None;
        }
        let own = &self.endpoints.get(&candidates[preferred].key)?.load;
        let has_room = |at: &usize| {
            let endpoint = self.endpoints.get(&candidates[*at].key);
            eligible.available(*at)
                && endpoint.is_some_and(|endpoint| {
                    let report = endpoint.load.report;
                    let is_reserved = candidates[*at].tier.is_remote()
                        && report.has_local_callers
                        && report.sheds_bursts;
                    endpoint.load.takes_turns(now)
                        && !is_reserved
                        && endpoint.load.added_refusals(own, now) == 0.0
                })
        };
        let targets = eligible.overflow_targets(candidates, preferred);
        let mut all: Vec<usize> = targets.chain([preferred]).filter(has_room).collect();
        all.sort_unstable();
        let tier = candidates[all[turn.checked_rem(all.len())?]].tier;
        all.retain(|at| candidates[*at].tier == tier);
        Some(all)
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

    /// Records the `outcome` of a call for its operation, and for the fallback to round robin.
    pub(super) fn record_for_diversion(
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
        let Some(endpoint) = self.endpoints.get(&choice.key) else { return };
        if choice.is_in_turn {
            // Even if the load exceeds all rate limits, evenly spaced calls use them best. A single
            // report may be a false alarm.
            if self.endpoints.values().filter(|one| one.load.report.sheds_bursts).count() > 1 {
                return;
            }
            if choice.overflow.is_some() {
                self.round_robin.record_farther(&endpoint.load.report, now);
            }
            return self.round_robin.record_in_turn(outcome.is_error(), now);
        }
        // costs keep calls below a known limit on concurrency
        let may_limit_rate = endpoint.load.mostly_succeeds() && endpoint.load.report.limit == 0;
        if may_limit_rate && choice.overflow.is_none() && !endpoint.is_only_candidate {
            self.round_robin.record_preferred(&endpoint.load.report, now);
        }
        let is_shed = matches!(outcome, CallOutcome::Throttled | CallOutcome::Unavailable)
            && may_limit_rate
            && self.overflowed > SUBSTANTIAL_OVERFLOW;
        self.round_robin.record_by_cost(is_shed, now);
    }
}
