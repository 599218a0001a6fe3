//! Determines which candidates are eligible, and from which tier to select.

use super::EndpointCandidate;
use crate::LocalityTier;
use std::collections::BTreeMap;
use std::time::Instant;

/// The ejection status of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EjectionStatus {
    /// Not ejected.
    Active,
    /// The ejection expired at this time, and one trial connection is allowed.
    TrialDue(Instant),
    /// Ejected until this time, or `None` during a trial.
    Ejected(Option<Instant>),
}

/// The eligibility of each candidate.
#[derive(Debug)]
pub(super) struct Eligibility {
    /// Whether each candidate is available.
    available: Vec<bool>,
    /// When each candidate became due for a trial.
    due: Vec<Option<Instant>>,
    /// The candidates of each tier, nearest first.
    tiers: BTreeMap<LocalityTier, Vec<usize>>,
}

impl Eligibility {
    /// Evaluates `candidates` by their `status`. At most `max_percent` of a tier's healthy
    /// endpoints stay ejected; those whose ejection expires first are readmitted.
    pub(super) fn evaluate<K: Copy>(
        candidates: &[EndpointCandidate<K>],
        grade: impl Fn(K) -> EjectionStatus,
        max_percent: u8,
    ) -> Self {
        let mut tiers: BTreeMap<LocalityTier, Vec<usize>> = BTreeMap::new();
        for (at, candidate) in candidates.iter().enumerate() {
            tiers.entry(candidate.tier).or_default().push(at);
        }
        let statuses: Vec<EjectionStatus> =
            candidates.iter().map(|candidate| grade(candidate.key)).collect();
        let open = |at: usize| {
            candidates.get(at).is_some_and(|candidate| candidate.healthy && candidate.reachable)
        };
        let mut available: Vec<bool> = (0..candidates.len())
            .map(|at| open(at) && statuses[at] == EjectionStatus::Active)
            .collect();
        for members in tiers.values() {
            let mut out: Vec<(Option<Instant>, usize)> = Vec::new();
            let mut count = 0;
            for at in members.iter().copied().filter(|at| open(*at)) {
                count += 1;
                match statuses[at] {
                    EjectionStatus::Active => {}
                    EjectionStatus::TrialDue(until) => out.push((Some(until), at)),
                    EjectionStatus::Ejected(until) => out.push((until, at)),
                }
            }
            let others = available
                .iter()
                .enumerate()
                .any(|(at, available)| *available && !members.contains(&at));
            // readmit endpoints under trial last: one connection is enough
            out.sort_by_key(|(until, _)| (until.is_none(), *until));
            let back = out.len().saturating_sub(max_ejected(count, max_percent, others));
            out.iter().take(back).for_each(|(_, at)| available[*at] = true);
        }
        let due = statuses.iter().zip(candidates).map(|(grade, candidate)| match grade {
            EjectionStatus::TrialDue(until)
                if candidate.healthy && candidate.reachable && candidate.connected =>
            {
                Some(*until)
            }
            _ => None,
        });
        let due = due.collect();
        Self { available, due, tiers }
    }

    /// The tiers, nearest first.
    pub(super) fn tiers(&self) -> impl Iterator<Item = LocalityTier> {
        self.tiers.keys().copied()
    }

    /// Whether the candidate at index `at` is available.
    pub(super) fn available(&self, at: usize) -> bool {
        self.available.get(at).copied().unwrap_or(false)
    }

    /// Whether a call to the candidate at index `at` would be its trial.
    pub(super) fn is_due(&self, at: usize) -> bool {
        self.due.get(at).is_some_and(Option::is_some)
    }

    /// Returns the candidates to select from, given the tier `shares`, and whether this is a trial.
    /// Returns `None` if all were tried. Falls back to unavailable candidates, because their status
    /// may be wrong.
    pub(super) fn pool<K: Copy>(
        &self,
        candidates: &[EndpointCandidate<K>],
        shares: &[(LocalityTier, f64)],
        random: f64,
    ) -> Option<(Vec<usize>, bool)> {
        let untried = |at: &usize| candidates.get(*at).is_some_and(|candidate| !candidate.tried);
        if let Some(at) = self.trial(shares).filter(untried) {
            return Some((vec![at], true));
        }
        let drawn = draw_tier(shares, random);
        let order: Vec<LocalityTier> = drawn.into_iter().chain(self.tiers()).collect();
        let in_tier = |tier: LocalityTier, may: &dyn Fn(usize) -> bool| {
            let members = self.tiers.get(&tier)?.iter().copied();
            let pool: Vec<usize> = members.filter(|at| untried(at) && may(*at)).collect();
            Some(prefer_connected(candidates, pool)).filter(|pool| !pool.is_empty())
        };
        let usable = |at: usize| self.available(at);
        let ejected = |at: usize| candidates[at].healthy && candidates[at].reachable;
        let unreachable = |at: usize| candidates[at].healthy;
        let find = |may: &dyn Fn(usize) -> bool| order.iter().find_map(|tier| in_tier(*tier, may));
        let pool = find(&usable)
            .or_else(|| find(&ejected))
            .or_else(|| find(&unreachable))
            .or_else(|| find(&|_| true))?;
        Some((pool, false))
    }

    /// The candidates that may take a call from the one at the index `preferred`, nearest first.
    pub(super) fn overflow_targets<K>(
        &self,
        candidates: &[EndpointCandidate<K>],
        preferred: usize,
    ) -> impl Iterator<Item = usize> {
        let from = &candidates[preferred];
        self.tiers.values().flatten().copied().filter(move |at| {
            let to = &candidates[*at];
            let is_allowed = if to.tier == from.tier {
                to.takes_overflow || !from.takes_overflow
            } else {
                to.takes_overflow && !to.tier.stale && !to.tier.last_resort
            };
            is_allowed
                && (from.policy_digest.is_none() || from.policy_digest == to.policy_digest)
                && *at != preferred
                && (self.available(*at) || self.is_due(*at))
                && !to.tried
        })
    }

    /// The next endpoint to get a trial: the one waiting longest in the nearest tier, up to the
    /// farthest tier with load.
    fn trial(&self, shares: &[(LocalityTier, f64)]) -> Option<usize> {
        let farthest =
            shares.iter().filter(|(_, share)| *share > 0.0).map(|(tier, _)| *tier).max()?;
        let waits = |members: &Vec<usize>| {
            let due = members.iter().filter_map(|at| Some(((*self.due.get(*at)?)?, *at)));
            due.min().map(|(_, at)| at)
        };
        self.tiers.range(..=farthest).find_map(|(_, members)| waits(members))
    }
}

/// The connected candidates among the indices in `pool`, or all if none is connected.
pub(super) fn prefer_connected<K>(
    candidates: &[EndpointCandidate<K>],
    mut pool: Vec<usize>,
) -> Vec<usize> {
    if pool.iter().any(|at| candidates[*at].connected) {
        pool.retain(|at| candidates[*at].connected);
    }
    pool
}

/// How many of `count` endpoints may stay ejected. `others` is whether another tier has available
/// endpoints.
fn max_ejected(count: usize, max_percent: u8, others: bool) -> usize {
    if max_percent == 0 {
        return 0;
    }
    let may = (count * usize::from(max_percent.min(100)) / 100).max(1);
    if others { may } else { may.min(count.saturating_sub(1)) }
}

/// Draws a tier in proportion to `shares`.
fn draw_tier(shares: &[(LocalityTier, f64)], random: f64) -> Option<LocalityTier> {
    let mut left = random;
    for (tier, share) in shares {
        left -= share;
        if left < 0.0 {
            return Some(*tier);
        }
    }
    None
}
