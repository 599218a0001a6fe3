//! Selects the seeds, and reports a failing one.

use crate::coverage::Coverage;
use crate::seeded_bugs::SeededBug;
use crate::world::World;

/// The default number of seeds.
const SEEDS: u64 = 25;

fn number(name: &str) -> Option<u64> {
    std::env::var(name)
        .ok()
        .map(|value| value.parse().unwrap_or_else(|_| panic!("{name}={value} is no number")))
}

/// The seed that `CAUSEWAY_SEED` selects, if any.
pub(crate) fn only() -> Option<u64> {
    number("CAUSEWAY_SEED")
}

pub(crate) fn chosen() -> std::ops::Range<u64> {
    match only() {
        Some(seed) => seed..seed + 1,
        None => 0..number("CAUSEWAY_SEEDS").unwrap_or(SEEDS),
    }
}

/// Prints how to rerun a seed on any panic, including one in a core.
struct Named(u64);

impl Drop for Named {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let seed = self.0;
            eprintln!(
                "seed {seed} failed: CAUSEWAY_SEED={seed} cargo test -p causeway-test-sim \
                 every_promise"
            );
        }
    }
}

/// Runs a seed and returns its coverage.
pub(crate) fn must_hold(seed: u64) -> Coverage {
    let named = Named(seed);
    let mut world = World::new(seed, SeededBug::None, only().is_some());
    if let Err(violation) = world.live() {
        panic!("{violation}");
    }
    drop(named);
    world.seen
}
