//! Delays a gateway pod's readiness until the registry has all its voters again. A rolling update
//! waits for that, so it never takes down two voters at once.

use crate::admin::GatewayAdminApi;
use causeway_api::GatewayDetail;
use causeway_runtime::ReadyGuard;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval between polls of the gateway list.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After this time the pod is ready regardless: a gateway may stay down, and the update may be what
/// fixes it.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// Drops `ready` once all voters are alive, or after [`MAX_WAIT`].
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

/// Whether all voters are alive and their number has reached its target.
fn has_all_voters(gateways: &[GatewayDetail]) -> bool {
    let votes =
        |gateway: &&GatewayDetail| gateway.registry == "leader" || gateway.registry == "voter";
    let is_alive = |gateway: &GatewayDetail| gateway.alive != Some(false);
    let living =
        gateways.iter().filter(|gateway| gateway.role == "gateway" && is_alive(gateway)).count();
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
    use crate::admin::tests::gateway;

    #[test]
    fn a_pod_is_ready_once_no_voter_is_missing() {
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
