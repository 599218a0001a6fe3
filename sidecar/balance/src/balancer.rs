//! Endpoint selection for one service.

mod diversion;
mod eligibility;
mod failing_operations;
mod overflow;
mod spreading;

pub use failing_operations::OperationKey;
pub use overflow::OverflowCause;

use crate::endpoint::{BestLatencies, EndpointStats};
use crate::latency::LatencyEstimate;
use crate::outlier_detection::{Ejection, EndpointFault};
use crate::power_of_two::{EndpointCost, draw_pair};
use crate::spillover::{Spillover, TierLoad};
use crate::{BalancerSettings, CallOutcome, LoadReport, LocalityTier, WaitingCall};
use eligibility::{EjectionStatus, Eligibility, prefer_connected};
use failing_operations::FailingOperations;
use spreading::SpreadState;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long to keep the statistics of an endpoint that is no longer a candidate and has no
/// connections.
const IDLE_RETENTION: Duration = Duration::from_secs(120);
/// How often to remove expired endpoints.
const PRUNE_INTERVAL: Duration = Duration::from_secs(10);
/// The latency assumed while no endpoint has a sample, in seconds.
const UNKNOWN_LATENCY: f64 = 0.0;
/// A failure rate is similar to another from this share of it.
const SIMILAR_FAILURES: f64 = 0.5;
/// While an endpoint is congested, hung ones get a trial within this many first ejection times.
const CONGESTED_EJECTIONS: u32 = 8;
/// With more seconds between calls, too many would be trials, so known failures may move them.
const RARE_CALL_INTERVAL: f64 = 2.0;
/// The weight of one call in the averages over recent calls.
const INTERVAL_WEIGHT: f64 = 0.1;
const CLIENT_ERROR_WEIGHT: f64 = 0.05;
const OVERFLOW_WEIGHT: f64 = 0.02;

/// An endpoint that can be selected for a connection.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct EndpointCandidate<K> {
    /// Identifies the endpoint.
    pub key: K,
    /// Its locality tier.
    pub tier: LocalityTier,
    /// Its weight within the tier, at least 1.
    pub weight: u16,
    /// Its cluster reports it as healthy.
    pub healthy: bool,
    /// Its cluster is not suspected of being unreachable.
    pub reachable: bool,
    /// A connection to its sidecar is established.
    pub connected: bool,
    /// It has already been tried for this connection.
    pub tried: bool,
    /// It may get calls because other endpoints are overloaded or answer with errors. If not, it
    /// only takes them from endpoints in its tier that have the same restriction.
    pub takes_overflow: bool,
    /// A hash of its access policies, if it has any. Its calls only overflow to the same ones.
    pub policy_digest: Option<[u8; 8]>,
}

/// The selected endpoint.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BalancerChoice<K> {
    /// Identifies the endpoint.
    pub key: K,
    /// Its tier.
    pub tier: LocalityTier,
    /// Its tier's share of the load, from 0 to 1.
    pub share: f64,
    /// The combined share of all tiers except the nearest.
    pub spilled: f64,
    /// The endpoint was ejected, and this connection tests whether it has recovered.
    pub trial: bool,
    /// Why the call has moved to a farther tier than health requires, if it has.
    pub overflow: Option<OverflowCause>,
    call: WaitingCall,
    operation: Option<OperationKey>,
}

/// What the choice of an endpoint depends on, apart from the candidates.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallAttributes {
    /// The number of evacuations whose endpoints the candidates lack.
    pub evacuations: u8,
    /// `None` unless it is an HTTP request.
    pub operation: Option<OperationKey>,
}

/// Balances connections over the endpoints `K` of one service and tracks their performance.
///
/// After [`choose`](Self::choose), the caller reports the outcome: first
/// [`accepted`](Self::accepted) or [`failed`](Self::failed), optionally
/// [`answered`](Self::answered), and [`end_wait`](Self::end_wait) and finally
/// [`ended`](Self::ended), both exactly once per choice.
#[derive(Debug)]
pub struct Balancer<K> {
    settings: BalancerSettings,
    endpoints: BTreeMap<K, EndpointStats>,
    spillover: Spillover,
    /// The same for calls that avoid endpoints, by the number of evacuations that they follow.
    evacuation_spillovers: BTreeMap<u8, Spillover>,
    pruned_at: Option<Instant>,
    /// The last choice among several endpoints, and the average seconds between such choices.
    chosen_at: Option<Instant>,
    call_interval: f64,
    /// The share of recent calls that overflowed to a farther tier.
    overflowed: f64,
    spreading: SpreadState,
    operations: FailingOperations<K>,
}

impl<K: Copy + Ord> Balancer<K> {
    /// Creates an empty balancer. `jitter` is a per-client factor near 1 that varies the failback
    /// rate between clients.
    pub fn new(settings: BalancerSettings, jitter: f64) -> Self {
        Self {
            settings,
            endpoints: BTreeMap::new(),
            spillover: Spillover::new(&settings, jitter),
            evacuation_spillovers: BTreeMap::new(),
            pruned_at: None,
            chosen_at: None,
            call_interval: 0.0,
            overflowed: 0.0,
            spreading: SpreadState::new(jitter),
            operations: FailingOperations::new(),
        }
    }

    /// Changes the settings for ejections.
    pub fn set_settings(&mut self, settings: BalancerSettings) {
        self.settings = settings;
    }

    /// Selects an untried candidate, preferring available ones. `random` holds four uniform values
    /// in `0.0..1.0`.
    pub fn choose(
        &mut self,
        candidates: &[EndpointCandidate<K>],
        now: Instant,
        random: [f64; 4],
    ) -> Option<BalancerChoice<K>> {
        self.select(candidates, None, now, random)
    }

    fn select(
        &mut self,
        candidates: &[EndpointCandidate<K>],
        operation: Option<OperationKey>,
        now: Instant,
        random: [f64; 4],
    ) -> Option<BalancerChoice<K>> {
        self.track(candidates, now);
        if let [candidate] = candidates
            && let Some(choice) = self.single(candidate, now)
        {
            return Some(choice);
        }
        self.choose_weighted(candidates, operation, now, random)
    }

    /// Like [`choose`](Self::choose), for a particular call. During a ramp, those that follow an
    /// evacuation alternate with others, which must neither see a tier fail nor make up for the
    /// calls that an endpoint has missed.
    pub fn choose_for(
        &mut self,
        CallAttributes { evacuations, operation }: CallAttributes,
        candidates: &[EndpointCandidate<K>],
        now: Instant,
        random: [f64; 4],
    ) -> Option<BalancerChoice<K>> {
        if evacuations == 0 {
            return self.select(candidates, operation, now, random);
        }
        let own = self.evacuation_spillovers.remove(&evacuations);
        let own = own.unwrap_or_else(|| self.spillover.reset());
        let usual = std::mem::replace(&mut self.spillover, own);
        let choice = self.select(candidates, operation, now, random);
        let own = std::mem::replace(&mut self.spillover, usual);
        self.evacuation_spillovers.insert(evacuations, own);
        let tier = choice?.tier;
        let shared = candidates.iter().filter(|one| one.tier == tier && one.healthy);
        let weight: f64 = shared.map(|one| f64::from(one.weight)).sum();
        for (key, endpoint) in &mut self.endpoints {
            if candidates.iter().all(|one| one.key != *key) {
                endpoint.served += 1.0 / weight.max(1.0);
            }
        }
        choice
    }

    fn choose_weighted(
        &mut self,
        candidates: &[EndpointCandidate<K>],
        operation: Option<OperationKey>,
        now: Instant,
        random: [f64; 4],
    ) -> Option<BalancerChoice<K>> {
        let eligible = Eligibility::evaluate(
            candidates,
            |key| self.ejection_status(key, now),
            self.settings.max_ejected,
        );
        let loads: Vec<TierLoad> =
            eligible.tiers().map(|tier| self.load(candidates, &eligible, tier)).collect();
        let shares = self.spillover.step(&loads, now);
        let near = shares.first().copied().unwrap_or_default();
        let parts: Vec<(LocalityTier, f64)> =
            loads.iter().map(|load| load.tier).zip(shares).collect();
        let (open, mut trial) = eligible.pool(candidates, &parts, random[0])?;
        let mut at = self.pick_of_two(candidates, &open, now, [random[1], random[2]])?;
        let preferred = candidates.get(at)?.tier;
        let mut overflow = None;
        // the low digits are independent of the first draw
        let [_, first, second, third] = random.map(|value| (value * 65_536.0).fract());
        let redraw = [first, second];
        if let Some(shortest) = self.spread(candidates, &eligible, at, now, third) {
            at = self.pick_of_two(candidates, &shortest, now, redraw)?;
            trial = eligible.is_due(at);
            overflow = Some(OverflowCause::Overloaded);
        } else if (!trial || self.call_interval > RARE_CALL_INTERVAL)
            && let Some((cheaper, cause)) = self.overflow(candidates, &eligible, at, now, random[3])
        {
            at =
                self.pick_of_two(candidates, &prefer_connected(candidates, cheaper), now, redraw)?;
            trial = eligible.is_due(at);
            overflow = Some(cause);
        }
        if !trial
            && let Some(operation) = operation
            && let Some(others) = self.others_for(operation, candidates, &eligible, at, now)
        {
            at =
                self.pick_of_two(candidates, &prefer_connected(candidates, others), now, redraw)?;
            overflow = Some(OverflowCause::Failing);
        }
        if candidates.get(at)?.tier <= preferred {
            overflow = None;
        }
        self.overflowed += (f64::from(overflow.is_some()) - self.overflowed) * OVERFLOW_WEIGHT;
        let overflowed = (self.overflowed * 100.0).round() / 100.0;
        let chosen = candidates.get(at)?;
        let endpoint = self.endpoints.get_mut(&chosen.key)?;
        endpoint.in_flight = endpoint.in_flight.saturating_add(1);
        if trial {
            endpoint.outlier.start_trial(now);
        }
        let effective_weight =
            endpoint.weight(f64::from(chosen.weight.max(1)), &self.settings, now);
        endpoint.served += 1.0 / effective_weight;
        let share =
            parts.iter().find(|(tier, _)| *tier == chosen.tier).map_or(0.0, |(_, share)| *share);
        Some(BalancerChoice {
            key: chosen.key,
            tier: chosen.tier,
            share,
            spilled: (1.0 - near * (1.0 - overflowed)).max(0.0),
            trial,
            overflow,
            operation,
            call: endpoint.load.begin(now),
        })
    }

    /// Fast path for a single healthy candidate whose tier already has all the load.
    fn single(
        &mut self,
        candidate: &EndpointCandidate<K>,
        now: Instant,
    ) -> Option<BalancerChoice<K>> {
        let weight = f64::from(candidate.weight.max(1));
        let endpoint = self.endpoints.get_mut(&candidate.key)?;
        let usable = candidate.healthy
            && candidate.reachable
            && !candidate.tried
            && endpoint.outlier.is_active();
        let in_flight = f64::from(endpoint.in_flight);
        let load = TierLoad { tier: candidate.tier, total: weight, available: weight, in_flight };
        if !usable || !self.spillover.keeps_full_share(&load, now) {
            return None;
        }
        let known = |latency: &LatencyEstimate| latency.last_estimate().unwrap_or(UNKNOWN_LATENCY);
        endpoint.best =
            BestLatencies { accept: known(&endpoint.accept), response: known(&endpoint.response) };
        endpoint.in_flight = endpoint.in_flight.saturating_add(1);
        endpoint.served += 1.0 / endpoint.weight(weight, &self.settings, now);
        Some(BalancerChoice {
            key: candidate.key,
            tier: candidate.tier,
            share: 1.0,
            spilled: 0.0,
            trial: false,
            overflow: None,
            operation: None,
            call: endpoint.load.begin(now),
        })
    }

    /// Records that the endpoint accepted the connection after `elapsed`.
    pub fn accepted(&mut self, key: K, elapsed: Duration, now: Instant) {
        let Some(endpoint) = self.endpoints.get_mut(&key) else { return };
        if endpoint.outlier.accepted(&self.settings) {
            endpoint.rejoin(now);
        }
        endpoint.accept.sample(elapsed, endpoint.best.accept, now);
    }

    /// Records a response, which shows that the endpoint is neither broken nor hung.
    pub fn answered(&mut self, key: K, now: Instant) {
        let Some(endpoint) = self.endpoints.get_mut(&key) else { return };
        if endpoint.outlier.answered(now) {
            endpoint.rejoin(now);
        }
    }

    /// Records how long a caller waited, from its first byte, without judging the endpoint.
    pub fn waited(&mut self, key: K, after: Duration, now: Instant) {
        if let Some(endpoint) = self.endpoints.get_mut(&key) {
            endpoint.response.sample(after, endpoint.best.response, now);
        }
    }

    /// Records a failed attempt that started at `began`. Returns the resulting ejection, if any.
    /// `random` is from 0 to 1.
    pub fn failed(
        &mut self,
        key: K,
        fault: EndpointFault,
        began: Instant,
        now: Instant,
        random: f64,
    ) -> Option<Ejection> {
        let is_left_to_overflow = match fault {
            EndpointFault::Hung => self.record_timeout(key, began, now),
            EndpointFault::Broken => self.fails_elsewhere(self.endpoints.get(&key)?, now),
            EndpointFault::Refused | EndpointFault::Unresponsive => false,
        };
        let endpoint = self.endpoints.get_mut(&key)?;
        // an ejection would move all calls instead of those that gain, but nothing else moves a
        // call with affinity
        let must_eject = endpoint.is_only_candidate || self.settings.always_ejects;
        if is_left_to_overflow && endpoint.outlier.is_active() && !must_eject {
            return None;
        }
        endpoint.outlier.failed(fault, began, now, random, &self.settings)
    }

    /// Whether another tier fails like `endpoint`, and overflow can reach all that do not.
    fn fails_elsewhere(&self, endpoint: &EndpointStats, now: Instant) -> bool {
        let similar = endpoint.load.likely_failure_rate(now) * SIMILAR_FAILURES;
        let fails = |other: &EndpointStats| other.load.likely_failure_rate(now) > similar;
        let takes_overflow = |other: &EndpointStats| {
            other.overflow_tier.is_some()
                && endpoint.policy_digest.is_none_or(|own| other.policy_digest == Some(own))
        };
        let candidates = || self.endpoints.values().filter(|other| other.seen >= endpoint.seen);
        candidates().any(|other| other.overflow_tier != endpoint.overflow_tier && fails(other))
            && candidates().all(|other| takes_overflow(other) || fails(other))
    }

    /// Records that a call no longer waits for its response head or first byte, after `elapsed`.
    /// Returns the outcome for [`ended`](Self::ended), unless the call fails later.
    pub fn end_wait(
        &mut self,
        choice: &BalancerChoice<K>,
        outcome: CallOutcome,
        elapsed: Duration,
        report: Option<LoadReport>,
        now: Instant,
    ) -> CallOutcome {
        let Some(endpoint) = self.endpoints.get_mut(&choice.key) else { return outcome };
        let is_client_error = outcome == CallOutcome::ClientError;
        let outcome = if is_client_error { CallOutcome::Succeeded } else { outcome };
        // an error is not a fast response
        if outcome == CallOutcome::Succeeded {
            endpoint.client_errors +=
                (f64::from(is_client_error) - endpoint.client_errors) * CLIENT_ERROR_WEIGHT;
            endpoint.response.sample(elapsed, endpoint.best.response, now);
        }
        let outcome = endpoint.load.end_wait(choice.call, outcome, elapsed, report, now);
        if endpoint.load.is_congested() {
            // their capacity is needed, and they may have had a backlog only
            let wait = if endpoint.load.is_queue_too_long {
                self.settings.ejection
            } else {
                self.settings.ejection.saturating_mul(CONGESTED_EJECTIONS)
            };
            for other in self.endpoints.values_mut() {
                other.outlier.shorten_if_hung(wait);
            }
        }
        if is_client_error { CallOutcome::ClientError } else { outcome }
    }

    /// Records that a selected connection ended or was never established. A trial without a result
    /// is repeated with another connection.
    pub fn ended(&mut self, choice: &BalancerChoice<K>, outcome: CallOutcome, now: Instant) {
        self.record_operation(choice, outcome, now);
        let outcome =
            if outcome == CallOutcome::ClientError { CallOutcome::Succeeded } else { outcome };
        let Some(endpoint) = self.endpoints.get_mut(&choice.key) else { return };
        if choice.trial && outcome == CallOutcome::Succeeded {
            endpoint.load.end_outage();
        }
        endpoint.load.record_outcome(outcome, self.call_interval, now);
        endpoint.in_flight = endpoint.in_flight.saturating_sub(1);
        if choice.trial {
            endpoint.outlier.cancel_trial(now);
        }
    }

    /// Whether the endpoint may be connected to in advance: it is not ejected, or its ejection has
    /// expired.
    pub fn may_connect(&self, key: K, now: Instant) -> bool {
        self.endpoints
            .get(&key)
            .is_none_or(|endpoint| endpoint.outlier.is_active() || endpoint.outlier.is_due(now))
    }

    /// The endpoints of recent choices.
    pub fn keys(&self) -> impl Iterator<Item = K> {
        self.endpoints.keys().copied()
    }

    /// Number of endpoints that are ejected or awaiting a trial.
    pub fn ejected(&self) -> usize {
        self.endpoints.values().filter(|endpoint| !endpoint.outlier.is_active()).count()
    }

    /// Number of tracked endpoints.
    pub fn len(&self) -> usize {
        self.endpoints.len()
    }

    /// Whether no endpoints are tracked.
    pub fn is_empty(&self) -> bool {
        self.endpoints.is_empty()
    }

    /// Number of open connections to `key`.
    pub fn in_flight(&self, key: K) -> u32 {
        self.endpoints.get(&key).map_or(0, |endpoint| endpoint.in_flight)
    }

    fn track(&mut self, candidates: &[EndpointCandidate<K>], now: Instant) {
        if candidates.len() > 1
            && let Some(before) = self.chosen_at.replace(now)
        {
            let interval = now.saturating_duration_since(before).as_secs_f64();
            let weight = if self.call_interval == 0.0 { 1.0 } else { INTERVAL_WEIGHT };
            self.call_interval += (interval - self.call_interval) * weight;
        }
        let others = !self.endpoints.is_empty();
        for candidate in candidates {
            let endpoint = self
                .endpoints
                .entry(candidate.key)
                .or_insert_with(|| EndpointStats::new(now, others));
            endpoint.seen = now;
            endpoint.is_only_candidate = candidates.len() == 1;
            endpoint.policy_digest = candidate.policy_digest;
            endpoint.overflow_tier =
                (candidate.takes_overflow && !candidate.tier.stale).then_some(candidate.tier);
        }
        if self.pruned_at.is_none_or(|at| now.saturating_duration_since(at) >= PRUNE_INTERVAL) {
            self.pruned_at = Some(now);
            self.endpoints.retain(|_, endpoint| !endpoint.is_expired(now, IDLE_RETENTION));
        }
    }

    fn ejection_status(&self, key: K, now: Instant) -> EjectionStatus {
        let Some(outlier) = self.endpoints.get(&key).map(|endpoint| &endpoint.outlier) else {
            return EjectionStatus::Active;
        };
        match outlier.ejected_until() {
            _ if outlier.is_active() => EjectionStatus::Active,
            Some(until) if until <= now => EjectionStatus::TrialDue(until),
            until => EjectionStatus::Ejected(until),
        }
    }

    fn load(
        &self,
        candidates: &[EndpointCandidate<K>],
        eligible: &Eligibility,
        tier: LocalityTier,
    ) -> TierLoad {
        let mut total = 0.0;
        let mut available = 0.0;
        let mut in_flight = 0.0;
        let mut count = 0.0;
        for (at, candidate) in
            candidates.iter().enumerate().filter(|(_, candidate)| candidate.tier == tier)
        {
            let weight = f64::from(candidate.weight.max(1));
            total += weight;
            if eligible.available(at) {
                available += weight;
                in_flight += f64::from(self.in_flight(candidate.key));
                count += 1.0;
            }
        }
        TierLoad {
            tier,
            total,
            available,
            in_flight: if count > 0.0 { in_flight / count } else { 0.0 },
        }
    }

    /// Draws two of the candidates at the indices `open` and returns the better one.
    fn pick_of_two(
        &mut self,
        candidates: &[EndpointCandidate<K>],
        open: &[usize],
        now: Instant,
        random: [f64; 2],
    ) -> Option<usize> {
        let open: Vec<(usize, &EndpointCandidate<K>)> =
            open.iter().filter_map(|at| Some((*at, candidates.get(*at)?))).collect();
        let weight = |candidate: &EndpointCandidate<K>| f64::from(candidate.weight.max(1));
        let served = |key: &K| self.endpoints.get(key).map_or(0.0, |endpoint| endpoint.served);
        let most = open.iter().map(|(_, candidate)| served(&candidate.key)).fold(0.0, f64::max);
        let mut weights = Vec::with_capacity(open.len());
        for (_, candidate) in &open {
            let endpoint = self.endpoints.get_mut(&candidate.key)?;
            endpoint.cap_credit(weight(candidate), most);
            weights.push(endpoint.weight(weight(candidate), &self.settings, now));
        }
        let (first, second) = draw_pair(&weights, random)?;
        let best = self.best_latencies(&open);
        let mean =
            weights.iter().sum::<f64>() / f64::from(u32::try_from(weights.len()).unwrap_or(1));
        let cost = |at: usize| {
            let endpoint = self.endpoints.get(&open.get(at)?.1.key)?;
            let load = f64::from(endpoint.in_flight) / weights.get(at)? + 1.0 / mean;
            Some(EndpointCost {
                latency: endpoint.latency(best, now),
                load,
                served: endpoint.served,
            })
        };
        let stats = |at: usize| self.endpoints.get(&open.get(at)?.1.key);
        // an endpoint that refuses calls only seems idle
        let is_second_better =
            cost(second)?.beats(&cost(first)?) && stats(second)?.answers_like(stats(first)?, now);
        let winner = if is_second_better { second } else { first };
        let (at, chosen) = *open.get(winner)?;
        self.endpoints.get_mut(&chosen.key)?.best = best;
        Some(at)
    }

    /// The lowest known accept and response latencies among `open`.
    fn best_latencies(&self, open: &[(usize, &EndpointCandidate<K>)]) -> BestLatencies {
        let least = |latency: fn(&EndpointStats) -> Option<f64>| {
            let known = open
                .iter()
                .filter_map(|(_, candidate)| latency(self.endpoints.get(&candidate.key)?));
            known.reduce(f64::min).unwrap_or(UNKNOWN_LATENCY)
        };
        BestLatencies {
            accept: least(|endpoint| endpoint.accept.last_estimate()),
            response: least(|endpoint| endpoint.response.last_estimate()),
        }
    }
}

#[cfg(test)]
mod tests;
