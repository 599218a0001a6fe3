//! Logs loss of quorum once, with the missing voters and a remedy.

use causeway_gateway_state::{ClusterReplica, GatewayState, SiblingGateways};
use causeway_model::NodeId;
use causeway_runtime::clock::next_tick;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before warning. After a full restart, gateways need a moment to reconnect.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// Logs when quorum is lost and regained, until shutdown.
pub(crate) async fn monitor(state: GatewayState) {
    let stop = state.tasks.token();
    let mut since = None::<Instant>;
    let mut warned = false;
    loop {
        tokio::select! {
            () = next_tick(POLL_INTERVAL) => {}
            () = stop.cancelled() => return,
        }
        let now = Instant::now();
        let Some(missing) = missing(&state.replica, &state.siblings, now) else {
            if std::mem::take(&mut warned) {
                tracing::info!(
                    "the registry has a majority of its voters again and accepts changes"
                );
            }
            since = None;
            continue;
        };
        if *since.get_or_insert(now) + WARN_AFTER <= now && !std::mem::replace(&mut warned, true) {
            tracing::warn!(
                "the registry refuses changes, because {missing}; existing traffic and discovery \
                 continue. Start these gateways. If a majority of the voters is permanently lost, \
                 stop all gateways and run `{}` here",
                state.replica.node.recover_command()
            );
        }
    }
}

/// Describes the unresponsive voters if the rest are not a majority.
fn missing(replica: &ClusterReplica, siblings: &SiblingGateways, now: Instant) -> Option<String> {
    let voters = replica.registry.status().voters;
    let own = replica.node.id();
    let statuses = siblings.read();
    let is_unresponsive = |node: &NodeId| *node != own && statuses.dead_for(now, *node).is_some();
    let missing: Vec<NodeId> = voters.iter().copied().filter(is_unresponsive).collect();
    drop(statuses);
    if (voters.len() - missing.len()) * 2 > voters.len() || voters.is_empty() {
        return None;
    }
    let catalog = replica.catalog();
    let named = |node: &NodeId| {
        let addrs =
            catalog.gateway(*node).map(|facts| facts.cluster_addrs.clone()).unwrap_or_default();
        match addrs.first() {
            Some(addr) => format!("gateway {node} at {addr}"),
            None => format!("gateway {node}"),
        }
    };
    let named: Vec<String> = missing.iter().map(named).collect();
    let are = if missing.len() == 1 { "is" } else { "are" };
    Some(format!(
        "{} of its {} voters {are} missing ({})",
        missing.len(),
        voters.len(),
        named.join(", ")
    ))
}
