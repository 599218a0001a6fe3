//! Fixed scenarios with one busy client per zone, with and without load reports.

use super::engine::{Policy, simulate};
use super::scenario::{
    ClientSpec, INCIDENT, REMOTE_ZONE, Scenario, ServerSpec, Situation, VARIANTS, Variant,
};
use causeway_balance::CallOutcome;
use std::ops::Range;

const SEEDS: u64 = 6;
const AFTER_3_SECONDS: Range<usize> = INCIDENT.start + 3..INCIDENT.end;

/// Each server can handle 60 calls per second, and 30 arrive outside the incident.
fn scenario(seed: u64, zones: &[usize], incident_rate: f64) -> Scenario {
    Scenario {
        servers: zones.iter().map(|zone| ServerSpec::new(*zone, 3)).collect(),
        clients: vec![ClientSpec { zone: 0, rate: 30.0, incident_rate }],
        has_reports: seed.is_multiple_of(2),
        ..Scenario::new(seed, Situation::Calm)
    }
}

#[test]
fn a_failing_replica_is_avoided_within_3_seconds_and_returns_within_a_minute() {
    use CallOutcome::{Failed, Throttled, Unavailable};
    for (zones, share) in [([0, 0, 0], 0.3), ([0, 1, 2], 0.99), ([0, 3, 3], 0.99)] {
        for error in [None, Some(Failed), Some(Unavailable), Some(Throttled)] {
            for seed in 0..SEEDS {
                let mut scenario = Scenario { error, seconds: 110, ..scenario(seed, &zones, 50.0) };
                scenario.servers[0].failing = if seed < 2 { 1.0 } else { 0.5 };
                let run = simulate(&scenario, Policy::Balanced);
                assert!(run.total(AFTER_3_SECONDS).success() > 98.0, "{scenario}: {run}");
                let end = run.total(100..110);
                assert!(end.to_first_server > share * end.calls, "{scenario}: {run}");
            }
        }
    }
}

#[test]
fn only_the_excess_leaves_and_it_returns() {
    for zones in [[0, 1, 2, 2], [0, 3, 3, 3]] {
        for limit in [15, usize::MAX] {
            for seed in 0..SEEDS {
                let mut scenario = scenario(seed, &zones, 120.0);
                scenario.servers.iter_mut().for_each(|server| server.limit = limit);
                let run = simulate(&scenario, Policy::Balanced);
                let overloaded = run.total(AFTER_3_SECONDS);
                assert!(overloaded.success() >= 99.9, "{scenario}: {run}");
                assert!(overloaded.moved() < 58.0, "{scenario}: {run}");
                assert!(overloaded.latency / overloaded.calls < 0.2, "{scenario}: {run}");
                assert!(run.total(0..INCIDENT.start).moved() < 1.0, "{scenario}: {run}");
                assert!(run.total(55..60).moved() < 1.0, "{scenario}: {run}");
            }
        }
    }
}

#[test]
fn any_kind_of_queue_survives_twice_its_capacity() {
    for variant in VARIANTS {
        for seed in 0..SEEDS {
            let cache_hits =
                if variant == Variant::CacheHits { 0.3 + 0.1 * seed as f64 } else { 0.0 };
            let mut scenario = Scenario {
                variant,
                cache_hits,
                variation: 0.4,
                has_reports: variant != Variant::NoReports,
                ..scenario(seed, &[0, 3, 3, 3], 120.0 / (1.0 - cache_hits))
            };
            if variant == Variant::ShortQueue {
                scenario.servers.iter_mut().for_each(|server| server.limit = 5);
            }
            let run = simulate(&scenario, Policy::Balanced);
            let random = simulate(&scenario, Policy::Random).total(AFTER_3_SECONDS);
            assert!(
                run.total(AFTER_3_SECONDS).success() > random.success() - 1.0,
                "{scenario}: {run}"
            );
        }
    }
}

#[test]
fn a_region_serves_its_own_callers_first() {
    for limit in [15, usize::MAX] {
        for seed in 0..SEEDS {
            let mut scenario = Scenario { has_reports: true, ..scenario(seed, &[0, 3], 150.0) };
            scenario.servers.iter_mut().for_each(|server| server.limit = limit);
            scenario.clients.push(ClientSpec {
                zone: REMOTE_ZONE,
                rate: 30.0,
                incident_rate: 30.0,
            });
            let run = simulate(&scenario, Policy::Balanced);
            let own = run.of_zone(REMOTE_ZONE, AFTER_3_SECONDS);
            assert!(own.success() > 99.0, "{scenario}: {own:?} {run}");
            assert!(run.of_zone(0, AFTER_3_SECONDS).moved() > 10.0, "{scenario}: {run}");
        }
    }
}

#[test]
fn a_slow_database_moves_few_calls_in_any_second() {
    for seed in 0..SEEDS {
        let mut scenario =
            Scenario { database: 0.3, seconds: 16, ..scenario(seed, &[0, 1, 3], 100.0) };
        scenario.servers.iter_mut().for_each(|server| server.workers = 100);
        let run = simulate(&scenario, Policy::Balanced);
        for second in INCIDENT.start..scenario.seconds {
            assert!(run.total(second..second + 1).moved() < 20.0, "{scenario}: {run}");
        }
    }
}

#[test]
fn problems_that_all_replicas_share_move_few_calls() {
    for (database, failing) in [(0.3, 0.0), (0.0, 0.1), (0.0, 0.5), (0.0, 1.0)] {
        for seed in 0..SEEDS {
            let mut scenario = Scenario { database, ..scenario(seed, &[0, 1, 3], 100.0) };
            for server in &mut scenario.servers {
                server.workers = 100;
                server.failing = failing;
            }
            for error in [Some(CallOutcome::Unavailable), Some(CallOutcome::Throttled), None] {
                scenario.error = error;
                let run = simulate(&scenario, Policy::Balanced);
                assert!(run.total(AFTER_3_SECONDS).moved() < 5.0, "{scenario}, {failing}: {run}");
            }
        }
    }
}
