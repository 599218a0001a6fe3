//! Spillover between locality tiers: load fails over immediately and returns gradually.

use crate::split::normalize;
use crate::{BalancerSettings, LocalityTier};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A tier that was down for at most this long regains its share immediately.
const BRIEF_OUTAGE: Duration = Duration::from_millis(1500);
/// Maximum elapsed time counted in one step, so that failback spans several connections even after
/// an idle period.
const MAX_STEP: Duration = Duration::from_secs(1);
/// Seconds in which a saturated tier would lose its entire share.
const SHED_SECONDS: f64 = 1.0;
/// Fraction of the saturation threshold below which a tier's share grows again.
const RESUME_THRESHOLD: f64 = 0.9;

/// The capacity and load of one tier.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TierLoad {
    /// The tier.
    pub tier: LocalityTier,
    /// The total weight of its endpoints.
    pub total: f64,
    /// The weight of its available endpoints.
    pub available: f64,
    /// Average open connections per available endpoint.
    pub in_flight: f64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct TierShare {
    share: f64,
    /// The share that it had when its capacity dropped to zero, and when that happened.
    gone: Option<(f64, Instant)>,
}

/// The load shares of one service's tiers.
///
/// Load that a tier cannot take moves to the next one immediately. A recovered nearer tier regains
/// load at a constant rate, so that many clients together do not overwhelm it. A tier without an
/// alternative gets everything.
#[derive(Clone, Debug)]
pub struct Spillover {
    healthy: f64,
    saturated: Option<f64>,
    /// Maximum growth of a share per second.
    ramp_rate: f64,
    entries: BTreeMap<LocalityTier, TierShare>,
    last: Option<Instant>,
}

/// A tier's working state during one step.
struct TierAllocation {
    tier: LocalityTier,
    entry: TierShare,
    offered: bool,
    /// The share that its health allows.
    capacity: f64,
    /// Its capacity, reduced if it is saturated.
    wanted: f64,
    share: f64,
}

impl Spillover {
    /// Creates the initial state. `jitter` is a per-client factor near 1 that scales the failback
    /// rate.
    pub fn new(settings: &BalancerSettings, jitter: f64) -> Self {
        Self {
            healthy: f64::from(settings.healthy_share.clamp(1, 100)) / 100.0,
            saturated: settings.spill_in_flight.map(f64::from),
            ramp_rate: jitter / settings.return_time.as_secs_f64().max(0.001),
            entries: BTreeMap::new(),
            last: None,
        }
    }

    /// The initial state with the same settings.
    pub(crate) fn reset(&self) -> Self {
        Self { entries: BTreeMap::new(), last: None, ..*self }
    }

    /// Updates and returns the shares of `tiers`, which are ordered nearest first. The shares sum
    /// to 1, or are all 0 if no tier has capacity.
    pub fn step(&mut self, tiers: &[TierLoad], now: Instant) -> Vec<f64> {
        let first = self.last.is_none();
        let since = self.last.map_or(Duration::ZERO, |last| now.saturating_duration_since(last));
        self.last = Some(now);
        let up = if first { 1.0 } else { since.min(MAX_STEP).as_secs_f64() * self.ramp_rate };
        let mut parts = self.parts(tiers, since);
        self.allocate(&mut parts, up, now);
        distribute_remainder(&mut parts);
        self.entries.clear();
        for part in &parts {
            let had = part.entry.share;
            let gone = match part.entry.gone {
                _ if part.capacity > 0.0 => None,
                None if had > 0.0 => Some((had, now)),
                gone => gone.filter(|(_, at)| now.saturating_duration_since(*at) <= BRIEF_OUTAGE),
            };
            if part.offered || gone.is_some() {
                self.entries.insert(part.tier, TierShare { share: part.share, gone });
            }
        }
        let share = |load: &TierLoad| self.entries.get(&load.tier).map_or(0.0, |entry| entry.share);
        tiers.iter().map(share).collect()
    }

    /// Whether `only` is the sole tier and keeps all the load.
    pub(crate) fn keeps_full_share(&mut self, only: &TierLoad, now: Instant) -> bool {
        // ignore saturation: there is no other tier
        let all = TierShare { share: 1.0, gone: None };
        let keeps_full_share = self.entries.len() == 1
            && self.entries.get(&only.tier) == Some(&all)
            && self.capacity(only) >= 1.0;
        if keeps_full_share {
            self.last = Some(now);
        }
        keeps_full_share
    }

    /// The current tiers and those from the last step, nearest first. A tier that is no longer
    /// offered has no capacity.
    fn parts(&self, tiers: &[TierLoad], since: Duration) -> Vec<TierAllocation> {
        let none = |(tier, entry): (&LocalityTier, &TierShare)| {
            (
                *tier,
                TierAllocation {
                    tier: *tier,
                    entry: *entry,
                    offered: false,
                    capacity: 0.0,
                    wanted: 0.0,
                    share: 0.0,
                },
            )
        };
        let mut parts: BTreeMap<LocalityTier, TierAllocation> =
            self.entries.iter().map(none).collect();
        for load in tiers {
            let entry = self.entries.get(&load.tier).copied().unwrap_or_default();
            let capacity = self.capacity(load);
            let wanted = capacity.min(self.saturation_limit(load, entry.share, since));
            parts.insert(
                load.tier,
                TierAllocation {
                    tier: load.tier,
                    entry,
                    offered: true,
                    capacity,
                    wanted,
                    share: 0.0,
                },
            );
        }
        parts.into_values().collect()
    }

    fn capacity(&self, load: &TierLoad) -> f64 {
        if load.available <= 0.0 {
            return 0.0;
        }
        (load.available / load.total.max(load.available) / self.healthy).min(1.0)
    }

    /// The maximum share that a tier's open connections allow.
    fn saturation_limit(&self, load: &TierLoad, share: f64, since: Duration) -> f64 {
        match self.saturated {
            Some(most) if load.in_flight > most => {
                (share - since.as_secs_f64() / SHED_SECONDS).max(0.0)
            }
            Some(most) if load.in_flight > most * RESUME_THRESHOLD => share,
            _ => 1.0,
        }
    }

    /// Allocates shares from near to far. A share grows by at most `up` plus what nearer tiers
    /// released.
    fn allocate(&self, parts: &mut [TierAllocation], up: f64, now: Instant) {
        // The endpoints of a vanished tier may have moved to another tier. If there is a new one,
        // only that takes their share, so that a recovering tier keeps its rate.
        let is_new = |part: &TierAllocation| {
            part.offered && self.entries.get(&part.tier).is_none_or(|entry| entry.gone.is_some())
        };
        let has_new = parts.iter().any(is_new);
        let lost = parts.iter().filter(|part| !part.offered).map(|part| part.entry.share);
        let mut left = 1.0;
        let mut lost = lost.sum::<f64>();
        let mut released = 0.0;
        for part in parts {
            if is_new(part) || !has_new {
                released += std::mem::take(&mut lost);
            }
            let back = match part.entry.gone {
                Some((before, at)) if now.saturating_duration_since(at) <= BRIEF_OUTAGE => before,
                _ => 0.0,
            };
            let had = part.entry.share.max(back);
            let may = had + up + released;
            part.share = f64::min(part.wanted, left).min(may);
            left = f64::max(left - part.share, 0.0);
            if part.offered {
                released = f64::max(released + had - part.share, 0.0);
            }
        }
    }
}

/// Gives unallocated load to any tier with capacity, ignoring the ramp and saturation.
fn distribute_remainder(parts: &mut [TierAllocation]) {
    let mut left = 1.0 - parts.iter().map(|part| part.share).sum::<f64>();
    for part in parts.iter_mut() {
        let more = (part.capacity - part.share).min(left).max(0.0);
        part.share += more;
        left -= more;
    }
    let mut shares: Vec<f64> = parts.iter().map(|part| part.share).collect();
    if shares.iter().sum::<f64>() > 0.0 {
        normalize(&mut shares);
        parts.iter_mut().zip(shares).for_each(|(part, share)| part.share = share);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovering_tier_keeps_its_rate_when_the_rtt_of_another_changes() {
        let load = |path, available| TierLoad {
            tier: LocalityTier { stale: false, last_resort: false, distance: 2, path },
            total: 3.0,
            available,
            in_flight: 0.0,
        };
        let mut spillover = Spillover::new(&BalancerSettings::default(), 1.0);
        let start = Instant::now();
        assert_eq!(spillover.step(&[load(1, 0.0), load(5, 3.0)], start), [0.0, 1.0]);
        for (second, far, expected) in [(1, 5, 0.2), (2, 6, 0.4), (3, 5, 0.6)] {
            let now = start + Duration::from_secs(second);
            let shares = spillover.step(&[load(1, 3.0), load(far, 3.0)], now);
            assert!((shares[0] - expected).abs() < 1e-9, "after {second} s: {shares:?}");
        }
    }
}
