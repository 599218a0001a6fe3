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

/// Waits until silent endpoints of `view` respond, and returns those.
pub(super) async fn wait_responding(pool: &PeerPool, mut view: ServiceWatch) -> Vec<EndpointView> {
    loop {
        let found = responding(pool, &mut view).await;
        if !found.is_empty() {
            tracing::debug!(count = found.len(), "using endpoints without a lease");
            return found;
        }
        if wait_for_next_check(&mut view).await.is_err() {
            pending().await
        }
    }
}

/// The silent endpoints of `view` that may be used and respond now.
pub(crate) async fn responding(pool: &PeerPool, view: &mut ServiceWatch) -> Vec<EndpointView> {
    let current = view.borrow_and_update().clone();
    let Some(offer) = current.as_deref().and_then(own_offer) else { return Vec::new() };
    let checks = usable(offer, pool.balancers().has_gateway()).map(|endpoint| async move {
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

/// A server would miss a new policy. Without gateways, all continue with the last known ones.
fn usable(offer: &Offer, has_gateway: bool) -> impl Iterator<Item = &EndpointView> {
    let silent = offer.listing.silent_sidecars.iter();
    let allowed = silent.filter(move |one| !(one.is_restricted && has_gateway));
    allowed.map(|one| &one.endpoint).filter(|endpoint| endpoint.health == Health::Healthy)
}

async fn responds(pool: &PeerPool, cluster: ClusterId, endpoint: &EndpointView) -> bool {
    let peers =
        pool.peers_where(|target| target == PeerTarget::Endpoint(cluster, endpoint.instance));
    match peers.iter().find(|peer| peer.is_usable()) {
        Some(peer) => peer.has_just_responded().await,
        None => false,
    }
}
