//! Endpoint subsets that have enough replacements for the endpoints in evacuated zones.

use super::{EndpointAttributes, MIN_SPILLOVER_SLOTS, count_healthy, subset};
use causeway_model::EvacuatedShares;

/// Like [`subset`]. Evacuated zones give up their slots as the ramp advances, except for a few that
/// remain as a fallback.
pub(super) fn evacuated_subset<'a, T: Copy>(
    all: Vec<(EndpointAttributes, T)>,
    seed: u64,
    limit: usize,
    evacuated: &EvacuatedShares,
    zone: impl Fn(T) -> &'a String,
) -> Vec<T> {
    if evacuated.is_empty() || all.len() <= limit {
        return subset(all, seed, limit);
    }
    let percent = |endpoint: T| {
        let shares = evacuated.iter().filter(|share| share.zone.as_ref() == Some(zone(endpoint)));
        shares.map(|share| usize::from(share.percent.min(100))).max().unwrap_or(0)
    };
    let (inside, outside): (Vec<_>, Vec<_>) =
        all.iter().copied().partition(|(_, endpoint)| percent(*endpoint) > 0);
    let usual = subset(all, seed, limit);
    if inside.is_empty() || count_healthy(&outside) == 0 {
        return usual;
    }
    let percents = usual.into_iter().map(percent).filter(|percent| *percent > 0);
    let remaining = percents.map(|percent| 100 - percent).sum::<usize>() / 100;
    let slots = remaining.min(limit - MIN_SPILLOVER_SLOTS).max(MIN_SPILLOVER_SLOTS);
    let mut kept = subset(outside, seed, limit - slots.min(inside.len()));
    kept.extend(subset(inside, seed, limit - kept.len()));
    kept
}
