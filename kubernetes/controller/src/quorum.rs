//! Delays a gateway pod's readiness until the registry has all its voters again. A rolling update
//! waits for that, so it never takes down two voters at once.

use crate::admin::GatewayAdminApi;
use causeway_api::{GatewayDetail, RegistryMembership};
use causeway_model::GatewayRole;
use causeway_runtime::ReadyGuard;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval between polls of the gateway list.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After this time the pod is ready regardless: a gateway may stay down, and the update may be what
/// fixes it.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// Drops `ready` once all voters are alive or this gateway is one of a working majority, and at the
/// latest after [`MAX_WAIT`].
pub(crate) async fn wait(admin: GatewayAdminApi, ready: ReadyGuard) {
    let end = Instant::now() + MAX_WAIT;
    while Instant::now() < end {
        if admin
            .get::<Vec<GatewayDetail>>("/v1/gateways")
            .await
            .inspect_err(|error| {
                tracing::debug!(%error, "cannot list the gateways yet");
            })
            .is_ok_and(|gateways| is_ready(&gateways))
        {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    drop(ready);
}

/// A gateway that has just started may not know yet that its predecessor is dead, or may have only
/// a part of the log.
fn is_ready(gateways: &[GatewayDetail]) -> bool {
    let Some(own) = gateways.iter().find(|gateway| gateway.alive.is_none()) else { return false };
    let is_predecessor = |other: &&GatewayDetail| other.node != own.node && other.name == own.name;
    !gateways.iter().filter(is_predecessor).any(votes)
        && (has_all_voters(gateways) || votes_in_majority(gateways))
}

fn votes(gateway: &GatewayDetail) -> bool {
    gateway.registry.is_any_of(&[RegistryMembership::Leader, RegistryMembership::Voter])
}

fn is_alive(gateway: &GatewayDetail) -> bool {
    gateway.alive != Some(false)
}

/// Whether this gateway and a majority vote. Waiting would not bring the others back, and the
/// webhook needs a ready pod.
fn votes_in_majority(gateways: &[GatewayDetail]) -> bool {
    let (alive, dead): (Vec<_>, Vec<_>) =
        gateways.iter().filter(|gateway| votes(gateway)).partition(|gateway| is_alive(gateway));
    (1..alive.len()).contains(&dead.len()) && alive.iter().any(|gateway| gateway.alive.is_none())
}

/// Whether all voters are alive and their number has reached its target.
pub(crate) fn has_all_voters(gateways: &[GatewayDetail]) -> bool {
    let living = gateways
        .iter()
        .filter(|gateway| gateway.role.parse() == Ok(GatewayRole::Gateway) && is_alive(gateway))
        .count();
    let wanted = match living {
        0..=2 => 1,
        3 | 4 => 3,
        _ => 5,
    };
    let voters: Vec<&GatewayDetail> = gateways.iter().filter(|gateway| votes(gateway)).collect();
    voters.len() >= wanted && voters.into_iter().all(is_alive)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::tests::gateway;

    #[test]
    fn a_majority_that_restarts_does_not_wait_for_the_absent_voter() {
        let of = |second, third| {
            is_ready(&[
                gateway("1", "gw-0", None, 0),
                gateway("2", "gw-1", Some(second), 0),
                gateway("3", third, Some(false), 0),
            ])
        };
        assert!(of(true, "gw-2"));
        assert!(!of(false, "gw-2"));
        assert!(!of(true, "gw-0"), "its predecessor still has a vote");
    }

    #[test]
    fn a_pod_waits_for_the_vote_of_a_predecessor_that_seems_alive() {
        let mut all = ["0", "1", "2"].map(|name| gateway(name, name, Some(true), 0)).to_vec();
        assert!(!is_ready(&all), "it is not in its own registry yet");
        all.push(GatewayDetail { registry: "learner".into(), ..gateway("3", "2", None, 0) });
        assert!(!is_ready(&all));
        all[3].registry = "voter".into();
        assert!(!is_ready(&all), "the voters are changing");
        all[2].registry = "learner".into();
        assert!(is_ready(&all));
    }

    #[test]
    fn a_pod_is_ready_once_no_voter_is_missing() {
        let of = |all: &[(&str, Option<bool>)]| {
            let one = |(registry, alive): &(&str, Option<bool>)| GatewayDetail {
                registry: (*registry).into(),
                ..gateway("1", "gw", *alive, 0)
            };
            has_all_voters(&all.iter().map(one).collect::<Vec<_>>())
        };
        let own = None;
        let other = Some(true);
        let dead = Some(false);
        assert!(of(&[("leader", own)]));
        assert!(of(&[("leader", own), ("learner", other)]));
        assert!(of(&[("voter", own), ("leader", other), ("voter", other)]));
        assert!(!of(&[("learner", own), ("leader", other), ("voter", other), ("voter", dead)]));
        assert!(!of(&[("learner", own), ("leader", other), ("learner", other)]));
    }
}
