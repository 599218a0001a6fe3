//! Expresses evacuations as endpoint health, for releases that do not know them.
//!
//! Such a receiver moves all its calls to a service at once, at its own point of the ramp.

use causeway_model::{EvacuatedShares, Health, WorkloadId};
use causeway_wire::view::{EndpointView, Offer, ServiceView};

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
