//! Where a service runs, relative to an evacuated zone or cluster.

use crate::state::service_views::{OfferSources, ServiceViews};
use causeway_catalog::Catalog;
use causeway_links::MergedOffers;
use causeway_model::{
    ClusterId, ClusterName, EvacuatedShares, EvacuationScope, Health, PortKey, ServiceName,
    VipName, WorkloadId,
};
use causeway_wire::evacuation::OtherCopy;
use causeway_wire::view::Offer;
use std::collections::{BTreeMap, BTreeSet};

/// Services read per hold of the locks.
const BATCH_SIZE: usize = 64;

/// The endpoints of a service that this cluster's callers can use.
#[derive(Debug, Default)]
pub struct ServicePlacement {
    /// The number in the evacuated zone or cluster.
    pub inside: u32,
    /// The number that can replace them.
    pub replacements: u32,
    /// Their clusters, nearest first.
    pub destinations: Vec<ClusterName>,
    /// Whether there are any, or why not.
    pub other_copy: OtherCopy,
    /// The ports that none of them has.
    pub missing_ports: BTreeSet<PortKey>,
    /// Whether a route or a name keeps some calls from using them.
    pub is_pinned: bool,
    /// Whether the platform keeps calls on the caller's node.
    pub is_node_local: bool,
    /// The known instances in the other zones of the evacuated cluster.
    pub(super) other_zones: BTreeSet<WorkloadId>,
}

/// One endpoint, or those of a zone if they are only known by their number.
struct EndpointGroup {
    zone: String,
    instance: Option<WorkloadId>,
    total: u32,
    healthy: u32,
}

/// The placement of those of `names` that have endpoints in `scope`.
pub async fn locate_services(
    views: &ServiceViews,
    scope: &EvacuationScope,
    names: &[ServiceName],
) -> BTreeMap<ServiceName, ServicePlacement> {
    let catalog = views.replica.catalog();
    let pinned = pinned_by_routes(&catalog, &scope.cluster);
    let mut found = BTreeMap::new();
    for batch in names.chunks(BATCH_SIZE) {
        let placements =
            views.map_views(batch, views.operator_requester(), |_, sources, merged| {
                locate(scope, sources, &merged)
            });
        for (name, mut place) in batch.iter().zip(placements).filter(|(_, place)| place.inside > 0)
        {
            let pinned_name =
                VipName { service: name.clone(), cluster: Some(scope.cluster.clone()) };
            place.is_pinned = !place.destinations.contains(&scope.cluster)
                && (pinned.contains(name) || catalog.vip(&pinned_name).is_some());
            place.is_node_local =
                scope.cluster == views.replica.node.cluster().name && views.is_node_local(name);
            found.insert(name.clone(), place);
        }
        tokio::task::yield_now().await;
    }
    found
}

/// The ID of the cluster of `scope`, while that is this one or linked.
pub(super) fn cluster_id(views: &ServiceViews, scope: &EvacuationScope) -> Option<ClusterId> {
    let own = views.replica.node.cluster();
    let linked = views.replica.catalog().link(&scope.cluster).map(|link| link.peer.id);
    linked.or((own.name == scope.cluster).then_some(own.id))
}

fn pinned_by_routes(catalog: &Catalog, cluster: &ClusterName) -> BTreeSet<ServiceName> {
    let rules = catalog.routes_after(None).flat_map(|(_, record)| record.route.rules.iter());
    let backends = rules.flat_map(|rule| rule.backend_refs.iter());
    backends
        .filter(|backend| backend.cluster.as_ref() == Some(cluster))
        .map(|backend| backend.name.clone())
        .collect()
}

fn locate(
    scope: &EvacuationScope,
    sources: &OfferSources<'_>,
    merged: &MergedOffers,
) -> ServicePlacement {
    let mut place = ServicePlacement::default();
    let mut has_others = false;
    let mut has_healthy = false;
    let mut ports = BTreeSet::new();
    // Callers prefer an evacuated cluster to an evacuated zone.
    let tolerated = u8::from(scope.zone.is_some());
    for offer in &merged.view.offers {
        let is_evacuated = offer.cluster.name == scope.cluster;
        let before = place.replacements;
        for group in endpoint_groups(sources, &merged.view.name, offer) {
            if is_evacuated && scope.zone.as_ref().is_none_or(|zone| *zone == group.zone) {
                place.inside = place.inside.saturating_add(group.total);
                continue;
            }
            if is_evacuated {
                place.other_zones.extend(group.instance);
            }
            let healthy = if offer.stale_for.is_some() { 0 } else { group.healthy };
            has_others = true;
            has_healthy |= healthy > 0;
            if offer.evacuated.avoidance(&group.zone, EvacuatedShares::FIRST_DRAW) <= tolerated {
                place.replacements = place.replacements.saturating_add(healthy);
            }
        }
        if is_evacuated {
            place.missing_ports.extend(offer.ports.iter().map(|port| port.key()));
        }
        if place.replacements > before {
            place.destinations.push(offer.cluster.name.clone());
            ports.extend(offer.ports.iter().map(|port| port.key()));
        }
    }
    place.missing_ports.retain(|port| !ports.contains(port));
    place.other_copy = match place.replacements {
        1.. => OtherCopy::Available,
        0 if has_healthy => OtherCopy::Evacuated,
        0 if has_others => OtherCopy::Unhealthy,
        0 if merged.conflicts.is_empty() => OtherCopy::Missing,
        0 => OtherCopy::NotMerged,
    };
    place
}

/// All endpoints behind `offer`, which itself has only a subset.
fn endpoint_groups(
    sources: &OfferSources<'_>,
    name: &ServiceName,
    offer: &Offer,
) -> Vec<EndpointGroup> {
    let one = |zone: &str, instance, health| EndpointGroup {
        zone: zone.to_owned(),
        instance: Some(instance),
        total: 1,
        healthy: u32::from(health == Health::Healthy),
    };
    let Some(handle) = offer.handle else {
        let rows = sources.presence.endpoints(name);
        return rows
            .filter_map(|row| {
                Some(one(&row.locality.zone, row.workload, row.service(name)?.health))
            })
            .collect();
    };
    let Some(peer) = sources.peers.get(&offer.cluster.id) else { return Vec::new() };
    let known = peer.endpoints.get(handle).unwrap_or_default();
    let mut groups: Vec<_> = known
        .iter()
        .map(|endpoint| one(&endpoint.locality.zone, endpoint.instance, endpoint.health))
        .collect();
    let mut healthy_left =
        offer.healthy.saturating_sub(groups.iter().map(|group| group.healthy).sum());
    let localities = peer.imports.by_handle(handle).map(|import| import.localities());
    for (locality, count) in localities.unwrap_or_default() {
        let listed = known.iter().map(|endpoint| u32::from(endpoint.locality == locality)).sum();
        let total = count.saturating_sub(listed);
        let healthy = total.min(healthy_left);
        healthy_left -= healthy;
        if total > 0 {
            groups.push(EndpointGroup { zone: locality.zone, instance: None, total, healthy });
        }
    }
    groups
}
