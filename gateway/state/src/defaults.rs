//! Brings the gateways' `defaults` setting into the registry.
//!
//! The leader changes the cluster's value only when all gateways have the same setting. A rollout
//! therefore changes it once, at its end. A gateway that is down counts with its last setting.

use crate::ClusterReplica;
use causeway_catalog::{Catalog, CommandBody};
use causeway_model::{Defaults, GatewayRole, NodeId};
use causeway_runtime::clock::next_tick;
use causeway_store::ProposeError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay after the registry has not taken the change. Each refusal is an audit entry.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The actor in the audit log.
const ACTOR: &str = "defaults setting";

/// The setting of each gateway; `None` if it has never connected to this one. Forwarders configure
/// no sidecars, so theirs does not count.
pub fn settings(replica: &ClusterReplica, catalog: &Catalog) -> BTreeMap<NodeId, Option<Defaults>> {
    let setting = |node: NodeId| {
        if node == replica.node.id() {
            return Some(replica.node.defaults_setting());
        }
        replica.registry.announced_defaults(node)
    };
    let gateways = catalog.gateways().filter(|gateway| gateway.role == GatewayRole::Gateway);
    gateways.map(|gateway| (gateway.node, setting(gateway.node))).collect()
}

/// Follows the gateways' settings. Never returns.
pub async fn run(replica: Arc<ClusterReplica>) {
    loop {
        if let Err(error) = reconcile(&replica).await {
            tracing::warn!(%error, "cannot change the cluster's defaults yet; retrying");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        next_tick(POLL_INTERVAL).await;
    }
}

/// Changes the cluster's value if this gateway leads and all gateways agree on another one.
async fn reconcile(replica: &ClusterReplica) -> Result<(), ProposeError> {
    let defaults = replica.node.defaults_setting();
    let is_due = |catalog: &Catalog| {
        catalog.defaults() != defaults
            && settings(replica, catalog).values().all(|setting| *setting == Some(defaults))
    };
    if !is_due(&replica.catalog()) || !replica.is_leader() {
        return Ok(());
    }
    // A new leader may not have applied the last changes yet.
    if is_due(&*replica.registry.current().await?) {
        replica.propose(ACTOR, CommandBody::set_defaults(defaults)).await?;
        tracing::info!(%defaults, "changed the cluster's defaults");
    }
    Ok(())
}

/// Applies the setting of a cluster's only gateway before it serves. The first sidecars then get
/// it, and a gateway that joins without it cannot hold it back.
pub async fn apply_at_start(replica: &ClusterReplica) {
    if settings(replica, &replica.catalog()).len() == 1
        && let Err(error) = reconcile(replica).await
    {
        tracing::warn!(%error, "starting with the cluster's previous defaults");
    }
}
