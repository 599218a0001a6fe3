//! Raft membership. The leader adds every gateway as a learner, keeps three or five voters, and
//! removes deleted gateways. Also handles this gateway being drained, removed or stopped.

mod leave;
pub(crate) mod quorum;

pub(crate) use leave::leave;

use causeway_catalog::{Catalog, CommandRefusal};
use causeway_gateway_state::{ClusterReplica, GatewayState, SiblingGateways};
use causeway_model::NodeId;
use causeway_runtime::clock::next_tick;
use causeway_store::ProposeError;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How often membership is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a departing leader waits for a successor.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);

/// Maintains membership until shutdown. Fails if this gateway was removed.
pub(crate) async fn run(state: GatewayState) -> Result<(), CommandRefusal> {
    let mut watch = state.replica.registry.watch();
    let stop = state.tasks.token();
    watch.mark_changed();
    let mut draining = false;
    loop {
        tokio::select! {
            () = next_tick(POLL_INTERVAL) => {}
            changed = watch.changed() => if changed.is_err() { return Ok(()) },
            () = stop.cancelled() => return Ok(()),
        }
        let catalog = state.replica.catalog();
        let node = state.replica.node.id();
        if catalog.removed_at(node).is_some() {
            transfer_leadership(&state.replica).await;
            return Err(CommandRefusal::GatewayRemoved { node });
        }
        let now_draining = catalog.is_draining(node);
        if std::mem::replace(&mut draining, now_draining) != now_draining {
            tracing::info!(draining = now_draining, "this gateway's drain status changed");
            state.forwarder.update(|inputs| inputs.draining = now_draining);
            state.changes.notify_gateways();
        }
        if state.replica.is_leader() {
            if draining {
                transfer_leadership(&state.replica).await;
            }
            if let Err(error) = reconcile(&state.replica, &state.siblings, &catalog).await {
                tracing::debug!(
                    reason = error.reason().as_str(),
                    "registry membership is not up to date yet: {error}"
                );
            }
        }
    }
}

/// Transfers leadership if this gateway leads and there is another voter.
async fn transfer_leadership(replica: &ClusterReplica) {
    let status = replica.registry.status();
    if status.leader != Some(replica.node.id()) || status.voters.len() < 2 {
        return;
    }
    match tokio::time::timeout(HANDOVER_TIMEOUT, replica.registry.transfer_leadership()).await {
        Ok(Ok(_)) => {
            tracing::info!("transferred registry leadership to another gateway")
        }
        Ok(Err(error)) => {
            tracing::warn!("cannot transfer registry leadership: {error}")
        }
        Err(_) => {
            tracing::warn!(
                "no other gateway took over registry leadership within {HANDOVER_TIMEOUT:?}"
            )
        }
    }
}

/// Takes one step toward the desired membership.
async fn reconcile(
    replica: &ClusterReplica,
    siblings: &SiblingGateways,
    catalog: &Catalog,
) -> Result<(), ProposeError> {
    let status = replica.registry.status();
    let members: BTreeSet<NodeId> = status.voters.iter().chain(&status.learners).copied().collect();
    for gateway in catalog.gateways().filter(|gateway| !members.contains(&gateway.node)) {
        replica.registry.add_learner(gateway.node).await?;
    }
    if let Some(&node) = members.iter().find(|node| catalog.gateway(**node).is_none()) {
        replica.registry.remove_member(node).await?;
        tracing::info!(gateway = %node, "removed a gateway from the registry's Raft group");
        return Ok(());
    }
    let unready = siblings.read().unready(Instant::now());
    match replica.registry.next_voters(&unready) {
        Some(voters) => set_voters(replica, voters).await,
        None => Ok(()),
    }
}

async fn set_voters(
    replica: &ClusterReplica,
    voters: BTreeSet<NodeId>,
) -> Result<(), ProposeError> {
    let listed = voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    replica.registry.set_voters(voters).await?;
    tracing::info!(voters = listed, "registry voters changed");
    Ok(())
}
