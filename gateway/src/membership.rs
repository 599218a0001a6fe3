//! Who keeps the registry: the leader sees to it that every gateway follows it, that three or five vote, and that who was
//! removed is a member no more. And what a gateway does that is drained, removed or stopped itself.

mod leave;
pub(crate) mod quorum;

pub(crate) use leave::leave;

use crate::state::{GatewayState, StateChange};
use causeway_catalog::{Catalog, Refusal};
use causeway_model::NodeId;
use causeway_store::ProposeError;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "causeway_gateway::members";

/// How often the leader looks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a removal waits until the node is no member any more.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a leader that goes waits for another one to take over.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);

/// Tends the group until the process stops; ends with an error when this gateway was removed.
pub(crate) async fn run(state: GatewayState) -> anyhow::Result<()> {
    let (mut watch, stop) = (state.registry.watch(), state.tasks.token());
    let mut tick = tokio::time::interval(POLL_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut draining = false;
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            changed = watch.changed() => if changed.is_err() { return Ok(()) },
            () = stop.cancelled() => return Ok(()),
        }
        let (catalog, node) = (state.catalog(), state.node.id());
        if catalog.removed_at(node).is_some() {
            transfer_leadership(&state).await;
            anyhow::bail!("{}", Refusal::GatewayRemoved { node });
        }
        let now_draining = catalog.is_draining(node);
        if std::mem::replace(&mut draining, now_draining) != now_draining {
            tracing::info!(target: LOG_TARGET, draining = now_draining, "this gateway is taken out of use, or into use again");
            state.forwarder.update(|inputs| inputs.draining = now_draining);
            state.notify(StateChange::Catalog);
        }
        if is_leader(&state) {
            if draining {
                transfer_leadership(&state).await;
            }
            if let Err(error) = reconcile(&state, &catalog).await {
                tracing::debug!(
                    target: LOG_TARGET,
                    reason = error.reason(),
                    "the members of the registry are not as they should be yet: {error}"
                );
            }
        }
    }
}

fn is_leader(state: &GatewayState) -> bool {
    state.registry.status().leader == Some(state.node.id())
}

/// Lets another voter lead, if there is one and this gateway does.
async fn transfer_leadership(state: &GatewayState) {
    let status = state.registry.status();
    if status.leader != Some(state.node.id()) || status.voters.len() < 2 {
        return;
    }
    match tokio::time::timeout(HANDOVER_TIMEOUT, state.registry.transfer_leadership()).await {
        Ok(Ok(_)) => tracing::info!(target: LOG_TARGET, "another gateway leads the registry now"),
        Ok(Err(error)) => {
            tracing::warn!(target: LOG_TARGET, "no other gateway could take over the registry's lead: {error}")
        }
        Err(_) => {
            tracing::warn!(target: LOG_TARGET, "no other gateway took over the registry's lead within {HANDOVER_TIMEOUT:?}")
        }
    }
}

/// Makes one step towards the group that should be.
async fn reconcile(state: &GatewayState, catalog: &Catalog) -> Result<(), ProposeError> {
    let status = state.registry.status();
    let members: BTreeSet<NodeId> = status.voters.iter().chain(&status.learners).copied().collect();
    for gateway in catalog.gateways().filter(|gateway| !members.contains(&gateway.node)) {
        state.registry.add_learner(gateway.node).await?;
    }
    if let Some(&node) = members.iter().find(|node| catalog.gateway(**node).is_none()) {
        state.registry.remove_member(node).await?;
        tracing::info!(target: LOG_TARGET, gateway = %node, "a removed gateway is no member of the registry any more");
        return Ok(());
    }
    let unready = state.soft().siblings.unready(Instant::now());
    match state.registry.next_voters(&unready) {
        Some(voters) => set_voters(state, voters).await,
        None => Ok(()),
    }
}

async fn set_voters(state: &GatewayState, voters: BTreeSet<NodeId>) -> Result<(), ProposeError> {
    let listed = voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    state.registry.set_voters(voters).await?;
    tracing::info!(target: LOG_TARGET, voters = listed, "the voters of the registry changed");
    Ok(())
}

/// Waits until `node` is a member no more; returns whether it is not.
pub(crate) async fn wait_until_removed(state: &GatewayState, node: NodeId) -> bool {
    let deadline = tokio::time::Instant::now() + REMOVAL_TIMEOUT;
    loop {
        let status = state.registry.status();
        if !status.voters.contains(&node) && !status.learners.contains(&node) {
            return true;
        }
        if tokio::time::Instant::now() >= deadline || node == state.node.id() {
            return false;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
