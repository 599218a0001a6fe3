//! One caller and one small server per zone. A few waiting calls are enough for timeouts.

use super::engine::{Policy, simulate};
use super::scenario::{ClientSpec, INCIDENT, Scenario, ServerSpec, Situation, Variant};
use crate::world::Random;
use causeway_balance::CallOutcome;

fn scenario(workers: usize, work: f64, rate: f64, incident_rate: f64) -> Scenario {
    Scenario {
        servers: (0..3).map(|zone| ServerSpec::new(zone, workers)).collect(),
        clients: vec![ClientSpec { zone: 0, rate, incident_rate }],
        work,
        ..Scenario::new(0, Situation::Calm)
    }
}

/// The mean points of success below a random choice, from `after` seconds into the incident.
fn below_random(scenario: &Scenario, after: usize) -> f64 {
    const SEEDS: u32 = 48;
    let [balanced, random] = [Policy::Balanced, Policy::Random].map(|policy| {
        let runs =
            (0..SEEDS.into()).map(|seed| simulate(&Scenario { seed, ..scenario.clone() }, policy));
        let successes = runs.map(|run| run.total(INCIDENT.start + after..INCIDENT.end).success());
        successes.sum::<f64>() / f64::from(SEEDS)
    });
    random - balanced
}

fn assert_matches_random(scenario: &Scenario, after: usize) {
    let below = below_random(scenario, after);
    assert!(below < 1.0, "{below}");
}

#[test]
fn all_servers_are_used_after_a_spike() {
    assert_matches_random(&Scenario { spike: 2.5, ..scenario(1, 0.1, 22.0, 22.0) }, 3);
}

#[test]
fn a_server_that_was_paused_returns_when_it_is_needed() {
    let mut scenario = scenario(1, 0.1, 5.0, 14.0);
    scenario.servers.truncate(2);
    scenario.servers[0].paused_until = INCIDENT.start as f64;
    assert_matches_random(&scenario, 10);
}

#[test]
fn a_queue_of_few_slow_calls_overflows() {
    assert_matches_random(&scenario(1, 0.4, 1.0, 4.5), 10);
}

#[test]
fn several_callers_keep_the_queues_of_slow_workers_short() {
    for (workers, rate) in [(1, 1.5), (2, 3.3)] {
        let mut scenario = scenario(workers, 0.4, rate / 5.0, rate);
        scenario.clients = vec![scenario.clients[0].clone(); 3];
        assert_matches_random(&Scenario { variation: 0.3, ..scenario }, 15);
    }
}

#[test]
fn short_deadlines_do_not_move_all_calls_at_once() {
    assert_matches_random(&Scenario { timeout: 0.3, ..scenario(2, 0.1, 5.0, 35.0) }, 3);
}

#[test]
fn rate_limits_of_all_servers_are_used_evenly() {
    for (clients, rate) in [(1, 25.0), (1, 40.0), (1, 50.0), (10, 4.0), (10, 7.0)] {
        let mut scenario = scenario(1, 0.045, rate / 8.0, rate);
        scenario.clients = vec![scenario.clients[0].clone(); clients];
        assert_matches_random(&Scenario { variant: Variant::ShedsByRate, ..scenario }, 3);
    }
}

#[test]
fn a_rare_caller_avoids_a_failing_server() {
    let mut scenario = scenario(3, 0.05, 0.4, 0.4);
    scenario.servers[0].failing = 1.0;
    assert_matches_random(&scenario, 10);
}

#[test]
fn fast_client_errors_neither_attract_nor_repel_calls() {
    let mut scenario = scenario(3, 0.05, 60.0, 60.0);
    scenario.error = Some(CallOutcome::ClientError);
    scenario.servers.iter_mut().for_each(|server| server.zone = 0);
    scenario.servers[0].failing = 1.0;
    let success = simulate(&scenario, Policy::Balanced).total(INCIDENT).success();
    assert!((63.0..70.0).contains(&success), "{success}");
}

#[test]
fn tries_of_failing_servers_become_rare() {
    let mut scenario = scenario(3, 0.05, 20.0, 20.0);
    scenario.servers[0].failing = 1.0;
    scenario.servers.extend(vec![scenario.servers[0].clone(); 2]);
    let run = simulate(&scenario, Policy::Balanced);
    assert!(run.total(INCIDENT.start + 10..INCIDENT.end).success() > 98.0, "{run}");
}

#[test]
fn generated_overloads_stay_close_to_a_random_choice() {
    let mut sum = 0.0;
    for seed in 0..24_u8 {
        let mut random = Random::new(seed.into());
        let workers = 1 + seed % 2;
        let clients = 1 + seed % 3;
        let work = random.between(0.1, 0.4);
        let capacity = f64::from(workers) / work / f64::from(clients);
        let mut scenario =
            scenario(workers.into(), work, capacity * 0.4, capacity * random.between(1.1, 2.2));
        scenario.clients = vec![scenario.clients[0].clone(); clients.into()];
        scenario.variation = random.between(0.0, 0.5);
        scenario.spike = random.between(0.0, 2.5).max(1.0);
        let below = below_random(&scenario, 10);
        // a random choice is optimal here, and needs no time to notice the queue
        assert!(below < 2.5, "seed {seed}: {below}");
        sum += below;
    }
    assert!(sum / 24.0 < 0.5, "{sum}");
}
