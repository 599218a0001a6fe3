//! Where calls may overflow to, and what a report can and cannot cause.

use crate::world::{REMOTE, Random, ZONE, ms};
use causeway_balance::{
    Balancer, BalancerSettings, CallAttributes, CallOutcome, EndpointCandidate, EndpointFault,
    LoadEstimator, LoadReport, LocalityTier, OperationKey, OverflowCause,
};
use std::time::Instant;

const NEAR: EndpointCandidate<u8> = EndpointCandidate {
    key: 0,
    tier: ZONE,
    weight: 100,
    healthy: true,
    reachable: true,
    connected: true,
    tried: false,
    takes_overflow: true,
    policy_digest: None,
};
const FAR: EndpointCandidate<u8> = EndpointCandidate { key: 1, tier: REMOTE, ..NEAR };

/// The causes with which some of 100 calls go to `far`, given the responses of the near endpoint.
fn moved(
    far: EndpointCandidate<u8>,
    mut respond: impl FnMut(Instant) -> (CallOutcome, Option<LoadReport>),
) -> Vec<Option<OverflowCause>> {
    let mut balancer = Balancer::new(BalancerSettings::default(), 1.0);
    let mut random = Random::new(0);
    let mut now = Instant::now();
    let mut causes = Vec::new();
    for _ in 0..100 {
        let Some(choice) = balancer.choose(&[NEAR, far], now, random.draws()) else {
            unreachable!("the near endpoint is available")
        };
        now += ms(10);
        let (outcome, report) = if choice.key == NEAR.key {
            respond(now)
        } else {
            causes.push(choice.overflow);
            (CallOutcome::Succeeded, None)
        };
        let outcome = balancer.end_wait(&choice, outcome, ms(10), report, now);
        balancer.ended(&choice, outcome, now);
    }
    causes
}

#[test]
fn only_available_and_unrestricted_endpoints_get_overflow() {
    let fail = |_| (CallOutcome::Failed, None);
    let causes = moved(EndpointCandidate { connected: false, ..FAR }, fail);
    assert_eq!(causes, [Some(OverflowCause::Failing); 97]);
    for far in [
        EndpointCandidate { takes_overflow: false, ..FAR },
        EndpointCandidate { healthy: false, ..FAR },
        EndpointCandidate { reachable: false, ..FAR },
        EndpointCandidate { tried: true, ..FAR },
        EndpointCandidate { tier: LocalityTier { stale: true, ..REMOTE }, ..FAR },
    ] {
        assert_eq!(moved(far, fail), [], "{far:?}");
    }
}

#[test]
fn a_quota_or_the_errors_of_another_caller_move_nothing() {
    use CallOutcome::{Failed, Succeeded, Throttled};
    for (own, other, moves) in
        [(Throttled, Succeeded, false), (Succeeded, Failed, false), (Throttled, Throttled, true)]
    {
        let mut server = LoadEstimator::default();
        let causes = moved(FAR, |now| {
            let call = server.arrive(now);
            server.finish(call, 1, other, ms(10), now);
            let call = server.arrive(now);
            (own, Some(server.finish(call, 2, own, ms(10), now)))
        });
        assert_eq!(!causes.is_empty(), moves, "{own:?} beside {other:?}");
    }
}

#[test]
fn no_report_hides_failures() {
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let bytes = std::array::from_fn(|_| if random.unit() < 0.7 { 0 } else { u8::MAX });
        let causes = moved(FAR, |_| (CallOutcome::Failed, Some(LoadReport::decode(&bytes))));
        assert!(causes.len() > 90, "seed {seed}: {}", causes.len());
    }
}

#[test]
fn calls_find_the_endpoint_that_recovers_first() {
    let mut balancer = Balancer::new(BalancerSettings::default(), 1.0);
    let mut random = Random::new(0);
    let mut now = Instant::now();
    let mut failed = 0;
    for call in 0..800 {
        now += ms(50);
        let choice = balancer.choose(&[NEAR, FAR], now, random.draws()).unwrap();
        let has_recovered = call >= 400;
        let is_served = has_recovered && choice.key == FAR.key;
        failed += u32::from(has_recovered && !is_served);
        let outcome = if is_served { CallOutcome::Succeeded } else { CallOutcome::Failed };
        let outcome = balancer.end_wait(&choice, outcome, ms(10), None, now);
        balancer.ended(&choice, outcome, now);
    }
    assert!(failed < 70, "{failed}");
}

/// How many of 1,000 calls go to `refusing`, while the near endpoint is busy and fails a tenth.
fn refused(refusing: EndpointCandidate<u8>) -> usize {
    let mut balancer = Balancer::new(BalancerSettings::default(), 1.0);
    let mut random = Random::new(0);
    let mut now = Instant::now();
    for _ in 0..10 {
        balancer.choose(&[NEAR], now, random.draws());
    }
    let mut count = 0;
    for call in 0..1000 {
        now += ms(50);
        let Some(choice) = balancer.choose(&[NEAR, refusing], now, random.draws()) else {
            unreachable!("the near endpoint is available")
        };
        let outcome = match call % 10 {
            _ if choice.key == refusing.key => CallOutcome::Refused,
            0 => CallOutcome::Failed,
            _ => CallOutcome::Succeeded,
        };
        count += usize::from(outcome == CallOutcome::Refused);
        let outcome = balancer.end_wait(&choice, outcome, ms(10), None, now);
        balancer.ended(&choice, outcome, now);
    }
    count
}

#[test]
fn an_endpoint_that_refuses_the_caller_attracts_no_calls() {
    for (tier, most) in [(REMOTE, 10), (ZONE, 550)] {
        let count = refused(EndpointCandidate { tier, ..FAR });
        assert!((1..most).contains(&count), "{tier:?}: {count}");
    }
}

#[test]
fn an_operation_that_fails_only_nearby_moves_alone_and_returns() {
    let mut balancer = Balancer::new(BalancerSettings::default(), 1.0);
    let mut random = Random::new(0);
    let mut now = Instant::now();
    let mut moved_in_a_minute = |is_broken: bool| {
        let mut moved = [0; 3];
        for (id, kind) in [0, 1, 1, 0, 1, 1, 0, 1, 1, 2].repeat(150).into_iter().enumerate() {
            let path = format!("/{}/{id}", ["fails-everywhere", "works", "buy"][kind]);
            let operation = Some(OperationKey::of_request("POST", &path));
            let call = CallAttributes { evacuations: 0, operation };
            let choice = balancer.choose_for(call, &[NEAR, FAR], now, random.draws()).unwrap();
            let fails = kind == 0 || (kind == 2 && is_broken && choice.key == NEAR.key);
            let outcome = if fails { CallOutcome::Failed } else { CallOutcome::Succeeded };
            now += ms(40);
            let outcome = balancer.end_wait(&choice, outcome, ms(10), None, now);
            balancer.ended(&choice, outcome, now);
            moved[kind] += choice.key as usize;
        }
        moved
    };
    moved_in_a_minute(false);
    let moved = moved_in_a_minute(true);
    assert!(moved[2] >= 135 && moved[0] + moved[1] < 50, "{moved:?}");
    moved_in_a_minute(false);
    let moved = moved_in_a_minute(false);
    assert!(moved.iter().sum::<usize>() < 50, "{moved:?}");
}

#[test]
fn shared_resets_eject_only_on_request_or_if_overflow_cannot_help() {
    let near = EndpointCandidate { policy_digest: Some([1; 8]), ..NEAR };
    let failing = EndpointCandidate { policy_digest: near.policy_digest, ..FAR };
    for (always_ejects, policy_digest, expected) in
        [(false, near.policy_digest, false), (true, near.policy_digest, true), (false, None, true)]
    {
        let settings = BalancerSettings { always_ejects, ..BalancerSettings::default() };
        let mut balancer = Balancer::new(settings, 1.0);
        let now = Instant::now();
        for candidate in [near, failing].repeat(5) {
            let choice = balancer.choose(&[candidate], now, [0.5; 4]).unwrap();
            balancer.end_wait(&choice, CallOutcome::Failed, ms(1), None, now);
            balancer.ended(&choice, CallOutcome::Failed, now);
        }
        let working = EndpointCandidate { key: 2, policy_digest, ..FAR };
        balancer.choose(&[near, failing, working], now, [0.5; 4]);
        let is_ejected = (1..=3)
            .map(|call| now + ms(call))
            .any(|now| balancer.failed(near.key, EndpointFault::Broken, now, now, 0.5).is_some());
        assert_eq!(is_ejected, expected, "{always_ejects}, {policy_digest:?}");
    }
}

/// A balancer whose near endpoint has asked it to spread all calls.
fn spreading(now: Instant) -> Balancer<u8> {
    let mut balancer = Balancer::new(BalancerSettings::default(), 1.0);
    let mut report = [0; LoadReport::LENGTH];
    report[8..12].copy_from_slice(&10_000_u32.to_be_bytes());
    report[20] = 0xf8;
    let report = Some(LoadReport::decode(&report));
    let Some(choice) = balancer.choose(&[NEAR, FAR], now, [0.5; 4]) else {
        unreachable!("the near endpoint is available")
    };
    let outcome = balancer.end_wait(&choice, CallOutcome::Succeeded, ms(10), report, now);
    balancer.ended(&choice, outcome, now);
    balancer
}

#[test]
fn spreading_explains_neither_a_long_poll_nor_an_endpoint_that_never_answered() {
    let now = Instant::now();
    assert!(spreading(now).timed_out(NEAR.key, now, now + ms(50)));
    assert!(!spreading(now).timed_out(NEAR.key, now, now + ms(30_000)));

    let mut balancer = spreading(now);
    let choice = balancer.choose(&[EndpointCandidate { tried: true, ..NEAR }, FAR], now, [0.5; 4]);
    let later = now + ms(2000);
    balancer.end_wait(&choice.unwrap(), CallOutcome::Abandoned, ms(2000), None, later);
    assert!(balancer.failed(FAR.key, EndpointFault::Hung, now, later, 0.5).is_some());
}

#[test]
fn timeouts_are_blamed_on_an_operation_only_if_others_work() {
    for (other, expected) in [(CallOutcome::Succeeded, true), (CallOutcome::Failed, false)] {
        let mut balancer = Balancer::new(BalancerSettings::default(), 1.0);
        let now = Instant::now();
        let mut call = |path, outcome| {
            let operation = Some(OperationKey::of_request("GET", path));
            let call = CallAttributes { evacuations: 0, operation };
            let choice = balancer.choose_for(call, &[NEAR, FAR], now, [0.0; 4]).unwrap();
            let is_blamed = balancer.blame_operation(&choice, now);
            balancer.ended(&choice, outcome, now);
            is_blamed
        };
        for _ in 0..2 {
            assert!(!call("/poll", CallOutcome::Failed));
            call("/other", other);
        }
        assert_eq!(call("/poll", CallOutcome::Failed), expected);
    }
}
