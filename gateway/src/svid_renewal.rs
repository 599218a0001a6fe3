//! Renews this gateway's SVID at two thirds of its lifetime, and when the active root changes.

use causeway_catalog::Catalog;
use causeway_gateway_state::ca_rotation::renewal_root;
use causeway_gateway_state::{ClusterPeers, GatewayState, root_id};
use causeway_identity::KeyPair;
use causeway_model::{GatewayRole, Revision};
use causeway_wire::peer::{PeerMessage, RenewGateway};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

const LOG_TARGET: &str = "causeway_gateway::renew";

/// Delay before retrying a failed renewal of an expired SVID.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Renews until shutdown.
pub(crate) async fn run(state: GatewayState, peers: ClusterPeers) {
    let (mut registry, stop) = (state.registry.watch(), state.tasks.token());
    loop {
        // Read before checking the root, so that no change is missed.
        let signs_since = signer_revision(&state.catalog());
        let svid = state.node.svid().current();
        let mut wait = svid.renewal_due().duration_since(SystemTime::now()).unwrap_or_default();
        if renewal_root(&state.catalog(), root_id(&state.node.own_root())).is_some() {
            wait = Duration::ZERO;
        }
        if wait.is_zero() {
            let old = || renewal_root(&state.catalog(), root_id(&state.node.own_root())).is_some();
            wait = match renew(&state, &peers).await {
                // Signed by a gateway whose replica lags.
                Ok(()) if old() => Duration::from_secs(5),
                Ok(()) => {
                    tracing::info!(target: LOG_TARGET, "this gateway's SVID was renewed");
                    continue;
                }
                Err(cause) => {
                    let left = svid.expires_in(SystemTime::now()).as_secs();
                    tracing::warn!(
                        target: LOG_TARGET,
                        expires_in_seconds = left,
                        "cannot renew this gateway's SVID: {cause}"
                    );
                    if left == 0 {
                        RETRY_INTERVAL
                    } else {
                        RETRY_INTERVAL.min(Duration::from_secs(5))
                    }
                }
            };
        }
        let has_new_signer = |catalog: &Arc<Catalog>| signer_revision(catalog) != signs_since;
        tokio::select! {
            // Recheck periodically, because the wall clock may change.
            () = tokio::time::sleep(wait.min(Duration::from_secs(300))) => {}
            // The active root can change without the trust bundles changing.
            changed = registry.wait_for(has_new_signer) => if changed.is_err() { return },
            () = stop.cancelled() => return,
        }
    }
}

/// The revision that activated the current root.
pub(crate) fn signer_revision(catalog: &Catalog) -> Option<Revision> {
    catalog.cluster().map(|cluster| cluster.ca.activated)
}

async fn renew(state: &GatewayState, peers: &ClusterPeers) -> Result<(), String> {
    if state.node.role() == GatewayRole::Gateway {
        let ca = state.ca().map_err(|error| error.to_string())?;
        return state.node.sign_own(&ca).map_err(|error| error.to_string());
    }
    let mut cause = "no signing gateway of the cluster is connected".to_owned();
    for node in peers.connected() {
        let key = KeyPair::generate().map_err(|error| error.to_string())?;
        let csr = key.csr().map_err(|error| error.to_string())?;
        match peers.request(node, RenewGateway { csr }.into(), Duration::from_secs(5)).await {
            Ok(PeerMessage::Renewed(renewed)) => {
                return state
                    .node
                    .replace_svid(renewed.chain, key)
                    .map_err(|error| error.to_string());
            }
            Ok(_) => cause = format!("unexpected reply from gateway {node}"),
            Err(error) => cause = format!("gateway {node}: {error}"),
        }
    }
    Err(cause)
}
