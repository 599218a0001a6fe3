//! Simulates the registry cores (catalog, presence and federation) in virtual time, in several
//! clusters of three gateways. The network drops, delays, partitions in one direction and heals.
//! Nodes crash, stall, lose disks and have wrong clocks. `invariants/` has one invariant per file.
//! `CAUSEWAY_SEEDS=N` runs N seeds instead of 25, and `CAUSEWAY_SEED=N` runs one seed with a trace.
//! Consensus is a simplified model; the real implementation is tested in the store.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "test code outside test functions"
)]

mod coverage;
mod fleet;
mod invariants;
mod oracle;
mod rng;
mod seeded_bugs;
mod seeds;
mod world;

use coverage::Coverage;
use seeded_bugs::SeededBug;
use world::World;

#[test]
fn every_promise_holds_in_every_seed() {
    let mut seen = Coverage::default();
    for seed in seeds::chosen() {
        seen.absorb(&seeds::must_hold(seed));
    }
    if seeds::only().is_none() {
        assert!(
            seen.missing().is_empty(),
            "no seed has reached {:?}; reached: {seen:?}",
            seen.missing()
        );
    }
}

#[test]
fn every_seeded_bug_is_caught_by_its_invariant() {
    for (seeded_bug, invariant) in SeededBug::ALL {
        let caught = (0..100).find_map(|seed| {
            let violation = World::new(seed, *seeded_bug, false).live().err()?;
            (violation.invariant == *invariant).then_some(seed)
        });
        assert!(caught.is_some(), "{invariant:?} does not notice {seeded_bug:?} in 100 seeds");
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let run = |seed| {
        let mut world = World::new(seed, SeededBug::None, false);
        let verdict = world.live();
        (verdict, world.fingerprint())
    };
    assert_eq!(run(7), run(7));
    assert_ne!(run(7).1, run(8).1);
}
