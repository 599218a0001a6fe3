//! Generated overloads and rare faults that lose calls without a warning. All servers are alike
//! and all callers are in one zone, so a random choice is hard to beat.

use super::engine::{Policy, simulate};
use super::scenario::{ClientSpec, INCIDENT, Scenario, ServerSpec, Situation, Variant};
use super::{SETTLED, number, seeds};
use crate::world::Random;
use causeway_balance::CallOutcome;

/// A scenario is repeated until it has this many calls, which keeps noise below the limit.
const MIN_CALLS: f64 = 15_000.0;

#[expect(clippy::cast_possible_truncation, reason = "small numbers")]
fn generate(seed: u64) -> Scenario {
    let mut random = Random::new(seed);
    let mut scenario = Scenario::new(seed, Situation::ZoneOverload);
    scenario.variation = random.between(0.0, 0.5);
    let workers = 1 + random.below(4) as usize;
    let mut limit = usize::MAX;
    match seed % 5 {
        0 => scenario.variant = Variant::ShedsByRate,
        1 => scenario.variant = Variant::ShedsAfterWait,
        2 => limit = workers + random.below(4) as usize,
        3 => {
            scenario.situation = Situation::FailingZone;
            let errors = [CallOutcome::Failed, CallOutcome::Unavailable, CallOutcome::Abandoned];
            scenario.error = Some(errors[random.below(3) as usize]);
        }
        _ => {
            scenario.timeout = scenario.work * random.between(2.0, 6.0);
            scenario.time_scale = random.between(1.0, 20.0);
        }
    }
    let per_zone = 1 + random.below(2) as usize;
    let server = |index| ServerSpec { limit, ..ServerSpec::new(index % 3, workers) };
    scenario.servers = (0..3 * per_zone).map(server).collect();
    let clients = 100_f64.powf(random.unit()) as usize;
    let capacity = (per_zone * workers) as f64 / scenario.work / clients as f64;
    let mut incident_rate = capacity * random.between(0.5, 2.6);
    if scenario.situation == Situation::FailingZone {
        incident_rate = capacity * 0.7;
        let failing = 0.01 * 30_f64.powf(random.unit());
        scenario.servers.iter_mut().step_by(3).for_each(|server| server.failing = failing);
    }
    scenario.clients = vec![ClientSpec { zone: 0, rate: capacity * 0.3, incident_rate }; clients];
    scenario
}

/// The points of success below a random choice: in the whole incident, and once it has settled.
fn below_random(scenario: &Scenario) -> [f64; 2] {
    let rate: f64 = scenario.clients.iter().map(|client| client.incident_rate).sum();
    let runs = (MIN_CALLS / rate / INCIDENT.len() as f64).ceil();
    let mut below = [0.0; 2];
    for run in (0..1000).take_while(|run| (*run as f64) < runs) {
        let scenario = Scenario { seed: scenario.seed * 1000 + run, ..scenario.clone() };
        let balanced = simulate(&scenario, Policy::Balanced);
        let random = simulate(&scenario, Policy::Random);
        if number("SEED").is_some() {
            println!("{balanced}");
        }
        for (sum, seconds) in below.iter_mut().zip([INCIDENT, SETTLED]) {
            *sum += random.total(seconds.clone()).success() - balanced.total(seconds).success();
        }
    }
    below.map(|sum| sum / runs)
}

#[test]
fn success_matches_a_random_choice_once_callers_have_a_report() {
    let mut results = Vec::new();
    let mut failed = Vec::new();
    for seed in seeds(25) {
        let scenario = generate(seed);
        let [whole, settled] = below_random(&scenario);
        // callers learn only from responses, so the rarest are still learning at the end
        let is_rare = scenario.clients[0].incident_rate < 1.0;
        if whole > 3.0 || (settled > 1.0 && !is_rare) {
            println!("{scenario}, {} callers: {whole:.1}, {settled:.1}", scenario.clients.len());
            failed.push(seed);
        }
        results.push([whole, settled]);
    }
    for (column, name) in ["whole incident", "settled"].into_iter().enumerate() {
        let values = || results.iter().map(|result| result[column]);
        let mean = values().sum::<f64>() / results.len() as f64;
        let worst = values().fold(f64::MIN, f64::max);
        println!("mean/worst points below random, {name}: {mean:.2}/{worst:.2}");
    }
    assert!(failed.is_empty(), "seeds {failed:?}");
}
