//! Selects a subset of a service's endpoints when there are too many to send. No I/O.
//!
//! Requesters get different subsets of equally near endpoints, which spreads the load, and every
//! gateway computes the same subset for a requester. Each locality keeps its proportion of
//! unhealthy endpoints so that the sidecar can estimate its health. A few slots are reserved for
//! spillover to farther localities.

use causeway_model::{Health, WorkloadId};
use causeway_wire::cid::rendezvous;
use std::cmp::Reverse;

/// Minimum slots that a locality leaves to farther ones, if they have that many healthy endpoints.
const MIN_SPILLOVER_SLOTS: usize = 4;

/// The properties of an endpoint that affect selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndpointAttributes {
    /// The endpoint's instance.
    pub(super) instance: WorkloadId,
    /// Whether it accepts new requests.
    pub(super) health: Health,
    /// Distance from the requester. 0 is nearest.
    pub(super) distance: u8,
}

/// Up to `limit` of `all`, nearest first and healthy first within each distance. `seed` identifies
/// the requester.
pub(super) fn subset<T: Copy>(
    mut all: Vec<(EndpointAttributes, T)>,
    seed: u64,
    limit: usize,
) -> Vec<T> {
    all.sort_by_cached_key(|(attributes, _)| {
        let draining = attributes.health == Health::Draining;
        (
            draining,
            attributes.distance,
            attributes.health != Health::Healthy,
            Reverse(rendezvous(seed, attributes.instance.0)),
        )
    });
    if all.len() <= limit {
        return all.into_iter().map(|(_, endpoint)| endpoint).collect();
    }
    let (open, draining) =
        all.split_at(all.partition_point(|(attributes, _)| attributes.health != Health::Draining));
    let mut farther = count_healthy(open);
    let mut kept: Vec<T> = Vec::with_capacity(limit);
    for tier in open.chunk_by(|(one, _), (next, _)| one.distance == next.distance) {
        let (count, left) = (tier.len(), limit - kept.len());
        let healthy = count_healthy(tier);
        farther -= healthy;
        let slots = count.min(left - farther.min(spillover_slots(count, healthy, left)));
        let unhealthy = (count - healthy) * slots / count;
        let selected =
            tier.iter().take(slots - unhealthy).chain(tier.iter().skip(healthy).take(unhealthy));
        kept.extend(selected.map(|(_, endpoint)| endpoint));
    }
    kept.extend(draining.iter().map(|(_, endpoint)| endpoint).take(limit - kept.len()));
    kept
}

fn count_healthy<T>(of: &[(EndpointAttributes, T)]) -> usize {
    of.iter().filter(|(of, _)| of.health == Health::Healthy).count()
}

/// How many of the `left` slots a locality with `healthy` of `count` endpoints leaves to farther
/// ones. The less healthy it is, the more it leaves. With no healthy endpoint it keeps one slot, to
/// show that.
fn spillover_slots(count: usize, healthy: usize, left: usize) -> usize {
    if healthy == 0 {
        return left - usize::from(left > 1);
    }
    ((count - healthy) * left / count).max(MIN_SPILLOVER_SLOTS).min(left / 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::{BTreeMap, BTreeSet};

    const MOST: usize = 16;

    /// Returns `count` endpoints with the given distance and health, with instance ids starting at
    /// `first`.
    fn some(
        first: u64,
        count: u64,
        distance: u8,
        health: Health,
    ) -> Vec<(EndpointAttributes, u64)> {
        let traits =
            |instance| EndpointAttributes { instance: WorkloadId(instance), health, distance };
        (first..first + count).map(|instance| (traits(instance), instance)).collect()
    }

    /// Counts the selected instances in each range of 100 ids.
    fn hundreds(told: &[u64]) -> Vec<usize> {
        let mut counts = BTreeMap::from([(0, 0), (1, 0), (2, 0)]);
        told.iter().for_each(|instance| *counts.entry(instance / 100).or_default() += 1);
        counts.into_values().collect()
    }

    #[test]
    fn endpoints_are_spread_evenly_over_requesters() {
        let all = some(0, 40, 0, Health::Healthy);
        let mut told: BTreeMap<u64, u32> = BTreeMap::new();
        for seed in 1..=1000 {
            let one = subset(all.clone(), seed, MOST);
            assert_eq!(one.iter().collect::<BTreeSet<_>>().len(), MOST);
            one.into_iter().for_each(|instance| *told.entry(instance).or_default() += 1);
        }
        // Each is expected 400 times, with a binomial standard deviation of 15.
        assert!(
            told.len() == 40 && told.values().all(|count| (310..=490).contains(count)),
            "{told:?}"
        );
    }

    #[test]
    fn a_new_endpoint_changes_one_slot() {
        let (mut all, seed) = (some(0, 40, 0, Health::Healthy), 7);
        let before: BTreeSet<u64> = subset(all.clone(), seed, MOST).into_iter().collect();
        all.extend(some(40, 1, 0, Health::Healthy));
        let after: BTreeSet<u64> = subset(all, seed, MOST).into_iter().collect();
        assert!(before.difference(&after).count() <= 1);
    }

    #[test]
    fn the_nearest_endpoints_get_most_slots() {
        let near = some(0, 40, 0, Health::Healthy);
        let region = some(100, 40, 1, Health::Healthy);
        assert_eq!(hundreds(&subset([near.clone(), region.clone()].concat(), 3, MOST)), [12, 4, 0]);
        let far = some(200, 40, 2, Health::Healthy);
        assert_eq!(hundreds(&subset([far, region, near.clone()].concat(), 3, MOST)), [12, 2, 2]);
        assert_eq!(
            hundreds(&subset([near, some(100, 1, 1, Health::Healthy)].concat(), 3, MOST)),
            [15, 1, 0]
        );
    }

    #[test]
    fn a_locality_keeps_its_share_of_unhealthy_endpoints() {
        let near = [some(0, 20, 0, Health::Healthy), some(100, 20, 0, Health::Unhealthy)].concat();
        assert_eq!(hundreds(&subset(near.clone(), 3, MOST)), [8, 8, 0]);
        let region = some(200, 40, 1, Health::Healthy);
        assert_eq!(hundreds(&subset([near, region.clone()].concat(), 3, MOST)), [4, 4, 8]);
        let unhealthy = some(100, 40, 0, Health::Unhealthy);
        assert_eq!(hundreds(&subset([unhealthy, region].concat(), 3, MOST)), [0, 1, 15]);
    }

    #[test]
    fn draining_endpoints_get_the_remaining_slots() {
        let open = some(0, 14, 2, Health::Healthy);
        let all = [some(100, 10, 0, Health::Draining), open].concat();
        assert_eq!(hundreds(&subset(all, 3, MOST)), [14, 2, 0]);
    }

    proptest! {
        #[test]
        fn the_subset_is_full_and_has_a_healthy_endpoint_if_any_exists(
            all in prop::collection::vec((0u8..3, 0u8..3), 0..60), seed: u64, limit in 1usize..20,
        ) {
            let all: Vec<(EndpointAttributes, u64)> = all.into_iter().zip(0..).flat_map(|(
                (distance, health), instance
            )| {
                some(
                    instance, 1, distance,
                    [Health::Healthy, Health::Unhealthy, Health::Draining][usize::from(health)]
                )
            }).collect();
            let healthy: BTreeSet<u64> =
                all.iter().filter(
                    |(of, _)| of.health == Health::Healthy
                ).map(|(_, instance)| *instance).collect();
            let told = subset(all.clone(), seed, limit);
            prop_assert!(told.len() <= limit.min(all.len()));
            prop_assert!(all.len() > limit || told.len() == all.len());
            prop_assert_eq!(told.iter().collect::<BTreeSet<_>>().len(), told.len());
            prop_assert!(
                healthy.is_empty() || told.iter().any(|instance| healthy.contains(instance))
            );
        }
    }
}
