//! Confirms that a path is degraded, and tries other paths until one is better.
//!
//! Our own traffic causes loss and delay too. If the delivered rate has fallen, the path itself
//! has changed, and a better one only has to carry part of the former rate. Otherwise it must carry
//! four times the traffic, which no equal path can, and none behind the same bottleneck.

use crate::candidates::{CandidateSet, LinkPathId};
use crate::quality::{PathFault, PathQuality, SEVERE_LOSS, is_much_lower};
use crate::trial::{MAX_TRIAL_RATE, MIN_TRIAL_RATE, PathTrial};
use std::collections::BTreeSet;
use std::mem::discriminant;
use std::time::{Duration, Instant};

/// How long a path is observed. Only the second half counts, so that short faults end first.
const OBSERVE_FOR: Duration = Duration::from_millis(1000);
/// A trial can fail, pass and time out after these times.
const FAIL_AFTER: Duration = Duration::from_millis(200);
const PASS_AFTER: Duration = Duration::from_millis(600);
const TRIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// A path with the same moderate loss may by chance show little of it in a shorter trial.
const MODERATE_LOSS_TRIAL: Duration = Duration::from_millis(2600);
/// If the rate has collapsed, so many packets are enough.
const MODERATE_LOSS_PACKETS: u64 = 250;
/// How long a tunnel may take to open, plus six round trips.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(1);
/// 2 Mbit/s. Below it, the rate varies too much to tell anything, and trials cost little.
const HEAVY_RATE: u64 = 250_000;
/// Among equal paths, one to the same gateway keeps the traffic in its zone.
const OTHER_GATEWAY_COST: Duration = Duration::from_millis(4);
const MAX_TRIALS: usize = 6;
/// Fewer packets say too little about a path.
const MIN_PACKETS: u64 = 10;

/// A confirmed fault.
#[derive(Clone, Debug)]
pub(crate) struct Degradation {
    pub(crate) at: Instant,
    pub(crate) path: LinkPathId,
    pub(crate) fault: PathFault,
    pub(crate) cost: Duration,
    /// The traffic on all but the `healthy` paths, and its recent maximum.
    pub(crate) rate: u64,
    pub(crate) peak: u64,
    /// The default paths that carry traffic without a fault.
    pub(crate) healthy: BTreeSet<LinkPathId>,
}

impl Degradation {
    pub(crate) fn has_rate_fallen(&self) -> bool {
        self.rate < self.peak * 3 / 5
    }

    /// Whether the traffic is heavy enough to cause the fault, and has not slowed down.
    pub(crate) fn may_be_own_congestion(&self) -> bool {
        self.rate >= HEAVY_RATE && !self.has_rate_fallen()
    }

    /// Whether a transfer goes on at a small part of its former rate.
    pub(crate) fn has_rate_collapsed(&self) -> bool {
        self.peak >= HEAVY_RATE
            && (MIN_TRIAL_RATE.max(self.peak / 50) / 4..self.peak / 4).contains(&self.rate)
    }

    /// Whether a transfer has met loss that congestion control could cause by itself.
    fn has_moderate_loss(&self) -> bool {
        matches!(self.fault, PathFault::Loss(..SEVERE_LOSS)) && self.peak >= HEAVY_RATE
    }

    /// Whether the rate had fallen, and `rate` is close to the former one.
    pub(crate) fn has_recovered_at(&self, rate: u64) -> bool {
        self.has_rate_fallen() && rate > HEAVY_RATE.max(self.peak * 3 / 4)
    }

    /// The rate that another path must carry. `None` if no trial can show that.
    fn required_rate(&self) -> Option<u64> {
        if self.has_rate_fallen() {
            // both may share an uplink that the former rate has filled
            return Some((self.rate * 3).min((self.peak - self.rate) * 3 / 4));
        }
        Some(self.rate * 4).filter(|rate| *rate <= MAX_TRIAL_RATE)
    }
}

pub(crate) enum SearchOutcome {
    /// The fault has ended, or is known.
    Recovered,
    NoBetterPath(Degradation),
    Found(Degradation, LinkPathId),
}

#[derive(Debug)]
enum SearchStage {
    Observe {
        path: LinkPathId,
        peak: u64,
        until: Instant,
    },
    /// Padding on the path itself shows whether it has a rate limit.
    Load(Degradation),
    Compare(Degradation),
}

#[derive(Debug)]
pub(crate) struct PathSearch {
    stage: SearchStage,
    pub(crate) trial: Option<PathTrial>,
    failed: Vec<LinkPathId>,
    /// Up to this cost, no path is tried for what may be our own congestion.
    known_cost: Duration,
}

impl PathSearch {
    /// Begins with a `path` that looks degraded. `peak` is the link's highest recent rate.
    pub(crate) fn new(now: Instant, path: LinkPathId, peak: u64, known_cost: Duration) -> Self {
        let stage = SearchStage::Observe { path, peak, until: now + OBSERVE_FOR };
        Self { stage, trial: None, failed: Vec::new(), known_cost }
    }

    pub(crate) fn has_sent_padding(&self) -> bool {
        self.trial.is_some() || !self.failed.is_empty()
    }

    /// The gateway to which a tunnel should be tried.
    pub(crate) fn confirmed_path(&self) -> Option<LinkPathId> {
        match &self.stage {
            SearchStage::Compare(found) => found.required_rate().map(|_| found.path),
            _ => None,
        }
    }

    pub(crate) fn poll(&mut self, paths: &CandidateSet) -> Option<SearchOutcome> {
        let found = match &self.stage {
            SearchStage::Observe { until, .. } if paths.now < *until => return None,
            &SearchStage::Observe { path, peak, .. } => match observe(paths, path, peak) {
                Some(found) if found.may_be_own_congestion() && found.cost <= self.known_cost => {
                    return Some(SearchOutcome::Recovered);
                }
                Some(found) if needs_load(&found) => {
                    // senders that have backed off leave a policer with a full bucket
                    let rate = (found.rate * 6).min(found.peak / 2);
                    self.trial = Some(PathTrial::start(paths, path, rate));
                    self.stage = SearchStage::Load(found);
                    return None;
                }
                Some(found) if !matches!(found.fault, PathFault::Throttled(_)) => found,
                _ => return Some(SearchOutcome::Recovered),
            },
            SearchStage::Load(found) => {
                let trial = self.trial.filter(|trial| trial.age(paths.now) >= FAIL_AFTER)?;
                let loaded = paths.measure(found.path, trial.midpoint(paths.now));
                let is_full = |quality: PathQuality| {
                    quality.has_severe_loss()
                        || quality.is_delayed() && quality.delivered < found.rate * 2
                };
                if !loaded.is_some_and(is_full) {
                    return (trial.age(paths.now) >= PASS_AFTER)
                        .then_some(SearchOutcome::Recovered);
                }
                self.trial = None;
                Degradation { at: paths.now, ..found.clone() }
            }
            SearchStage::Compare(found) => {
                Degradation { path: successor(paths, found).unwrap_or(found.path), ..found.clone() }
            }
        };
        self.stage = SearchStage::Compare(found.clone());
        self.compare(paths, found)
    }

    fn compare(&mut self, paths: &CandidateSet, found: Degradation) -> Option<SearchOutcome> {
        let rate = affected_rate(paths, &found.healthy);
        if found.has_recovered_at(rate) || !paths.working.contains(&found.path) {
            return Some(SearchOutcome::Recovered);
        }
        // either the padding displaces the traffic, or a new fault needs its own search
        if found.may_be_own_congestion() && rate < found.rate / 2 {
            return Some(SearchOutcome::NoBetterPath(found));
        }
        if let Some(trial) = self.trial {
            if has_passed(paths, &found, trial)? {
                return Some(SearchOutcome::Found(found, trial.path));
            }
            self.failed.push(trial.path);
        }
        let rate = if self.failed.len() < MAX_TRIALS { found.required_rate() } else { None };
        let next = self.next_candidate(paths, &found).zip(rate);
        self.trial = next.map(|(path, rate)| PathTrial::start(paths, path, rate));
        let tunnel_due = found.at + TUNNEL_TIMEOUT + paths.base_rtt(found.path) * 6;
        let is_over = self.trial.is_none() && (rate.is_none() || paths.now >= tunnel_due);
        is_over.then_some(SearchOutcome::NoBetterPath(found))
    }

    /// The cheapest path that looks better. Paths of one kind often share a fault, so the kinds
    /// take turns.
    fn next_candidate(&self, paths: &CandidateSet, found: &Degradation) -> Option<LinkPathId> {
        let since = paths.ago(OBSERVE_FOR);
        let current = paths.measure(found.path, since)?;
        let kind = |id: &LinkPathId| (discriminant(&id.route), paths.default.contains(id));
        let untried = paths.working.iter().filter(|id| !self.failed.contains(id));
        let ranked = untried.filter(|id| **id != found.path).filter_map(|id| {
            let quality =
                paths.measure(*id, since).filter(|quality| quality.sent >= MIN_PACKETS)?;
            let is_promising = quality.looks_better_than(&current)
                || is_limited(found, &current) && quality.is_clean();
            let failures = self.failed.iter().filter(|other| kind(other) == kind(id)).count();
            // padding behind the same bottleneck would only slow the traffic down
            let is_harmful = found.may_be_own_congestion() && (failures > 0 || !quality.is_clean());
            let cost = quality.cost() + OTHER_GATEWAY_COST * u32::from(id.node != found.path.node);
            (is_promising && !is_harmful).then_some((failures, cost, *id))
        });
        ranked.min().map(|(.., id)| id)
    }
}

/// What the observation has shown. Without loss or delay, the fault can only be a rate limit.
fn observe(paths: &CandidateSet, path: LinkPathId, peak: u64) -> Option<Degradation> {
    let since = paths.ago(OBSERVE_FOR / 2);
    let quality = paths.measure(path, since)?;
    let is_fine = |other: PathQuality| {
        other.is_clean() && other.looks_better_than(&quality) && other.traffic >= MIN_TRIAL_RATE
    };
    let others = paths.default.iter().copied().filter(|id| *id != path);
    let healthy = others.filter(|id| paths.measure(*id, since).is_some_and(is_fine)).collect();
    let rate = affected_rate(paths, &healthy);
    let unaffected = paths.traffic(since) - rate;
    Some(Degradation {
        at: paths.now,
        path,
        fault: paths.fault(&quality).unwrap_or(PathFault::Throttled(rate)),
        cost: quality.cost(),
        rate,
        peak: peak.saturating_sub(unaffected),
        healthy,
    })
}

/// Whether only more load can confirm the fault: congestion control may have adapted to a limit.
fn needs_load(found: &Degradation) -> bool {
    matches!(found.fault, PathFault::Throttled(_)) && found.has_rate_collapsed()
}

/// The default path that has taken over the traffic. Connections change their path now and then.
fn successor(paths: &CandidateSet, found: &Degradation) -> Option<LinkPathId> {
    let traffic =
        |id| paths.measure(id, paths.ago(FAIL_AFTER)).map_or(0, |quality| quality.traffic);
    let busiest =
        paths.default.difference(&found.healthy).copied().max_by_key(|id| traffic(*id))?;
    let has_left = traffic(found.path) < found.rate / 8 && traffic(busiest) > found.rate / 4;
    // a degraded path looks dead for moments
    let is_replaced =
        !paths.working.contains(&found.path) && paths.recent(busiest)?.fault().is_some();
    (is_replaced || has_left && found.has_rate_collapsed()).then_some(busiest)
}

/// The current traffic on all but the `healthy` paths.
fn affected_rate(paths: &CandidateSet, healthy: &BTreeSet<LinkPathId>) -> u64 {
    let affected = paths.meters.keys().filter(|id| !healthy.contains(id));
    let measured = affected.filter_map(|id| paths.measure(*id, paths.ago(OBSERVE_FOR / 2)));
    measured.map(|quality| quality.traffic).sum()
}

/// Whether the rate is still as low as when it collapsed, with or without a queue.
fn is_limited(found: &Degradation, current: &PathQuality) -> bool {
    found.has_rate_collapsed() && (found.rate / 8..found.rate * 2).contains(&current.traffic)
}

/// The result of a trial, once it is known.
fn has_passed(paths: &CandidateSet, found: &Degradation, trial: PathTrial) -> Option<bool> {
    let age = trial.age(paths.now);
    let since = trial.midpoint(paths.now);
    if age >= TRIAL_TIMEOUT {
        return Some(false);
    }
    let (tried, current) =
        paths.measure(trial.path, since).zip(paths.measure(found.path, since))?;
    let required = found.required_rate().map_or(trial.rate, |rate| rate.min(trial.rate));
    let carries_rate = tried.delivered.saturating_sub(tried.traffic) >= required * 4 / 5;
    // the padding itself may have made the current path worse
    let is_better = tried.is_better_than(&current)
        && is_much_lower(tried.cost(), found.cost)
        && paths.fault(&current).is_some()
        || is_limited(found, &current) && tried.is_clean();
    // padding is steadier than traffic, so it loses somewhat less on an equal path
    let is_conclusive = if found.has_moderate_loss() && !current.has_severe_loss() {
        let is_urgent = found.has_rate_collapsed() && tried.sent >= MODERATE_LOSS_PACKETS;
        let needed_age = if is_urgent { PASS_AFTER } else { MODERATE_LOSS_TRIAL };
        age >= needed_age && tried.has_little_loss()
    } else {
        age >= PASS_AFTER
    };
    if is_conclusive && carries_rate && is_better {
        return Some(true);
    }
    let slow_start =
        if trial.path.is_tcp() { PASS_AFTER + tried.base_rtt * 10 } else { FAIL_AFTER };
    let is_overloaded = tried.fault().is_some() && !(carries_rate && is_better);
    (age >= slow_start && is_overloaded).then_some(false)
}
