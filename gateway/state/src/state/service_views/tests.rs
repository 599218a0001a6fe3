use super::*;
use proptest::prelude::*;

const MOST: usize = 16;

/// Returns `count` endpoints with the given distance and health, with instance ids starting at
/// `first`.
fn some(first: u64, count: u64, distance: u8, health: Health) -> Vec<(EndpointAttributes, u64)> {
    let traits = |instance| EndpointAttributes { instance: WorkloadId(instance), health, distance };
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
    assert!(told.len() == 40 && told.values().all(|count| (310..=490).contains(count)), "{told:?}");
}

#[test]
fn the_subset_has_the_highest_scores_in_order() {
    for seed in 0..100 {
        let mut expected: Vec<u64> = (0..200).collect();
        expected.sort_by_key(|instance| Reverse(rendezvous(seed, *instance)));
        assert_eq!(subset(some(0, 200, 0, Health::Healthy), seed, MOST), expected[..MOST]);
    }
}

#[test]
fn a_new_endpoint_changes_one_slot() {
    let mut all = some(0, 40, 0, Health::Healthy);
    let seed = 7;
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

#[test]
fn an_evacuated_zone_leaves_its_slots_to_the_others() {
    let zones = ["AD-1".to_owned(), "AD-2".to_owned()];
    let slots = |percent, others, seed| {
        let share = causeway_model::EvacuatedShare { zone: Some(zones[0].clone()), percent };
        let all = [some(0, 90, 0, Health::Healthy), others].concat();
        let zone = |instance: u64| &zones[usize::from(instance >= 100)];
        hundreds(&evacuated_subset(all, seed, MOST, &[share].into_iter().collect(), zone))
    };
    for seed in 0..50 {
        assert_eq!(slots(10, some(100, 1, 0, Health::Healthy), seed), [15, 1, 0]);
        assert_eq!(slots(50, some(100, 40, 1, Health::Healthy), seed), [6, 10, 0]);
        assert_eq!(slots(100, some(100, 40, 1, Health::Healthy), seed), [4, 12, 0]);
        assert_eq!(slots(100, some(100, 40, 1, Health::Unhealthy), seed), [16, 0, 0]);
    }
}
