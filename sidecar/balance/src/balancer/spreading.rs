//! Spreads calls over all localities while preferring the nearest loses calls to overload.
//!
//! Costs need a queue that warns in time. With a rate limit, a short queue or a tight timeout, they
//! would send all calls to one endpoint after another, and each would lose some. A spread call goes
//! to the shortest queue instead, and in round robin among equal ones.

use super::eligibility::{Eligibility, prefer_connected};
use super::{Balancer, EndpointCandidate};
use crate::endpoint_load::EndpointLoad;
use std::ops::Range;
use std::time::Instant;

/// An endpoint whose calls all time out sends no reports. After this many in a row, the caller
/// spreads all calls by itself, for [`SPREAD_TIMEOUTS`] times as long as the last one has waited.
const MIN_TIMEOUTS: u32 = 2;
const SPREAD_TIMEOUTS: u32 = 10;
/// A caller with a longer gap between calls than its timeout has no recent report, and an ejection
/// would end before its next call. It spreads this many calls after one timeout.
const RARE_CALLS: u32 = 20;
/// A wait of this many usual response times is no long poll.
const TIGHT_TIMEOUT: Range<f64> = 1.25..10.0;

/// A caller's state for spreading.
#[derive(Debug)]
pub(super) struct SpreadState {
    /// The index of the candidate at which round robin continues, modulo their number.
    turn: usize,
    /// The caller spreads all calls until this time, and at least this many more.
    until: Option<Instant>,
    remaining_calls: u32,
}

impl SpreadState {
    /// Callers with different `jitter` start at different endpoints.
    pub(super) fn new(jitter: f64) -> Self {
        Self {
            turn: usize::try_from(jitter.to_bits() % 1009).unwrap_or_default(),
            until: None,
            remaining_calls: 0,
        }
    }

    fn is_active(&self, now: Instant) -> bool {
        self.remaining_calls > 0 || self.until > Some(now)
    }
}

impl<K: Copy + Ord> Balancer<K> {
    /// Equally good candidates of one tier, if the call is spread instead of going to the one at
    /// the index `preferred`. `random` is from 0 to 1.
    pub(super) fn spread(
        &mut self,
        candidates: &[EndpointCandidate<K>],
        eligible: &Eligibility,
        preferred: usize,
        now: Instant,
        random: f64,
    ) -> Option<Vec<usize>> {
        let load = |at: usize| self.endpoints.get(&candidates[at].key).map(|one| &one.load);
        let own = load(preferred)?;
        if !self.spreading.is_active(now) && random >= own.spread(now) {
            return None;
        }
        self.spreading.remaining_calls = self.spreading.remaining_calls.saturating_sub(1);
        let queues: Vec<(usize, f64)> = spread_targets(candidates, eligible, preferred)
            .into_iter()
            .filter_map(|at| Some((at, load(at)?)))
            .filter(|(_, load)| !load.is_faulty(now) && load.added_refusals(own, now) == 0.0)
            .map(|(at, load)| {
                (at, load.queue_length(now).round() / f64::from(candidates[at].weight.max(1)))
            })
            .collect();
        let least = queues.iter().map(|(_, length)| *length).reduce(f64::min)?;
        let shortest = || queues.iter().filter(|(_, length)| *length <= least).map(|(at, _)| *at);
        let turn = self.spreading.turn % candidates.len();
        let next = shortest().min_by_key(|at| (*at < turn, *at))?;
        self.spreading.turn = next + 1;

        let tier = candidates[next].tier;
        let leaves_region = tier.is_remote() && tier > candidates[preferred].tier;
        let redraw = (random * 256.0).fract();
        let is_reserved = |at: usize| {
            leaves_region && load(at).is_some_and(|load| needs_its_capacity(load, now, redraw))
        };
        let equal: Vec<usize> =
            shortest().filter(|at| candidates[*at].tier == tier && !is_reserved(*at)).collect();
        (!equal.is_empty()).then_some(equal)
    }

    /// Records a timeout that may be a cancelled long poll, without ejecting the endpoint. Returns
    /// whether its queue explains it.
    pub fn timed_out(&mut self, key: K, began: Instant, now: Instant) -> bool {
        let Some(endpoint) = self.endpoints.get_mut(&key) else { return false };
        let waited = now.saturating_duration_since(began).as_secs_f64();
        if TIGHT_TIMEOUT.contains(&(waited / endpoint.load.report.baseline)) {
            return self.record_timeout(key, began, now);
        }
        endpoint.load.record_timeout(waited, now);
        endpoint.load.is_queue_too_long
    }

    /// The same for a call that was no long poll.
    pub(super) fn record_timeout(&mut self, key: K, began: Instant, now: Instant) -> bool {
        let is_spreading = self.spreading.is_active(now)
            || self.endpoints.values().any(|one| one.load.spread(now) > 0.0);
        let Some(endpoint) = self.endpoints.get_mut(&key) else { return false };
        let load = &mut endpoint.load;
        let waited = now.saturating_duration_since(began);
        if is_spreading {
            // ejecting it would overload the others, and eject them one after another
            load.assume_queue(waited.as_secs_f64(), now);
        }
        let in_a_row = load.record_timeout(waited.as_secs_f64(), now);
        if load.is_queue_too_long && in_a_row >= MIN_TIMEOUTS {
            self.spreading.until = Some(now + waited * SPREAD_TIMEOUTS);
        }
        if self.call_interval > waited.as_secs_f64() {
            self.spreading.remaining_calls = RARE_CALLS;
        }
        load.is_queue_too_long
    }
}

/// The candidate at the index `preferred`, and those that may take its calls.
fn spread_targets<K>(
    candidates: &[EndpointCandidate<K>],
    eligible: &Eligibility,
    preferred: usize,
) -> Vec<usize> {
    let others: Vec<usize> = eligible.overflow_targets(candidates, preferred).collect();
    let tiers = others.chunk_by(|one, next| candidates[*one].tier == candidates[*next].tier);
    tiers.flat_map(|tier| prefer_connected(candidates, tier.to_vec())).chain([preferred]).collect()
}

/// Whether an endpoint is busy with callers in its own cluster. Costs decide what it can spare.
fn needs_its_capacity(load: &EndpointLoad, now: Instant, random: f64) -> bool {
    let report = &load.report;
    let waiting = load.waiting((-load.age(now)).exp());
    let queues = waiting * report.delay_per_call > report.baseline || load.shed_risk(waiting) > 0.0;
    report.has_local_callers && (queues || (report.limit == 0 && random < load.spread(now)))
}
