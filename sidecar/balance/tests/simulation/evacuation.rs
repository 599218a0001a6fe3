//! Calls that follow an evacuation do not change where the others go.

use causeway_balance::{
    Balancer, BalancerSettings, CallAttributes, CallOutcome, EndpointCandidate, LocalityTier,
};
use causeway_model::splitmix64;
use std::time::{Duration, Instant};

/// The percentage of calls for endpoint 0, if `percent` of them only see one at `distance`.
fn remaining(percent: u64, distance: u8) -> u64 {
    let candidate = |key: u8, distance| EndpointCandidate {
        key,
        tier: LocalityTier { stale: false, last_resort: false, distance, path: 0 },
        weight: 100,
        healthy: true,
        reachable: true,
        connected: true,
        tried: false,
        takes_overflow: true,
        policy_digest: None,
    };
    let all = [candidate(0, 0), candidate(1, distance)];
    let mut balancer = Balancer::new(BalancerSettings::default(), 1.0);
    let mut now = Instant::now();
    let mut count = 0;
    for call in 0..10_000_u64 {
        now += Duration::from_millis(400);
        let draw = |index: u64| splitmix64(4 * call + index) % 100;
        let evacuations = u8::from(draw(0) < percent);
        let random = [1, 2, 3, 3].map(|index| draw(index) as f64 / 100.0);
        let candidates = &all[usize::from(evacuations)..];
        let call = CallAttributes { evacuations, operation: None };
        if let Some(choice) = balancer.choose_for(call, candidates, now, random) {
            balancer.ended(&choice, CallOutcome::Unknown, now);
            count += u64::from(choice.key == 0);
        }
    }
    count / 100
}

#[test]
fn load_leaves_in_proportion_to_the_ramp() {
    for percent in [0, 10, 30, 50, 80, 100] {
        let far = remaining(percent, 2);
        let near = remaining(percent, 0);
        assert!(far.abs_diff(100 - percent) <= 2, "{far} at {percent}");
        assert!(near.abs_diff((100 - percent) / 2) <= 2, "{near} at {percent}");
    }
}
