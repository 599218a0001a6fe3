//! Renews this gateway's SVID at two thirds of its lifetime, and when the active root changes.

use causeway_catalog::Catalog;
use causeway_gateway_state::ca_rotation::renewal_root;
use causeway_gateway_state::{ClusterPeers, ClusterReplica, GatewayState, root_id};
use causeway_identity::{KeyPair, MAX_CLOCK_SKEW};
use causeway_model::{GatewayRole, Revision};
use causeway_runtime::clock::ClockWatch;
use causeway_wire::peer::{PeerMessage, RenewGateway};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Delay before retrying a failed renewal of an expired SVID.
const EXPIRED_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before retrying any other renewal.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Renews until shutdown.
pub(crate) async fn run(state: GatewayState, peers: ClusterPeers) {
    let mut registry = state.replica.registry.watch();
    let stop = state.tasks.token();
    let mut clock = ClockWatch::start();
    loop {
        // Read before checking the root, so that no change is missed.
        let signs_since = signer_revision(&state.replica.catalog());
        let mut wait = time_until_due(&state.replica);
        if wait.is_zero() {
            wait = match renew(&state.replica, &peers).await {
                // Signed by a gateway whose replica lags, or whose clock differs.
                Ok(()) if time_until_due(&state.replica).is_zero() => RETRY_INTERVAL,
                Ok(()) => {
                    tracing::info!("this gateway's SVID was renewed");
                    continue;
                }
                Err(cause) => report_failure(&state.replica, &cause),
            };
        }
        let has_new_signer = |catalog: &Arc<Catalog>| signer_revision(catalog) != signs_since;
        tokio::select! {
            () = clock.sleep(wait) => {}
            // The active root can change without the trust bundles changing.
            changed = registry.wait_for(has_new_signer) => if changed.is_err() { return },
            () = stop.cancelled() => return,
        }
    }
}

/// Zero if the SVID is due, from an old root, or not valid yet because the clock was set back.
fn time_until_due(replica: &ClusterReplica) -> Duration {
    let svid = replica.node.svid().current();
    let now = SystemTime::now();
    let has_old_root =
        renewal_root(&replica.catalog(), root_id(&replica.node.own_root())).is_some();
    if has_old_root || now + MAX_CLOCK_SKEW < svid.not_before() {
        return Duration::ZERO;
    }
    svid.renewal_due().duration_since(now).unwrap_or_default()
}

/// Logs a failed renewal and returns the delay before the next attempt.
fn report_failure(replica: &ClusterReplica, cause: &str) -> Duration {
    let left = replica.node.svid().current().expires_in(SystemTime::now()).as_secs();
    let advice = match (left, replica.node.role()) {
        (0, GatewayRole::Forwarder) => {
            "; it has expired: if the clock is right, this forwarder must join again with a new \
             --data-dir and a new token"
        }
        _ => "",
    };
    tracing::warn!(expires_in_seconds = left, "cannot renew this gateway's SVID: {cause}{advice}");
    // A signing gateway only waits for a valid CA, and asks nobody.
    if left == 0 && replica.node.role() == GatewayRole::Forwarder {
        EXPIRED_RETRY_INTERVAL
    } else {
        RETRY_INTERVAL
    }
}

/// The revision that activated the current root.
pub(crate) fn signer_revision(catalog: &Catalog) -> Option<Revision> {
    catalog.cluster().map(|cluster| cluster.ca.activated)
}

async fn renew(replica: &ClusterReplica, peers: &ClusterPeers) -> Result<(), String> {
    if replica.node.role() == GatewayRole::Gateway {
        let ca = replica.ca().map_err(|error| error.to_string())?;
        return replica
            .node
            .sign_own(&ca, replica.gateway_lifetime())
            .map_err(|error| error.to_string());
    }
    let mut cause = "no signing gateway of the cluster is connected".to_owned();
    for node in peers.connected() {
        let key = KeyPair::generate().map_err(|error| error.to_string())?;
        let csr = key.csr().map_err(|error| error.to_string())?;
        match peers.request(node, RenewGateway { csr }.into(), Duration::from_secs(5)).await {
            Ok(PeerMessage::Renewed(renewed)) => {
                return replica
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
