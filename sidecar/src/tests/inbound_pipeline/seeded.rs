//! Random policies and calls, compared with the model.
//!
//! `CAUSEWAY_SEED` sets the seed of the first scenario, and `CAUSEWAY_SEEDS` their number.

use super::auth_server::USERS;
use super::model::{ALLOW, Call, Check, Observation, Outcome, Rule, Scenario, Source, Via, Wire};
use super::recorder::Recorder;
use super::world::World;
use rand::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

const DEFAULT_SEEDS: u64 = 40;
const CALLS_PER_SEED: u64 = 25;
const PATHS: [&str; 4] = ["/public", "/admin", "/orders", "/public/../admin"];

fn pick<T: Copy>(rng: &mut StdRng, all: &[T]) -> T {
    *all.choose(rng).unwrap()
}

fn maybe<T: Copy>(rng: &mut StdRng, chance: f64, all: &[T]) -> Option<T> {
    rng.random_bool(chance).then(|| pick(rng, all))
}

fn scenario(rng: &mut StdRng) -> Scenario {
    let mut scenario = Scenario {
        burst: maybe(rng, 0.3, &[1, 2]),
        has_new_defaults: rng.random_bool(0.6),
        ..Scenario::default()
    };
    if rng.random_bool(0.15) {
        return scenario;
    }
    scenario.reads_tokens = rng.random_bool(0.6);
    scenario.check = maybe(rng, 0.7, &[Check::HttpGroup, Check::HttpGroupAndToken, Check::Grpc]);
    scenario.rules.extend(maybe(rng, 0.6, &[ALLOW]));
    let sources = [Source::Account("web"), Source::Account("edge"), Source::Network];
    for _ in 0..rng.random_range(1..4) {
        scenario.rules.push(Rule {
            allows: scenario.rules.is_empty() || rng.random_bool(0.4),
            from: maybe(rng, 0.4, &sources).unwrap_or(Source::Anyone),
            path: maybe(rng, 0.4, &PATHS[..2]),
            group: maybe(rng, 0.5, &USERS[..2]),
            subject: if scenario.reads_tokens { maybe(rng, 0.5, &USERS[..2]) } else { None },
        });
    }
    scenario
}

fn call(rng: &mut StdRng, id: u64) -> Call {
    Call {
        id,
        via: pick(rng, &Via::ALL),
        wire: pick(rng, &Wire::ALL),
        path: pick(rng, &PATHS),
        cookie: maybe(rng, 0.85, &["admin", "admin", "guest", "guest", "expired", "crash"]),
        group: maybe(rng, 0.5, &USERS[..2]),
        token: maybe(rng, 0.5, &USERS),
    }
}

async fn run(world: &World, recorder: &Recorder, seed: u64) -> BTreeSet<(Via, Wire, Outcome)> {
    let mut rng = StdRng::seed_from_u64(seed);
    let scenario = scenario(&mut rng);
    world.apply(&scenario);
    let began = Instant::now();
    let mut counts = BTreeMap::<Via, u64>::new();
    let mut reached = BTreeSet::new();
    for id in 0..CALLS_PER_SEED {
        let call = call(&mut rng, id);
        let asked = world.auth.asked();
        let outcome = world.call(call).await;
        // a denied request that arrives late shows up with the next call
        let seen =
            Observation { outcome, checks: world.auth.asked() - asked, received: recorder.take() };
        let take_permit = || {
            let count = counts.entry(call.via).or_default();
            let burst = scenario.burst.unwrap();
            // on a slow machine, each second may have added a permit
            let may_have_refilled = *count < burst + began.elapsed().as_secs();
            let is_within = *count < burst || may_have_refilled && outcome != Outcome::RateLimited;
            *count += u64::from(is_within);
            is_within
        };
        let expected = scenario.predict(&call, take_permit);
        assert_eq!(seen, expected, "CAUSEWAY_SEED={seed}\n{call:?}\n{scenario:?}");
        reached.insert((call.via, call.wire, outcome));
    }
    reached
}

#[tokio::test]
async fn the_application_receives_exactly_what_the_model_allows() {
    use Outcome::{Denied, InvalidToken, RateLimited, Served, ServerDenied, ServerFailed};
    let setting = |name| std::env::var(name).ok().map(|value| value.parse::<u64>().unwrap());
    let first = setting("CAUSEWAY_SEED").unwrap_or(0);
    let count = setting("CAUSEWAY_SEEDS").unwrap_or(DEFAULT_SEEDS);
    let (recorder, app) = Recorder::start().await;
    let world = World::start(app).await;
    let mut reached = BTreeSet::new();
    for seed in first..first + count {
        println!("CAUSEWAY_SEED={seed}");
        reached.extend(run(&world, &recorder, seed).await);
    }
    if count < DEFAULT_SEEDS {
        return;
    }
    for via in Via::ALL {
        for wire in Wire::ALL {
            for outcome in [Served, Denied] {
                assert!(reached.contains(&(via, wire, outcome)), "no {via:?} {wire:?} {outcome:?}");
            }
        }
        for outcome in [InvalidToken, RateLimited, ServerDenied, ServerFailed] {
            let is_reached = Wire::ALL.iter().any(|wire| reached.contains(&(via, *wire, outcome)));
            let is_possible = (via, outcome) != (Via::SharedPort, RateLimited);
            assert_eq!(is_reached, is_possible, "{via:?} {outcome:?}");
        }
    }
}
