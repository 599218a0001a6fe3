//! Finds endpoints that have lost their gateways, but still respond on a direct path.
//!
//! Only an open connection shows that, and proof of an endpoint's death closes it.

use super::pool::PeerPool;
use crate::names::ServiceWatch;
use crate::peer::PeerTarget;
use causeway_model::{ClusterId, Health};
use causeway_wire::view::{EndpointView, Offer, ServiceView};
use futures_util::future::join_all;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch::error::RecvError;
use tokio::time::sleep;

/// How often silent endpoints are checked again.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Repeats [`responding`] until it finds endpoints.
pub(super) async fn wait_responding(pool: &PeerPool, mut view: ServiceWatch) -> Vec<EndpointView> {
    while wait_for_next_check(&mut view).await.is_ok() {
        let found = responding(pool, &mut view).await;
        if !found.is_empty() {
            return found;
        }
    }
    pending().await
}

/// The silent endpoints of `view` that were healthy and respond now.
pub(crate) async fn responding(pool: &PeerPool, view: &mut ServiceWatch) -> Vec<EndpointView> {
    let current = view.borrow_and_update().clone();
    let Some(offer) = current.as_deref().and_then(own_offer) else { return Vec::new() };
    let healthy = offer.listing.silent_sidecars.iter().filter(|one| one.health == Health::Healthy);
    let checks = healthy.map(|endpoint| async move {
        responds(pool, offer.cluster.id, endpoint).await.then(|| endpoint.clone())
    });
    join_all(checks).await.into_iter().flatten().collect()
}

/// Resolves when [`responding`] may have another result. Cancel safe.
///
/// # Errors
/// The view gets no more updates.
pub(crate) async fn wait_for_next_check(view: &mut ServiceWatch) -> Result<(), RecvError> {
    let has_silent = (view.borrow().as_deref().and_then(own_offer))
        .is_some_and(|offer| !offer.listing.silent_sidecars.is_empty());
    tokio::select! {
        changed = view.changed() => changed,
        () = sleep(CHECK_INTERVAL), if has_silent => Ok(()),
    }
}

/// Adds `endpoints` to this cluster's offer.
pub(super) fn add_endpoints(view: &mut Arc<ServiceView>, endpoints: &[EndpointView]) {
    for endpoint in endpoints {
        if let Some(own) = Arc::make_mut(view).offers.iter_mut().find(|one| one.handle.is_none())
            && own.endpoints.iter().all(|listed| listed.instance != endpoint.instance)
        {
            own.endpoints.push(endpoint.clone());
        }
    }
}

fn own_offer(view: &ServiceView) -> Option<&Offer> {
    view.offers.iter().find(|offer| offer.handle.is_none())
}

async fn responds(pool: &PeerPool, cluster: ClusterId, endpoint: &EndpointView) -> bool {
    let peers =
        pool.peers_where(|target| target == PeerTarget::Endpoint(cluster, endpoint.instance));
    match peers.iter().find(|peer| peer.is_usable()) {
        Some(peer) => peer.has_just_responded().await,
        None => false,
    }
}
