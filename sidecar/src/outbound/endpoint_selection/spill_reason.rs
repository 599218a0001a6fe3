//! Explains why a call did not get a nearer endpoint.

use super::BalancerCandidate;
use crate::load_balancing::PortBalancer;
use crate::peer::PeerTarget;
use causeway_balance::{BalancerChoice, OverflowCause};
use causeway_model::SpillReason;

/// The reason for a `choice` among `offered`, by a call that avoids the `evacuated` candidates.
pub(super) fn spill_reason(
    choice: &BalancerChoice<PeerTarget>,
    offered: &[BalancerCandidate],
    evacuated: &[BalancerCandidate],
    balancer: &PortBalancer,
) -> SpillReason {
    if choice.tier.distance == 0 {
        // if it is in another zone, the platform's rules have made that count as near
        return SpillReason::Policy;
    }
    let is_nearer = |one: &&BalancerCandidate| {
        one.tier.distance < choice.tier.distance && !one.tier.last_resort
    };
    let nearer = || offered.iter().filter(is_nearer);
    match choice.overflow {
        _ if nearer().next().is_none() => match evacuated.iter().find(is_nearer) {
            Some(_) => SpillReason::Evacuation,
            None => SpillReason::NoEndpoint,
        },
        Some(OverflowCause::Failing) => SpillReason::Failures,
        Some(OverflowCause::Overloaded) => SpillReason::Load,
        None if nearer().any(|one| one.tried) => SpillReason::Retry,
        None if nearer().any(|one| !one.healthy || !one.reachable || one.tier.stale) => {
            SpillReason::Unhealthy
        }
        None if nearer().any(|one| !balancer.may_connect(one.key)) => SpillReason::Failures,
        None if balancer.has_in_flight_limit() => SpillReason::Load,
        // traffic is still returning to a recovered locality
        None => SpillReason::Other,
    }
}
