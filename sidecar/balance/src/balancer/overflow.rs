//! Compares the expected cost of the preferred endpoint with that of all others.
//!
//! A cost is a time in seconds: response time with queueing, a penalty for the chance of failure,
//! and for a farther endpoint the round trip and a price. A call moves with a probability that
//! grows with its relative gain, which keeps callers with stale information from moving all at once
//! (Fischer and Vöcking, "Adaptive routing with stale information", 2005).

use crate::LocalityTier;
use crate::endpoint_load::EndpointLoad;
use crate::pace::pace;
use std::ops::Range;
use std::time::Instant;

/// A failure costs this many usual response times, and at least [`MIN_FAILURE_PENALTY`] seconds.
const FAILURE_PENALTY: f64 = 50.0;
const MIN_FAILURE_PENALTY: f64 = 5.0;
/// It costs this many times more if the server confirms a fault, so that 2% are a reason to move.
const CONFIRMED_FAULT_RATIO: f64 = 2.0;
/// A failure rate up to this is no reason to move.
const TOLERATED_FAILURES: f64 = 0.005;
/// The assumed chance of being shed at the limit.
const SHED_CHANCE_AT_LIMIT: f64 = 0.2;
/// Costs within this ratio are equal.
const EQUAL_RATIO: f64 = 1.25;
/// The price of a farther tier: its cost counts this many times, plus a fixed part in seconds.
const PRICE_RATIO: f64 = 1.5;
const ZONE_PRICE: f64 = 0.01;
const REGION_PRICE: f64 = 0.02;
/// A call stays with the ratio of the costs to this power.
const SENSITIVITY: i32 = 4;
/// Failure rates lag behind the load, so the same power would make callers oscillate.
const FAILURE_SENSITIVITY: i32 = 3;
/// How long a farther endpoint's latency is remembered, in seconds. If it is as slow as the near
/// ones, the cause is behind all of them.
const LATENCY_MEMORY: f64 = 60.0;
/// A report at an application's limit is remembered this many times longer, because callers that
/// return too early get errors.
const SHED_MEMORY_RATIO: f64 = 10.0;
/// A report that is this many seconds older than the newest of its tier says less than that one.
const SUPERSEDED_AFTER: f64 = 1.0;
/// The share of calls that expect an unknown place to be well. The others expect it to have the
/// same problem as the preferred endpoint, and follow once it has proved better.
const EXPLORING_SHARE: f64 = 0.1;
/// With a short queue, the share is this many of its calls.
const EXPLORING_CALLS: f64 = 2.0;
/// They expect no more than this many usual response times there.
const MAX_SHARED_SLOWDOWN: f64 = 15.0;
/// About this many calls fail at the preferred endpoint for each new try of a failing one.
const FAILURES_PER_TRY: f64 = 200.0;
/// A try lasts until a call fails, so it is shorter and may be this frequent if all calls fail.
const MIN_CALLS_PER_TRY: f64 = 80.0;
/// With few results, an endpoint that has failed too is assumed to fail alike, up to this rate.
const MAX_SHARED_FAILURES: f64 = 0.5;
/// With one to three workers, each waiting call adds this share of the usual response time.
const FEW_WORKERS: Range<f64> = 0.3..1.5;
/// A call is slow if it delays each later one by this many seconds. Longer ones give too few
/// samples to tell a queue from a slow database.
const SLOW_CALL: Range<f64> = 0.1..0.8;

/// Why a call did not go to the endpoint that locality and health prefer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverflowCause {
    /// That endpoint fails more calls than others.
    Failing,
    /// It has a standing queue, or is about to shed calls.
    Overloaded,
}

/// An endpoint that could get the call.
#[derive(Clone, Copy)]
pub(super) struct Alternative<'a> {
    /// Its index among the candidates.
    pub(super) at: usize,
    pub(super) tier: LocalityTier,
    pub(super) load: &'a EndpointLoad,
}

/// The comparison for one call.
pub(super) struct CostComparison<'a> {
    preferred: Alternative<'a>,
    others: &'a [Alternative<'a>],
    /// The cost of a call without queueing or failures. No endpoint costs less.
    floor: f64,
    penalty: f64,
    /// The time constant with which a reported queue is forgotten, in seconds.
    queue_memory: f64,
    /// The same for the failures of other endpoints.
    failure_memory: f64,
    now: Instant,
}

impl<'a> CostComparison<'a> {
    /// Whether there can be a reason to leave an endpoint with `load`.
    pub(super) fn is_needed(load: &EndpointLoad, now: Instant) -> bool {
        load.is_congested() || load.proven_failure_rate(now) > TOLERATED_FAILURES
    }

    /// `others` are ordered by tier.
    pub(super) fn new(
        preferred: Alternative<'a>,
        others: &'a [Alternative<'a>],
        queue_memory: f64,
        call_interval: f64,
        now: Instant,
    ) -> Self {
        let floor = preferred.load.report.baseline.max(0.001);
        let slowest = others.iter().map(|other| other.load.report.baseline).fold(floor, f64::max);
        let mut penalty = (slowest * FAILURE_PENALTY).max(MIN_FAILURE_PENALTY);
        if preferred.load.has_confirmed_fault() {
            penalty *= CONFIRMED_FAULT_RATIO;
        }
        let shedding = SHED_CHANCE_AT_LIMIT * preferred.load.shed_risk(preferred.load.waiting(1.0));
        let failing = preferred.load.likely_failure_rate(now).max(shedding).max(TOLERATED_FAILURES);
        let calls = (FAILURES_PER_TRY * (1.0 - failing) / failing).max(0.0) + MIN_CALLS_PER_TRY;
        let failure_memory = (calls * others.len() as f64 * call_interval).max(floor);
        Self { preferred, others, floor, penalty, queue_memory, failure_memory, now }
    }

    /// Returns equally cheap candidates of one tier, if the call moves. `random` is from 0 to 1.
    pub(super) fn decide(&self, random: f64) -> Option<(Vec<usize>, OverflowCause)> {
        let load = self.preferred.load;
        let queueing = self.queueing_cost(load);
        let failing = (load.proven_failure_rate(self.now) - TOLERATED_FAILURES).max(0.0);
        let failing = failing * self.penalty;
        let cause = if failing > queueing - self.floor && !load.is_queue_too_long {
            OverflowCause::Failing
        } else {
            OverflowCause::Overloaded
        };
        let costs = self.costs(cause, random);
        let (cheapest, least) = costs.iter().min_by(|(_, one), (_, other)| one.total_cmp(other))?;
        let sensitivity = match cause {
            OverflowCause::Failing => FAILURE_SENSITIVITY,
            OverflowCause::Overloaded => SENSITIVITY,
        };
        if random < (least / (queueing + failing)).powi(sensitivity) {
            return None;
        }
        let equal = costs.iter().filter(|(other, cost)| {
            other.tier == cheapest.tier && cost - self.unproven_cost(other) <= least * EQUAL_RATIO
        });
        Some((equal.map(|(other, _)| other.at).collect(), cause))
    }

    /// The cost of failures that may be chance. It must not concentrate calls within a tier.
    fn unproven_cost(&self, other: &Alternative<'_>) -> f64 {
        let observed = self.failure_rate(other.load).min(other.load.likely_failure_rate(self.now));
        let rate = observed - other.load.proven_failure_rate(self.now);
        self.with_price(rate.max(0.0) * self.penalty, other.tier) - self.with_price(0.0, other.tier)
    }

    /// The cost of each other endpoint that may take the call.
    fn costs(&self, cause: OverflowCause, random: f64) -> Vec<(Alternative<'a>, f64)> {
        let mut costs = Vec::with_capacity(self.others.len());
        let unknown = self.assumed_response_time(random);
        for tier in self.others.chunk_by(|one, next| one.tier == next.tier) {
            let newest = self.newest(tier);
            let assumed = self.assumed_failure_rate(tier);
            for other in tier {
                if cause == OverflowCause::Overloaded && self.is_reserved(other, random) {
                    continue;
                }
                let mut time = self.response_time(other, newest, unknown);
                if cause == OverflowCause::Failing && other.tier == self.preferred.tier {
                    // all callers would otherwise leave the tier at the same queue length
                    time = self.floor + (time - self.floor) * 2.0 * (random * 256.0).fract();
                }
                let least = if other.load.has_report() { 0.0 } else { assumed };
                let refused = other.load.added_refusals(self.preferred.load, self.now);
                let failing = (self.failure_rate(other.load).max(least) + refused) * self.penalty;
                costs.push((*other, self.with_price(time + failing, other.tier)));
            }
        }
        costs
    }

    /// The endpoint with the latest report in `tier`, which may be the preferred one.
    fn newest(&self, tier: &[Alternative<'a>]) -> &'a EndpointLoad {
        let is_own = tier.iter().any(|other| other.tier == self.preferred.tier);
        let loads =
            tier.iter().map(|other| other.load).chain(is_own.then_some(self.preferred.load));
        let newest = loads.min_by(|one, other| one.age(self.now).total_cmp(&other.age(self.now)));
        newest.unwrap_or(self.preferred.load)
    }

    /// The response time of a farther tier about which nothing is known.
    fn assumed_response_time(&self, random: f64) -> f64 {
        let load = self.preferred.load;
        let exploring = EXPLORING_SHARE.max(EXPLORING_CALLS / load.waiting(1.0));
        if random >= 1.0 - exploring || load.is_queue_too_long {
            return self.floor;
        }
        let time = (load.waiting(1.0) + 1.0) * load.report.delay_per_call;
        time.clamp(self.floor, self.floor * MAX_SHARED_SLOWDOWN)
    }

    /// The endpoints of a tier share their load, so the `newest` report stands in for old ones.
    fn response_time(&self, other: &Alternative<'_>, newest: &EndpointLoad, unknown: f64) -> f64 {
        if self.has_few_workers() {
            return self.time_by_queue_length(other.load);
        }
        if !newest.has_report() {
            return unknown;
        }
        let estimate = |load: &EndpointLoad| {
            let queueing = self.queueing_cost(load);
            if other.tier <= self.preferred.tier {
                return queueing;
            }
            let known = (-load.age(self.now) / (LATENCY_MEMORY * pace(self.floor))).exp();
            queueing.max(known * load.report.latency + (1.0 - known) * unknown)
        };
        let lag = other.load.age(self.now) - newest.age(self.now);
        let weight = (-lag / (SUPERSEDED_AFTER * pace(self.floor))).exp();
        weight * estimate(other.load) + (1.0 - weight) * estimate(newest)
    }

    /// Whether the preferred endpoint serves slow calls a few at a time, as fast as usual. Its
    /// delay then has no cause that others share, and a few more calls could time out.
    fn has_few_workers(&self) -> bool {
        let delay = self.preferred.load.report.delay_per_call;
        SLOW_CALL.contains(&delay) && FEW_WORKERS.contains(&(delay / self.floor))
    }

    /// The response time of another such endpoint. Its past latency says little, because one call
    /// can double it.
    fn time_by_queue_length(&self, load: &EndpointLoad) -> f64 {
        let mut delay = self.preferred.load.report.delay_per_call;
        if load.has_report() {
            // it may have more workers
            delay = delay.min(load.report.latency / f64::from(load.report.waiting.max(1)));
        }
        let waiting = load.waiting((-load.age(self.now) / self.queue_memory).exp());
        ((waiting + 1.0) * delay).max(self.queueing_cost(load)).max(load.report.baseline)
    }

    /// The more calls fail at the preferred endpoint, the sooner another one is tried again. It
    /// then gets calls until one fails.
    fn failure_rate(&self, load: &EndpointLoad) -> f64 {
        let likely = load.likely_failure_rate(self.now);
        let shared = self.preferred.load.likely_failure_rate(self.now).min(MAX_SHARED_FAILURES);
        (likely + (shared - likely).max(0.0) * load.uncertainty(self.now))
            * (-(load.failure_age(self.now) / self.failure_memory).powi(2)).exp()
    }

    /// An endpoint without a report is expected to be like the best of its tier, once two have one.
    fn assumed_failure_rate(&self, tier: &[Alternative<'_>]) -> f64 {
        let known = tier.iter().filter(|one| one.load.has_report());
        if known.clone().count() < 2 {
            return 0.0;
        }
        known.map(|one| self.failure_rate(one.load)).fold(1.0, f64::min)
    }

    /// The response time with the current queue, plus the risk of being shed.
    fn queueing_cost(&self, load: &EndpointLoad) -> f64 {
        if !load.is_congested() {
            return self.floor;
        }
        let ratio = 1.0 + SHED_MEMORY_RATIO * load.shed_risk(load.report.waiting.into()).min(1.0);
        let waiting = load.waiting((-load.age(self.now) / (self.queue_memory * ratio)).exp());
        let time = (waiting + 1.0) * load.report.delay_per_call;
        time.max(self.floor)
            + load.backlog(self.queue_memory, self.now)
            + (SHED_CHANCE_AT_LIMIT * load.shed_risk(waiting)).min(1.0) * self.penalty
    }

    /// Whether an endpoint in another region needs its capacity for its own callers.
    fn is_reserved(&self, other: &Alternative<'_>, random: f64) -> bool {
        if !self.leaves_region(other.tier) || !other.load.report.has_local_callers {
            return false;
        }
        let acceptable = other.load.report.baseline.max(self.floor) * EQUAL_RATIO + ZONE_PRICE;
        1.0 - random > (acceptable / self.queueing_cost(other.load)).powi(SENSITIVITY)
    }

    fn leaves_region(&self, tier: LocalityTier) -> bool {
        tier > self.preferred.tier && tier.is_remote()
    }

    fn with_price(&self, cost: f64, tier: LocalityTier) -> f64 {
        if tier <= self.preferred.tier {
            return cost * EQUAL_RATIO;
        }
        let price = if self.leaves_region(tier) { REGION_PRICE } else { ZONE_PRICE };
        let detour = (tier.round_trip() - self.preferred.tier.round_trip()).max(0.0);
        cost * PRICE_RATIO + price + detour
    }
}
