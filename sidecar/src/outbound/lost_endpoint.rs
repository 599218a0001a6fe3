//! Gives up a UDP flow, or a request that is safe to repeat, when its endpoint loses its lease.
//!
//! The connection stays open, because the endpoint may only be paused.

use crate::names::ServiceWatch;
use crate::outbound::OutboundRoute;
use crate::outbound::candidates::CandidateSelector;
use crate::peer::{PeerConnection, StreamPeer};
use causeway_model::{Health, PortKey};
use causeway_wire::view::{EndpointView, ServiceView};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch::error::RecvError;
use tokio::time::sleep;

/// Less than what remains of the lease of an endpoint that has just accepted a request.
const CHECK_DELAY: Duration = Duration::from_millis(500);

/// Resolves when `peer` has left the service and does not respond, while another endpoint is
/// healthy. A sidecar that is cut off itself sees no such change, and waits.
pub(super) async fn wait_lost(peer: &StreamPeer, route: &OutboundRoute) {
    let Some(peer) = peer.sidecar() else { return pending().await };
    sleep(CHECK_DELAY).await;
    // boxed, because few requests get here
    if Box::pin(follow_view(peer, route.view.clone(), route.port)).await.is_err() {
        pending().await
    }
}

/// Whether `view` has a healthy endpoint besides `peer`.
pub(super) fn has_other_endpoint(view: &ServiceView, port: PortKey, peer: &PeerConnection) -> bool {
    let is_other =
        |one: &EndpointView| one.health == Health::Healthy && one.instance != peer.instance;
    view.offers.iter().filter(|offer| CandidateSelector::offer_has_healthy(offer, port)).any(
        |offer| {
            // a linked cluster's count arrives apart from its list, and may still include the peer
            let has_unlisted = offer.handle.is_some() && offer.healthy > 1;
            offer.cluster.id != peer.cluster || has_unlisted || offer.endpoints.iter().any(is_other)
        },
    )
}

async fn follow_view(
    peer: &PeerConnection,
    mut view: ServiceWatch,
    port: PortKey,
) -> Result<(), RecvError> {
    let is_listed = |view: &Arc<ServiceView>| {
        let offers = view.offers.iter().filter(|offer| offer.cluster.id == peer.cluster);
        offers.flat_map(|offer| &offer.endpoints).any(|one| one.instance == peer.instance)
    };
    let is_replaced =
        |view: &Arc<ServiceView>| !is_listed(view) && has_other_endpoint(view, port, peer);
    if !view.borrow_and_update().as_ref().is_some_and(is_listed) {
        // A gateway has picked it. Its loss changes at least the number of endpoints.
        view.changed().await?;
    }
    loop {
        view.wait_for(|view| view.as_ref().is_some_and(is_replaced)).await?;
        if !peer.responds().await && view.borrow().as_ref().is_some_and(is_replaced) {
            tracing::debug!("the endpoint has lost its lease and does not respond");
            return Ok(());
        }
        peer.wait_suspect().await;
    }
}
