//! The fast path for one endpoint changes no result.

use super::*;
use crate::EndpointFault;
use proptest::prelude::*;

/// Steps between two choices of the only endpoint: whether it is healthy and reachable, the
/// fault of the last connection, and the elapsed milliseconds.
fn history() -> impl Strategy<Value = Vec<(bool, bool, Option<EndpointFault>, u64)>> {
    let fault = prop_oneof![
        4 => Just(None), 1 => Just(Some(EndpointFault::Refused)),
        1 => Just(Some(EndpointFault::Broken))
    ];
    let step = (prop::bool::weighted(0.9), prop::bool::weighted(0.9), fault, 0u64..4000);
    prop::collection::vec(step, 1..60)
}

proptest! {
    #[test]
    fn the_single_endpoint_fast_path_matches_weighted_choice(
        history in history(), saturated in prop::option::of(1u32..4)
    ) {
        let settings = BalancerSettings {
            spill_in_flight: saturated, ..BalancerSettings::default()
        };
        let [mut short, mut long] = [(); 2].map(|()| Balancer::new(settings, 1.0));
        let mut now = Instant::now();
        for (healthy, reachable, fault, passes) in history {
            let tier = LocalityTier { last_resort: false, distance: 0, path: 0, stale: false };
            let only = [
                EndpointCandidate {
                    key: 1, tier, weight: 3, healthy, reachable, connected: true, tried: false,
                    takes_overflow: true, policy_digest: None
                }
            ];
            long.track(&only, now);
            let choice = short.choose(&only, now, [0.5; 4]).unwrap();
            prop_assert_eq!(Some(choice), long.choose_weighted(&only, None, now, [0.5; 4]));
            for balancer in [&mut short, &mut long] {
                match fault {
                    Some(fault) => drop(balancer.failed(1, fault, now, now, 0.5)),
                    None => balancer.accepted(1, Duration::from_millis(passes), now),
                }
                if passes % 2 == 0 {
                    balancer.ended(&choice, CallOutcome::Unknown, now);
                }
            }
            prop_assert_eq!(format!("{short:?}"), format!("{long:?}"));
            now += Duration::from_millis(passes);
        }
    }
}
