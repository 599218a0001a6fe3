//! Restricts the endpoints of a service to those that the platform's own proxy would use.

use crate::inventory::{Inventory, NamedInstance};
use causeway_model::Health;
use causeway_model::inventory::{PlatformService, TopologyHints};

/// An endpoint in this cluster.
#[derive(Debug)]
pub struct LocalCandidate<'a, T> {
    /// Its instance, unless it runs outside the platform.
    pub instance: Option<&'a NamedInstance>,
    /// Whether it accepts new requests.
    pub health: Health,
    /// The caller's own data.
    pub endpoint: T,
}

/// Keeps the `candidates` of `service` that `client` may use. A client outside the platform has no
/// topology.
pub fn select_endpoints<T>(
    inventory: &Inventory,
    service: &PlatformService,
    client: Option<&NamedInstance>,
    candidates: &mut Vec<LocalCandidate<'_, T>>,
) {
    // Sidecars try unhealthy endpoints as a last resort, but never draining ones.
    for candidate in candidates.iter_mut() {
        if candidate.instance.is_some() && candidate.health == Health::Unhealthy {
            candidate.health = Health::Draining;
        }
    }
    // Proxies for a service without sidecars are not where its instances are.
    if !service.meshed {
        return;
    }
    let Some(client) = client else { return };
    let node = &client.platform.node;
    if service.node_local {
        return candidates.retain(|one| one.instance.is_some_and(|at| at.platform.node == *node));
    }
    let zone = inventory.zone(client);
    let preferences: [&dyn Fn(&TopologyHints) -> bool; 2] =
        [&|hints| hints.nodes.contains(node), &|hints| {
            zone.is_some_and(|zone| hints.zones.contains(zone))
        }];
    for is_for_client in preferences {
        let is_preferred = |one: &LocalCandidate<'_, T>| {
            one.instance.and_then(|at| service.hints.get(&*at.name)).is_some_and(is_for_client)
        };
        if candidates.iter().any(|one| one.health == Health::Healthy && is_preferred(one)) {
            return candidates.retain(is_preferred);
        }
    }
}
