//! One service with generated loads, capacities and faults, in virtual time.

use super::*;
use causeway_model::splitmix64;

const SEEDS: u64 = 100;
const RAMP_SECONDS: u32 = 100;
const EXPECTED: Expectation =
    Expectation { failure_rate: 0.0, shed_rate: 0.0, p90_ms: 12, tolerance: 0.05 };

/// How endpoints treat calls. Each number is a percentage of the service's calls.
#[derive(Clone, Copy)]
enum Behavior {
    Healthy,
    Fails(u64),
    ShedsAbove(u64),
    SlowAbove(u64),
}
use Behavior::{Fails, Healthy, ShedsAbove, SlowAbove};

struct SimulatedService {
    random: u64,
    calls_per_interval: u64,
    can_return: bool,
    inside: Vec<CallSample>,
    outside: Vec<CallSample>,
    restriction: Option<ServiceRestriction>,
}

impl SimulatedService {
    /// A service that has moved completely.
    fn new(seed: u64) -> Self {
        println!("seed {seed}");
        let mut service = Self {
            random: seed,
            calls_per_interval: 100 + splitmix64(seed) % 200,
            can_return: true,
            inside: Vec::new(),
            outside: Vec::new(),
            restriction: None,
        };
        assert_eq!(service.run(30, Healthy, Healthy), 100);
        service
    }

    fn count(&mut self, calls: u64, percent: u64) -> u64 {
        let mut count = 0;
        for _ in 0..calls {
            self.random = splitmix64(self.random);
            count += u64::from(self.random % 100 < percent);
        }
        count
    }

    fn serve(&mut self, calls: u64, share: u8, behavior: Behavior) -> CallSample {
        let mut sample = CallSample { calls, p50_ms: 12, ..CallSample::default() };
        let load = self.calls_per_interval;
        match behavior {
            Fails(percent) => sample.failed = self.count(calls, percent),
            ShedsAbove(percent) => sample.shed = calls.saturating_sub(load * percent / 100),
            // A queue absorbs short bursts, so only the mean load counts.
            SlowAbove(percent) if u64::from(share) > percent => sample.p50_ms = 3400,
            Healthy | SlowAbove(_) => {}
        }
        sample
    }

    fn window(&self, seconds: u32) -> WindowEvidence {
        let outside = sum(&self.outside, seconds);
        let regression = EXPECTED.overload(outside).or(EXPECTED.errors(outside));
        let seen_in = ClusterId::new(1).unwrap();
        let harm = regression.map(|regression| Harm { regression, seen_in, fallback: None });
        WindowEvidence { harm, inside: sum(&self.inside, seconds) }
    }

    /// Returns the mean percentage of calls that moved.
    fn run(&mut self, seconds: u64, inside: Behavior, outside: Behavior) -> u64 {
        let mut total = 0;
        for _ in 0..seconds / 2 {
            let limit = self.restriction.map_or(100, |restriction| restriction.limit);
            total += u64::from(limit);
            let moved = self.count(self.calls_per_interval, limit.into());
            let sample = self.serve(moved, limit, outside);
            self.outside.push(sample);
            let sample = self.serve(self.calls_per_interval - moved, 100 - limit, inside);
            self.inside.push(sample);
            let seen = ServiceEvidence {
                now: 2 * self.inside.len() as u64,
                percent: 100,
                ramp_seconds: RAMP_SECONDS,
                can_return: self.can_return,
                expected: EXPECTED,
                short: self.window(SHORT_WINDOW),
                long: self.window(LONG_WINDOW),
            };
            self.restriction = ServiceRestriction::next(self.restriction, &seen);
        }
        total / (seconds / 2)
    }

    fn retry(&mut self) {
        let mut retried = self.restriction.unwrap().retry(RAMP_SECONDS).unwrap();
        retried.changed_at = 2 * self.inside.len() as u64;
        self.restriction = Some(retried);
    }

    fn stage(&self) -> RestrictionStage {
        self.restriction.unwrap().stage
    }
}

/// The last `seconds`, without the interval whose reports are still on their way.
fn sum(intervals: &[CallSample], seconds: u32) -> CallSample {
    let mut total = CallSample::default();
    let mut slow = 0;
    for sample in intervals.iter().rev().skip(1).take(seconds as usize / 2) {
        total.calls += sample.calls;
        total.failed += sample.failed;
        total.shed += sample.shed;
        slow += if sample.p50_ms > 12 { sample.calls } else { 0 };
    }
    CallSample { p50_ms: if 2 * slow > total.calls { 3400 } else { 12 }, ..total }
}

#[test]
fn a_failing_service_returns_and_leaves_again_when_the_place_breaks() {
    for seed in 0..SEEDS {
        let mut service = SimulatedService::new(seed);
        service.run(30, Healthy, Fails(20 + seed % 81));
        assert_eq!(service.stage(), RestrictionStage::RolledBack);
        assert_eq!(service.run(60, Healthy, Healthy), 0);
        service.run(6, Fails(100), Healthy);
        assert_eq!(service.run(60, Fails(100), Healthy), 100);
        assert_eq!(service.restriction, None);
    }
}

#[test]
fn only_trials_go_to_a_place_that_is_no_better() {
    for seed in 0..SEEDS {
        for (inside, outside) in [
            (Fails(100), Fails(10 + seed % 50)),
            (Fails(100), ShedsAbove(50)),
            (Fails(80), SlowAbove(50)),
            (SlowAbove(0), SlowAbove(0)),
        ] {
            let moved = SimulatedService::new(seed).run(400, inside, outside);
            assert!(moved >= 97, "{moved}");
        }
    }
}

#[test]
fn a_place_is_tried_again_when_the_destination_becomes_worse_than_it() {
    for seed in 0..SEEDS {
        let mut service = SimulatedService::new(seed);
        service.run(20, Fails(30), Fails(15));
        service.run(40, Fails(30), Fails(100));
        assert_eq!(service.stage(), RestrictionStage::RolledBack);
    }
}

#[test]
fn the_ramp_is_held_near_the_capacity_and_continues_when_that_grows() {
    for seed in 0..SEEDS {
        let capacity = 20 + seed % 60;
        for outside in [ShedsAbove(capacity), SlowAbove(capacity)] {
            let mut service = SimulatedService::new(seed);
            service.run(120, Healthy, outside);
            let moved = service.run(400, Healthy, outside);
            assert!((capacity / 2..=capacity + 4).contains(&moved), "{moved} for {capacity}");
            assert!(service.restriction.unwrap().is_held());
            service.run(600, Healthy, Healthy);
            assert_eq!(service.restriction, None);
        }
    }
}

#[test]
fn calls_that_cannot_return_keep_moving() {
    let mut service = SimulatedService::new(0);
    service.can_return = false;
    assert_eq!(service.run(60, Healthy, Fails(100)), 100);
    assert_eq!(service.stage(), RestrictionStage::NoReturn);
    service.can_return = true;
    service.run(20, Healthy, Fails(100));
    assert_eq!(service.stage(), RestrictionStage::RolledBack);
    service.can_return = false;
    service.run(2, Healthy, Healthy);
    assert_eq!(service.run(2, Healthy, Healthy), 100);
}

#[test]
fn a_retry_follows_the_ramp_and_ends_early_if_calls_still_fail() {
    for seed in 0..SEEDS {
        let mut service = SimulatedService::new(seed);
        service.run(60, Healthy, Fails(100));
        assert_eq!(service.restriction.unwrap().retry(0), None);

        service.retry();
        let moved = service.run(60, Healthy, Fails(100));
        assert!(moved <= 3, "{moved}");
        assert_eq!(service.stage(), RestrictionStage::RolledBack);

        service.retry();
        assert_eq!(service.run(50, Healthy, Healthy), 20);
        assert_eq!(service.run(50, Healthy, Healthy), 70);
        assert_eq!(service.restriction, None);
    }
}
