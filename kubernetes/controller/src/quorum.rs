//! When the pod of a gateway counts as ready: once the registry could do without any one gateway
//! again. A rolling update replaces the next pod only then, so that no two votes are lost together.

use crate::admin::GatewayAdminApi;
use causeway_gateway::admin::api::GatewayDetail;
use causeway_runtime::ReadyGuard;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the gateways are looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After this time the pod is ready in any case: a gateway may be gone for longer, and an update
/// may be what brings it back.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// Drops `ready` when that is so.
pub(crate) async fn wait(admin: GatewayAdminApi, ready: ReadyGuard) {
    let end = Instant::now() + MAX_WAIT;
    while Instant::now() < end {
        if admin
            .get::<Vec<GatewayDetail>>("/v1/gateways")
            .await
            .is_ok_and(|gateways| has_all_voters(&gateways))
        {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    drop(ready);
}

/// Whether all who vote are alive, and as many vote as can.
fn has_all_voters(gateways: &[GatewayDetail]) -> bool {
    let votes = |gateway: &&GatewayDetail| gateway.registry == "leader" || gateway.registry == "voter";
    let is_alive = |gateway: &GatewayDetail| gateway.alive != Some(false);
    let living = gateways.iter().filter(|gateway| gateway.role == "gateway" && is_alive(gateway)).count();
    let wanted = match living {
        0..=2 => 1,
        3 | 4 => 3,
        _ => 5,
    };
    let voters: Vec<&GatewayDetail> = gateways.iter().filter(votes).collect();
    voters.len() >= wanted && voters.into_iter().all(is_alive)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateway_removal::tests::gateway;

    #[test]
    fn a_pod_is_ready_once_no_vote_is_missing() {
        let of = |all: &[(&str, Option<bool>)]| {
            let one = |(registry, alive): &(&str, Option<bool>)| GatewayDetail {
                registry: (*registry).to_owned(),
                ..gateway("1", "gw", *alive, 0)
            };
            has_all_voters(&all.iter().map(one).collect::<Vec<_>>())
        };
        let (own, other, dead) = (None, Some(true), Some(false));
        assert!(of(&[("leader", own)]));
        assert!(of(&[("leader", own), ("learner", other)]));
        assert!(of(&[("voter", own), ("leader", other), ("voter", other)]));
        assert!(!of(&[("learner", own), ("leader", other), ("voter", other), ("voter", dead)]));
        assert!(!of(&[("learner", own), ("leader", other), ("learner", other)]));
    }
}
