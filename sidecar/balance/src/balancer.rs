//! The choice for one service.

mod eligibility;

use crate::endpoint::EndpointStats;
use crate::latency::LatencyEstimate;
use crate::outlier_detection::{Ejection, EndpointFault};
use crate::power_of_two::{EndpointCost, draw_pair};
use crate::spillover::{Spillover, TierLoad};
use crate::{BalancerSettings, LocalityTier};
use eligibility::{EjectionStatus, Eligibility};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long an endpoint is remembered that is no candidate any more, and has no connection.
const IDLE_RETENTION: Duration = Duration::from_secs(120);
/// How often those that are not remembered any more are looked for.
const PRUNE_INTERVAL: Duration = Duration::from_secs(10);
/// The latency that is assumed of an endpoint while none is known at all, in seconds.
const UNKNOWN_LATENCY: f64 = 0.0;

/// An endpoint that a connection may go to.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct EndpointCandidate<K> {
    /// Which one.
    pub key: K,
    /// How near it is.
    pub tier: LocalityTier,
    /// Its share of the load of its tier; at least 1.
    pub weight: u16,
    /// It takes connections, by what its cluster says.
    pub healthy: bool,
    /// Nobody suspects its cluster to be silent.
    pub reachable: bool,
    /// A connection to it stands.
    pub connected: bool,
    /// It was tried for this connection already.
    pub tried: bool,
}

/// What was chosen.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BalancerChoice<K> {
    /// Which endpoint.
    pub key: K,
    /// Its tier.
    pub tier: LocalityTier,
    /// The share of the load that its tier has, 0 to 1.
    pub share: f64,
    /// The share of all tiers but the nearest.
    pub spilled: f64,
    /// It was ejected, and this connection shows whether it is well again.
    pub trial: bool,
}

/// Chooses among the endpoints `K` of one service, and learns how they do.
///
/// After [`choose`](Self::choose) the caller says how it went: first [`accepted`](Self::accepted) or [`failed`](Self::failed), perhaps
/// [`answered`](Self::answered), and in the end [`ended`](Self::ended), exactly once for each choice.
#[derive(Debug)]
pub struct Balancer<K> {
    settings: BalancerSettings,
    endpoints: BTreeMap<K, EndpointStats>,
    spillover: Spillover,
    pruned_at: Option<Instant>,
}

impl<K: Copy + Ord> Balancer<K> {
    /// Nothing is known yet. `pace` is this client's own number around 1, by which its returns differ from those of others.
    pub fn new(settings: BalancerSettings, jitter: f64) -> Self {
        Self {
            settings,
            endpoints: BTreeMap::new(),
            spillover: Spillover::new(&settings, jitter),
            pruned_at: None,
        }
    }

    /// Which of `candidates` gets a connection at `now`: an untried one, and one that takes connections if there is any. `random` are
    /// three numbers from 0 to 1, without 1.
    pub fn choose(
        &mut self,
        candidates: &[EndpointCandidate<K>],
        now: Instant,
        random: [f64; 3],
    ) -> Option<BalancerChoice<K>> {
        self.track(candidates, now);
        if let [single] = candidates
            && let Some(choice) = self.single(single, now)
        {
            return Some(choice);
        }
        self.choose_weighted(candidates, now, random)
    }

    fn choose_weighted(
        &mut self,
        candidates: &[EndpointCandidate<K>],
        now: Instant,
        random: [f64; 3],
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
        let parts: Vec<(LocalityTier, f64)> = loads.iter().map(|load| load.tier).zip(shares).collect();
        let (open, trial) = eligible.pool(candidates, &parts, random[0])?;
        let at = self.pick_of_two(candidates, &open, now, [random[1], random[2]])?;
        let chosen = candidates.get(at)?;
        let endpoint = self.endpoints.get_mut(&chosen.key)?;
        endpoint.in_flight = endpoint.in_flight.saturating_add(1);
        if trial {
            endpoint.outlier.start_trial(now);
        }
        let effective_weight = endpoint.weight(f64::from(chosen.weight.max(1)), &self.settings, now);
        endpoint.served += 1.0 / effective_weight;
        let share = parts.iter().find(|(tier, _)| *tier == chosen.tier).map_or(0.0, |(_, share)| *share);
        Some(BalancerChoice {
            key: chosen.key,
            tier: chosen.tier,
            share,
            spilled: (1.0 - near).max(0.0),
            trial,
        })
    }

    /// The choice of the `only` candidate, where it is well and has had all the load: there is nothing to weigh.
    fn single(&mut self, single: &EndpointCandidate<K>, now: Instant) -> Option<BalancerChoice<K>> {
        let weight = f64::from(single.weight.max(1));
        let endpoint = self.endpoints.get_mut(&single.key)?;
        let usable = single.healthy && single.reachable && !single.tried && endpoint.outlier.is_active();
        let in_flight = f64::from(endpoint.in_flight);
        let load = TierLoad { tier: single.tier, total: weight, available: weight, in_flight };
        if !usable || !self.spillover.keeps_full_share(&load, now) {
            return None;
        }
        let known = |latency: &LatencyEstimate| latency.last_estimate().unwrap_or(UNKNOWN_LATENCY);
        endpoint.best = (known(&endpoint.accept), known(&endpoint.response));
        endpoint.in_flight = endpoint.in_flight.saturating_add(1);
        endpoint.served += 1.0 / endpoint.weight(weight, &self.settings, now);
        Some(BalancerChoice { key: single.key, tier: single.tier, share: 1.0, spilled: 0.0, trial: false })
    }

    /// The endpoint took the connection, after `took`.
    pub fn accepted(&mut self, key: K, elapsed: Duration, now: Instant) {
        let Some(endpoint) = self.endpoints.get_mut(&key) else { return };
        if endpoint.outlier.accepted(&self.settings) {
            endpoint.rejoin(now);
        }
        endpoint.accept.sample(elapsed, endpoint.best.0, now);
    }

    /// The first byte of the answer came, `took` after the client's first byte, if that was before it.
    pub fn answered(&mut self, key: K, elapsed: Option<Duration>, now: Instant) {
        let Some(endpoint) = self.endpoints.get_mut(&key) else { return };
        endpoint.outlier.answered();
        if let Some(elapsed) = elapsed {
            endpoint.response.sample(elapsed, endpoint.best.1, now);
        }
    }

    /// No answer had come `after` the client's first byte, and now nobody waits for one: it takes so long at least.
    pub fn abandoned(&mut self, key: K, after: Duration, now: Instant) {
        if let Some(endpoint) = self.endpoints.get_mut(&key) {
            endpoint.response.sample(after, endpoint.best.1, now);
        }
    }

    /// The endpoint failed, in an attempt that began at `began`. Returns whether that ejects it. `random` is from 0 to 1.
    pub fn failed(
        &mut self,
        key: K,
        fault: EndpointFault,
        (began, now): (Instant, Instant),
        random: f64,
    ) -> Option<Ejection> {
        let endpoint = self.endpoints.get_mut(&key)?;
        endpoint.outlier.failed(fault, (began, now), random, &self.settings)
    }

    /// A connection that was chosen has ended, or did not come about. `trial` is whether its choice was one: if nothing was said
    /// of the endpoint since, another connection will show whether it is well.
    pub fn ended(&mut self, key: K, trial: bool, now: Instant) {
        let Some(endpoint) = self.endpoints.get_mut(&key) else { return };
        endpoint.in_flight = endpoint.in_flight.saturating_sub(1);
        if trial {
            endpoint.outlier.cancel_trial(now);
        }
    }

    /// Whether a connection between sidecars may be made to it without being asked for: it is not ejected, or its time is over.
    pub fn may_connect(&self, key: K, now: Instant) -> bool {
        self.endpoints
            .get(&key)
            .is_none_or(|endpoint| endpoint.outlier.is_active() || endpoint.outlier.is_due(now))
    }

    /// How many endpoints are ejected, or were and have not been tried since.
    pub fn ejected(&self) -> usize {
        self.endpoints.values().filter(|endpoint| !endpoint.outlier.is_active()).count()
    }

    /// How many endpoints are remembered.
    pub fn len(&self) -> usize {
        self.endpoints.len()
    }

    /// Whether none is.
    pub fn is_empty(&self) -> bool {
        self.endpoints.is_empty()
    }

    /// Whether `key` is remembered.
    pub fn contains(&self, key: K) -> bool {
        self.endpoints.contains_key(&key)
    }

    /// Connections of `key` that are open.
    pub fn in_flight(&self, key: K) -> u32 {
        self.endpoints.get(&key).map_or(0, |endpoint| endpoint.in_flight)
    }

    fn track(&mut self, candidates: &[EndpointCandidate<K>], now: Instant) {
        let others = !self.endpoints.is_empty();
        for candidate in candidates {
            let endpoint =
                self.endpoints.entry(candidate.key).or_insert_with(|| EndpointStats::new(now, others));
            endpoint.seen = now;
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
        let (mut total, mut available, mut in_flight, mut count) = (0.0, 0.0, 0.0, 0.0);
        for (at, candidate) in candidates.iter().enumerate().filter(|(_, candidate)| candidate.tier == tier) {
            let weight = f64::from(candidate.weight.max(1));
            total += weight;
            if eligible.available(at) {
                available += weight;
                in_flight += f64::from(self.in_flight(candidate.key));
                count += 1.0;
            }
        }
        TierLoad { tier, total, available, in_flight: if count > 0.0 { in_flight / count } else { 0.0 } }
    }

    /// The better of two that are drawn from those at `open`.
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
        let mean = weights.iter().sum::<f64>() / f64::from(u32::try_from(weights.len()).unwrap_or(1));
        let cost = |at: usize| {
            let endpoint = self.endpoints.get(&open.get(at)?.1.key)?;
            let load = f64::from(endpoint.in_flight) / weights.get(at)? + 1.0 / mean;
            Some(EndpointCost { latency: endpoint.latency(best, now), load, served: endpoint.served })
        };
        let winner = if cost(second)?.beats(&cost(first)?) { second } else { first };
        let (at, chosen) = *open.get(winner)?;
        self.endpoints.get_mut(&chosen.key)?.best = best;
        Some(at)
    }

    /// The best latencies that are known of any.
    fn best_latencies(&self, open: &[(usize, &EndpointCandidate<K>)]) -> (f64, f64) {
        let least = |latency: fn(&EndpointStats) -> Option<f64>| {
            let known = open.iter().filter_map(|(_, candidate)| latency(self.endpoints.get(&candidate.key)?));
            known.reduce(f64::min).unwrap_or(UNKNOWN_LATENCY)
        };
        (
            least(|endpoint| endpoint.accept.last_estimate()),
            least(|endpoint| endpoint.response.last_estimate()),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EndpointFault;
    use proptest::prelude::*;

    /// What happens to the only endpoint between two choices: it may be told ill or silent, the last connection may go wrong, and time passes.
    fn history() -> impl Strategy<Value = Vec<(bool, bool, Option<EndpointFault>, u64)>> {
        let fault = prop_oneof![4 => Just(None), 1 => Just(Some(EndpointFault::Refused)), 1 => Just(Some(EndpointFault::Broken))];
        let step = (prop::bool::weighted(0.9), prop::bool::weighted(0.9), fault, 0u64..4000);
        prop::collection::vec(step, 1..60)
    }

    proptest! {
        #[test]
        fn the_only_endpoint_is_chosen_as_if_there_were_more_to_weigh(history in history(), saturated in prop::option::of(1u32..4)) {
            let settings = BalancerSettings { spill_in_flight: saturated, ..BalancerSettings::default() };
            let [mut short, mut long] = [(); 2].map(|()| Balancer::new(settings, 1.0));
            let mut now = Instant::now();
            for (healthy, reachable, fault, passes) in history {
                let tier = LocalityTier { last_resort: false, distance: 0, path: 0, stale: false };
                let only = [EndpointCandidate { key: 1, tier, weight: 3, healthy, reachable, connected: true, tried: false }];
                long.track(&only, now);
                prop_assert_eq!(short.choose(&only, now, [0.5; 3]), long.choose_weighted(&only, now, [0.5; 3]));
                for balancer in [&mut short, &mut long] {
                    match fault {
                        Some(fault) => drop(balancer.failed(1, fault, (now, now), 0.5)),
                        None => balancer.accepted(1, Duration::from_millis(passes), now),
                    }
                    if passes % 2 == 0 {
                        balancer.ended(1, false, now);
                    }
                }
                prop_assert_eq!(format!("{short:?}"), format!("{long:?}"));
                now += Duration::from_millis(passes);
            }
        }
    }
}
