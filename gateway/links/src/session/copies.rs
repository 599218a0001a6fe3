//! Makes a link follow one copy of the peer, although a restore can start a second one.
//!
//! Copies never share a gateway. So a gateway that the peer has not announced belongs to another
//! copy, unless the known ones have gone silent before they could announce it.

use super::LinkedGateway;
use super::close_reason::LinkCloseReason;
use crate::denials::pre_restore_denials;
use causeway_catalog::LinkRecord;
use causeway_gateway_state::{GatewayState, LinkedCluster};
use causeway_links::path_health::PairConnectivity;
use causeway_model::NodeId;
use causeway_wire::link::{Facts, PreRestoreDenials};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long an unknown gateway waits for its announcement, and for the known ones to respond.
/// Shorter than its own wait for the hello.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A gateway responds if its last heartbeat is younger. On an idle link, they are 1.5 s apart.
const RESPONSE_AGE: Duration = Duration::from_millis(2500);

/// Waits until `peer` may have a session. If it may replace the known gateways, returns what those
/// had denied.
///
/// # Errors
/// It belongs to a second copy, while the first one responds.
pub(super) async fn admit(
    state: &GatewayState,
    peer: &LinkedGateway,
) -> Result<Option<PreRestoreDenials>, LinkCloseReason> {
    let deadline = Instant::now() + ANNOUNCEMENT_TIMEOUT;
    let mut denials = None;
    loop {
        let catalog = state.replica.catalog();
        let Some(link) = catalog.link_by_id(peer.cluster.id) else { return Ok(None) };
        let now = Instant::now();
        let status = state.links.with_peer(peer.cluster.id, |linked| {
            let is_announced = linked.announced_gateways.contains(&peer.node);
            (is_announced, known_gateway_responds(link, linked, now))
        });
        let Some((false, is_first_alive)) = status else { return Ok(None) };
        if link.gateways.contains_key(&peer.node) {
            // A member's profile can introduce the gateway of a restore. That keeps the earlier
            // revocations, but replaces the refusals.
            let kept = || PreRestoreDenials { revoked: link.revoked.clone(), refused: Vec::new() };
            let denials = denials.unwrap_or_else(kept);
            return Ok((link.federated && denials != Default::default()).then_some(denials));
        }
        let denials = denials.get_or_insert_with(|| pre_restore_denials(&catalog, link));
        match (now >= deadline, is_first_alive) {
            (true, true) => return Err(LinkCloseReason::SecondCopy),
            (true, false) => return Ok(Some(std::mem::take(denials))),
            (false, _) => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Whether `facts` are from a copy that a later restore has replaced.
pub(super) fn is_replaced(link: &LinkRecord, facts: &Facts) -> bool {
    facts.revision <= link.peer_revision
        && !facts.gateways.iter().any(|gateway| link.gateways.contains_key(&gateway.node))
}

fn is_known(link: &LinkRecord, linked: &LinkedCluster, node: NodeId) -> bool {
    link.gateways.contains_key(&node) || linked.announced_gateways.contains(&node)
}

/// Also counts what siblings report, in case only this gateway is cut off.
fn known_gateway_responds(link: &LinkRecord, linked: &LinkedCluster, now: Instant) -> bool {
    let responds = |node: &NodeId| {
        linked.health.heartbeat_age(now, *node).is_some_and(|age| age < RESPONSE_AGE)
    };
    let connected = linked.sessions.keys().filter(|node| responds(node)).copied();
    let pairs = linked.health.pair_statuses(now).into_iter();
    let up = pairs.filter(|(.., status)| *status == PairConnectivity::Up);
    let reported = up.flat_map(|(one, other, _)| [one, other]);
    let reported = reported.filter(|gateway| gateway.cluster == link.peer.id);
    connected.chain(reported.map(|gateway| gateway.node)).any(|node| is_known(link, linked, node))
}
