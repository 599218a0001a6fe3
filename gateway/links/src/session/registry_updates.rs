//! Registry changes that a link session proposes.

use super::LinkedGateway;
use causeway_catalog::{Catalog, ConfirmRoots, RemoveLink, UpdateLinkPeer};
use causeway_gateway_state::{ClusterReplica, GatewayState, OwnStatus};
use causeway_model::{Backoff, Revision};
use causeway_store::ProposeError;
use causeway_wire::link::Facts;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// Whether `facts` are newer than the registry's record of the peer and differ from it.
pub(super) fn is_new(catalog: &Catalog, peer: &LinkedGateway, facts: &Facts) -> bool {
    let Some(link) = catalog.link_by_id(peer.cluster.id) else { return false };
    let known =
        facts.gateways.iter().all(|gateway| link.gateways.get(&gateway.node) == Some(gateway));
    let same =
        known && link.gateways.len() == facts.gateways.len() && link.roots == facts.bundle.roots;
    let same = same && link.revoked == facts.bundle.revoked && link.peer_paused == facts.paused;
    facts.revision > link.peer_revision && !same
}

/// Whether this whole cluster has applied the trust bundle in `facts`.
pub(super) fn is_applied(
    replica: &ClusterReplica,
    status: &OwnStatus,
    peer: &LinkedGateway,
    facts: &Facts,
    now: Instant,
) -> bool {
    let catalog = replica.catalog();
    let Some(link) = catalog.link_by_id(peer.cluster.id) else { return false };
    let same = link.roots == facts.bundle.roots && link.revoked == facts.bundle.revoked;
    same && status.is_trust_applied(now, link.trust_changed)
}

/// Records that the peer applied this cluster's roots of `revision`, if a rotation is waiting for
/// that.
pub(super) fn record_confirmation(state: &GatewayState, peer: &LinkedGateway, revision: Revision) {
    let catalog = state.replica.catalog();
    let (Some(cluster), Some(link)) = (catalog.cluster(), catalog.link_by_id(peer.cluster.id))
    else {
        return;
    };
    let awaited = cluster.ca.staged.is_some() && link.confirmed < cluster.ca.roots_changed;
    if !awaited || revision < cluster.ca.roots_changed || revision > catalog.revision() {
        return;
    }
    let state = state.clone();
    let name = peer.cluster.name.clone();
    let by = format!("gateway {} of cluster {name}", peer.node);
    let tasks = state.tasks.clone();
    tasks.spawn("link roots", async move {
        match state.replica.propose(&by, ConfirmRoots { cluster: name.clone(), revision }).await {
            Ok(_) => tracing::info!(
                cluster = %name, %revision,
                "the linked cluster confirmed this cluster's roots"
            ),
            Err(error) => tracing::debug!(
                cluster = %name, reason = error.reason().as_str(),
                "root confirmation not recorded: {error}"
            ),
        }
    });
}

/// Records the peer's facts.
pub(super) fn record_facts(
    state: &GatewayState,
    peer: &LinkedGateway,
    facts: Facts,
) -> JoinHandle<()> {
    let state = state.clone();
    let peer = peer.clone();
    let tasks = state.tasks.clone();
    tasks.spawn("link facts", async move {
        let cluster = peer.cluster.name.clone();
        let by = format!("gateway {} of cluster {cluster}", peer.node);
        let command = UpdateLinkPeer {
            cluster: cluster.clone(),
            gateways: facts.gateways,
            roots: facts.bundle.roots,
            peer_revision: facts.revision,
            revoked: facts.bundle.revoked,
            paused: facts.paused,
        };
        match state.replica.propose(&by, command).await {
            Ok(proposed) => tracing::info!(
                %cluster, revision = %proposed.revision,
                "the linked cluster's gateways or roots changed"
            ),
            // Another gateway may have been faster, or there is no leader. Retried while the facts
            // are still new.
            Err(error) => tracing::debug!(
                %cluster, reason = error.reason().as_str(),
                "facts of a linked cluster not recorded: {error}"
            ),
        }
    })
}

/// Removes a link that the peer removed. Retries until it is gone, because the peer cannot repeat
/// the request.
pub(super) fn remove_link(state: &GatewayState, peer: &LinkedGateway) {
    let state = state.clone();
    let peer = peer.clone();
    let tasks = state.tasks.clone();
    tasks.spawn("link removal", async move {
        let stop = state.tasks.token();
        let cluster = peer.cluster.name.clone();
        let by = format!("gateway {} of cluster {cluster}", peer.node);
        let mut backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
        while link_exists(&state.replica, &peer) {
            match state.replica.propose(&by, RemoveLink { cluster: cluster.clone() }).await {
                Ok(_) => {
                    tracing::warn!(
                        %cluster,
                        "the linked cluster removed the link; removed it here too"
                    );
                    return;
                }
                Err(ProposeError::Refused(_)) => return,
                Err(error) => {
                    tracing::debug!(
                        %cluster, reason = error.reason().as_str(),
                        "link not removed yet: {error}"
                    )
                }
            }
            tokio::select! {
                () = tokio::time::sleep(backoff.next_delay(rand::random())) => {}
                () = stop.cancelled() => return,
            }
        }
    });
}

/// Whether the connection's link still exists, was not replaced, and is pairwise.
fn link_exists(replica: &ClusterReplica, peer: &LinkedGateway) -> bool {
    let catalog = replica.catalog();
    catalog
        .link_by_id(peer.cluster.id)
        .is_some_and(|link| link.established == peer.established && !link.federated)
}
