//! Graceful departure from the Raft group, so that it keeps a leader and a majority even if this
//! gateway's disk never returns.

use super::{HANDOVER_TIMEOUT, set_voters, transfer_leadership};
use causeway_gateway_state::{ClusterReplica, SiblingGateways};
use causeway_model::{GatewayFacts, GatewayRole, NodeId};
use causeway_store::{VoterCandidate, voters_after_shutdown};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Allows time for an election, or for a new gateway to catch up.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Gives up this gateway's leadership and, if [`voters_after_shutdown`] finds a replacement, its
/// vote. Takes at most 3 s, and returns immediately if no gateway can take over.
pub(crate) async fn leave(replica: &ClusterReplica, siblings: &SiblingGateways) {
    if tokio::time::timeout(HANDOVER_TIMEOUT, resign(replica, siblings)).await.is_err() {
        tracing::warn!(
            "this gateway is stopping without handing over its registry vote: changes may be \
             refused until it is back"
        );
    }
}

async fn resign(replica: &ClusterReplica, siblings: &SiblingGateways) {
    let node = replica.node.id();
    loop {
        let status = replica.registry.status();
        let voters: BTreeSet<NodeId> = status.voters.into_iter().collect();
        let candidates = candidates(replica, siblings, Instant::now());
        let others =
            candidates.iter().any(|other| other.is_signer && other.alive && !other.unready);
        if !voters.contains(&node) || !others || status.failure.is_some() {
            return;
        }
        let Some(next) = voters_after_shutdown(&voters, node, &candidates) else {
            if replica.is_leader() {
                transfer_leadership(replica).await;
            }
            return;
        };
        match set_voters(replica, next).await {
            Ok(()) => return,
            Err(error) => {
                tracing::debug!(
                    reason = error.reason().as_str(),
                    "vote not handed over yet: {error}"
                )
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// The other gateways, based on their last status. The leader rechecks whether they can vote.
fn candidates(
    replica: &ClusterReplica,
    siblings: &SiblingGateways,
    now: Instant,
) -> Vec<VoterCandidate> {
    let catalog = replica.catalog();
    let own = replica.node.id();
    let statuses = siblings.read();
    let candidate = |facts: &GatewayFacts| {
        let last_status = statuses.get(now, facts.node).map(|(status, _)| status);
        let dead_for = statuses.dead_for(now, facts.node);
        VoterCandidate {
            node: facts.node,
            is_signer: facts.role == GatewayRole::Gateway,
            alive: last_status.is_some() && dead_for.is_none(),
            unready: last_status.is_some_and(|status| !status.ready),
            draining: catalog.is_draining(facts.node),
            behind: last_status
                .map(|status| catalog.revision().0.saturating_sub(status.revision.0)),
            zone: facts.locality.to_string(),
            dead_for,
        }
    };
    catalog.gateways().filter(|facts| facts.node != own).map(candidate).collect()
}
