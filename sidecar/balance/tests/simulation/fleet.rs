//! 500 clients with real balancers call queueing servers with real load estimators. Each scenario
//! also runs with a random choice of endpoint. `SEEDS` sets their number, and `SEED` runs one.

mod engine;
mod lost_calls;
mod measures;
mod scenario;
mod single_client;
mod small_servers;

use engine::{Policy, simulate};
use measures::{Timeline, best_assignment};
use scenario::{INCIDENT, SECONDS, SITUATIONS, Scenario, Situation, VARIANTS, Variant};
use std::fmt::Debug;
use std::ops::Range;

/// The part of the incident in which every client has had time to notice it.
const SETTLED: Range<usize> = INCIDENT.start + 10..INCIDENT.end;

/// The result of one scenario, in percent of its calls.
#[derive(Debug)]
struct Summary {
    /// Success over the whole run, compared with a random choice and with the best assignment.
    below_random: f64,
    below_best: f64,
    /// Calls that left their zone, beyond those that had to.
    excess_moved: f64,
    oscillation: f64,
}

impl Summary {
    fn new(scenario: &Scenario, balanced: &Timeline) -> Self {
        let success = balanced.total(0..SECONDS).success();
        let best = best_assignment(scenario);
        Self {
            below_random: simulate(scenario, Policy::Random).total(0..SECONDS).success() - success,
            below_best: best.success - success,
            excess_moved: balanced.total(SETTLED).moved() - best.moved,
            oscillation: balanced.oscillation(SETTLED),
        }
    }

    fn is_acceptable(&self, scenario: &Scenario) -> bool {
        let max_moved = match scenario.situation {
            // bursts reach the limits of small servers, and shed calls are a reason to spread
            Situation::Calm | Situation::LongPolls | Situation::Quota
                if scenario.servers.iter().any(|server| server.limit < 20) =>
            {
                50.0
            }
            Situation::LongPolls if !scenario.has_reports => 5.0,
            Situation::Calm | Situation::LongPolls | Situation::Quota => 1.0,
            // each client learns from its own few results that other places fail too
            Situation::CommonError
                if matches!(scenario.variant, Variant::NoReports | Variant::SlowResponses) =>
            {
                60.0
            }
            // each client has to try other places to learn that they are no better
            Situation::SlowDatabase if scenario.variant == Variant::CacheHits => 20.0,
            Situation::SlowDatabase => 10.0,
            Situation::CommonError => 15.0,
            _ => 100.0,
        };
        self.below_random <= 1.0 && self.oscillation <= 10.0 && self.excess_moved <= max_moved
    }
}

fn print_rows<G: Debug + PartialEq>(
    results: &[(Scenario, Summary)],
    groups: &[G],
    group_of: fn(&Scenario) -> G,
) {
    for group in groups {
        let column = |value: fn(&Summary) -> f64| {
            let matching = results.iter().filter(|(of, _)| group_of(of) == *group);
            let values: Vec<f64> = matching.map(|(_, summary)| value(summary)).collect();
            let mean = values.iter().sum::<f64>() / values.len() as f64;
            format!("{mean:7.2}/{:<6.2}", values.into_iter().fold(f64::NAN, f64::max))
        };
        println!(
            "{} {} {} {} {group:?}",
            column(|summary| summary.below_random),
            column(|summary| summary.below_best),
            column(|summary| summary.excess_moved),
            column(|summary| summary.oscillation),
        );
    }
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

fn seeds(usual_count: u64) -> Range<u64> {
    number("SEED").map_or(0..number("SEEDS").unwrap_or(usual_count), |seed| seed..seed + 1)
}

#[test]
fn success_matches_a_random_choice_and_traffic_is_steady() {
    let only = number("SEED");
    let mut results = Vec::new();
    let mut failed = Vec::new();
    for seed in seeds(10) {
        let scenario = Scenario::generate(seed);
        let balanced = simulate(&scenario, Policy::Balanced);
        let summary = Summary::new(&scenario, &balanced);
        if only.is_some() {
            println!("{balanced}");
        }
        if only.is_some() || !summary.is_acceptable(&scenario) {
            println!("{scenario}: {summary:.1?}");
        }
        if !summary.is_acceptable(&scenario) {
            failed.push(seed);
        }
        results.push((scenario, summary));
    }
    println!("mean/worst points: below random, below best, moved in excess, oscillation");
    print_rows(&results, &SITUATIONS, |scenario| scenario.situation);
    print_rows(&results, &VARIANTS, |scenario| scenario.variant);
    assert!(failed.is_empty(), "seeds {failed:?}");
}
