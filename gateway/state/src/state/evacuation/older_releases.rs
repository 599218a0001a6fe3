//! Evacuations with older releases.
//!
//! Release 0.1 gets them as endpoint health, and moves all its calls to a service at once, at its
//! own point of the ramp. Gateways of release 0.2 move all services alike.

use crate::state::GatewayState;
use causeway_model::{ClusterId, EvacuatedShares, GatewayRole, Health, WorkloadId};
use causeway_wire::evacuation::LINK_EVACUATIONS;
use causeway_wire::view::{EndpointView, Offer, ServiceView};

/// The format version of the first release that limits single services.
const LIMITS_FORMAT: u16 = 5;

/// Whether this or a linked `cluster` has gateways that cannot hold or roll back one service.
pub fn ignores_limits(state: &GatewayState, cluster: ClusterId) -> bool {
    let replica = &state.replica;
    if cluster != replica.node.cluster().id {
        let link = state.telemetry.links.link_connection(cluster);
        return link.is_ok_and(|link| link.protocol == LINK_EVACUATIONS);
    }
    replica.gateways().iter().any(|gateway| {
        gateway.role == GatewayRole::Gateway
            && gateway.node != replica.node.id()
            && replica.registry.lacks_format(gateway.node, LIMITS_FORMAT)
    })
}

/// Marks the evacuated `endpoints` as draining. A linked cluster's sidecars that have no others
/// then let this cluster's gateways pick one. `key` identifies the receiver and the service.
pub fn adapt_for_older_peer(endpoints: &mut [EndpointView], evacuated: &EvacuatedShares, key: u64) {
    let draw = EvacuatedShares::stable_draw(key);
    for endpoint in endpoints {
        if evacuated.avoidance(&endpoint.locality.zone, draw) > 0 {
            endpoint.health = Health::Draining;
        }
    }
}

/// Removes the evacuations from `view`, and marks the endpoints that have a replacement.
pub fn adapt_for_older_sidecar(view: &mut ServiceView, sidecar: WorkloadId) {
    if view.offers.iter().all(|offer| offer.evacuated.is_empty()) {
        return;
    }
    let draw = EvacuatedShares::stable_draw(sidecar.0);
    let least = |offer: &Offer| {
        let healthy = offer.endpoints.iter().filter(|one| one.health == Health::Healthy);
        healthy.map(|one| offer.evacuated.avoidance(&one.locality.zone, draw)).min()
    };
    let all = view.offers.clone();
    for offer in &mut view.offers {
        let can_replace = |other: &&Offer| {
            other.stale_for.is_none()
                && offer.ports.iter().all(|port| other.ports.protocol(port.key()).is_some())
        };
        let anywhere = all.iter().filter(can_replace).filter_map(least).min().unwrap_or(u8::MAX);
        let here = least(offer).unwrap_or(u8::MAX);
        let evacuated = std::mem::take(&mut offer.evacuated);
        for endpoint in offer.endpoints.iter_mut().filter(|one| one.health == Health::Healthy) {
            let avoidance = evacuated.avoidance(&endpoint.locality.zone, draw);
            if avoidance > anywhere {
                // Calls that are pinned to this cluster need a last resort.
                let has_last_resort = avoidance > here || offer.handle.is_some();
                endpoint.health =
                    if has_last_resort { Health::Draining } else { Health::Unhealthy };
            }
        }
    }
}
