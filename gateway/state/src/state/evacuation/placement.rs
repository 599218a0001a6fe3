//! Where a service runs, relative to an evacuated zone or cluster.

use crate::state::service_views::{OfferSources, ServiceViews};
use causeway_catalog::Catalog;
use causeway_links::MergedOffers;
use causeway_model::{
    ClusterId, ClusterName, EvacuationScope, Health, PortKey, ServiceName, VipName, WorkloadId,
};
use causeway_wire::evacuation::OtherCopy;
use causeway_wire::view::{Offer, OfferScope};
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
    /// Whether calls to its local name would move if it allowed failover.
    pub lacks_failover: bool,
    /// Whether the platform keeps calls on the caller's node.
    pub is_node_local: bool,
    /// The other evacuated places that get its calls, for lack of a better one.
    pub evacuated_destinations: BTreeSet<EvacuationScope>,
    /// The known instances in the evacuated zone or cluster.
    pub instances: BTreeSet<WorkloadId>,
    /// Whether any endpoint there is healthy.
    pub(super) is_healthy_inside: bool,
    /// Whether calls can move without leaving the evacuated cluster.
    has_other_zone: bool,
    /// The known instances in the other zones of the evacuated cluster.
    pub(super) other_zones: BTreeSet<WorkloadId>,
}

/// One endpoint, or those of a zone if they are only known by their number.
struct EndpointGroup {
    zone: String,
    instance: Option<WorkloadId>,
    total: u32,
    healthy: u32,
    /// The offered ports that it does not serve. Only known in this cluster.
    lacking_ports: Vec<PortKey>,
}

/// The placement of all services that have endpoints in `scope`.
pub async fn locate_all(
    views: &ServiceViews,
    scope: &EvacuationScope,
) -> BTreeMap<ServiceName, ServicePlacement> {
    locate_services(views, scope, &service_names(views, &scope.cluster)).await
}

fn service_names(views: &ServiceViews, cluster: &ClusterName) -> Vec<ServiceName> {
    let Some(peer) = views.replica.catalog().link(cluster).map(|link| link.peer.id) else {
        return views.workloads.read().presence.services().cloned().collect();
    };
    let names = views
        .links
        .with_peer(peer, |linked| linked.imports.imports().map(|import| import.name()).collect());
    names.unwrap_or_default()
}

/// The placement of those of `names` that have endpoints in `scope`.
pub(super) async fn locate_services(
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
            place.is_pinned = !place.has_other_zone
                && (place.lacks_failover
                    || pinned.contains(name)
                    || catalog.vip(&pinned_name).is_some());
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

/// Which evacuations apply to an endpoint. As in sidecars, calls use the lowest that works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct AvoidanceRank {
    by_zone: bool,
    by_cluster: bool,
}

impl AvoidanceRank {
    /// The rank in `zone` of `offer`, once `scope` and all other evacuations are complete.
    fn new(scope: &EvacuationScope, offer: &Offer, zone: &str) -> Self {
        let is_evacuated = |zone: Option<&str>| {
            (offer.cluster.name == scope.cluster && scope.zone.as_deref() == zone)
                || offer.evacuated.iter().any(|share| share.zone.as_deref() == zone)
        };
        Self { by_zone: is_evacuated(Some(zone)), by_cluster: is_evacuated(None) }
    }
}

/// Endpoints outside the evacuated place.
struct OtherEndpoints<'a> {
    offer: &'a Offer,
    group: EndpointGroup,
    rank: AvoidanceRank,
}

fn locate(
    scope: &EvacuationScope,
    sources: &OfferSources<'_>,
    merged: &MergedOffers,
) -> ServicePlacement {
    let mut place = ServicePlacement::default();
    let mut others = Vec::new();
    let mut inside = AvoidanceRank { by_zone: true, by_cluster: true };
    let offers = &merged.view.offers;
    let evacuated = offers.iter().find(|offer| offer.cluster.name == scope.cluster);
    for offer in offers.iter().filter(|offer| evacuated.is_none_or(|one| share_name(one, offer))) {
        let is_evacuated = offer.cluster.name == scope.cluster;
        for mut group in endpoint_groups(sources, &merged.view.name, offer) {
            let rank = AvoidanceRank::new(scope, offer, &group.zone);
            if offer.stale_for.is_some() {
                group.healthy = 0;
            }
            if is_evacuated && scope.zone.as_ref().is_none_or(|zone| *zone == group.zone) {
                place.inside = place.inside.saturating_add(group.total);
                place.instances.extend(group.instance);
                place.is_healthy_inside |= group.healthy > 0;
                inside = inside.min(rank);
                continue;
            }
            if is_evacuated {
                place.other_zones.extend(group.instance);
            }
            others.push(OtherEndpoints { offer, group, rank });
        }
        if is_evacuated {
            place.missing_ports.extend(offer.ports.iter().map(|port| port.key()));
        }
    }
    let has_others = !others.is_empty();
    others.retain(|other| other.group.healthy > 0);
    place.add_destinations(scope, &others, inside);
    place.lacks_failover = !place.has_other_zone
        && evacuated.is_some_and(|offer| offer.handle.is_none())
        && offers.iter().any(|offer| offer.scope == OfferScope::ClustersetName);
    place.other_copy = match place.replacements {
        1.. => OtherCopy::Available,
        0 if !others.is_empty() => OtherCopy::Evacuated,
        0 if has_others => OtherCopy::Unhealthy,
        0 if merged.conflicts.is_empty() => OtherCopy::Missing,
        0 => OtherCopy::NotMerged,
    };
    place
}

/// Whether some name leads to both, so that calls can move from one to the other.
fn share_name(one: &Offer, other: &Offer) -> bool {
    one.scope == other.scope || [one.scope, other.scope].contains(&OfferScope::AllNames)
}

impl ServicePlacement {
    /// Finds those of the `healthy` endpoints that calls prefer to the rank `inside`.
    fn add_destinations(
        &mut self,
        scope: &EvacuationScope,
        healthy: &[OtherEndpoints<'_>],
        inside: AvoidanceRank,
    ) {
        let best = healthy.iter().map(|other| other.rank).fold(inside, Ord::min);
        for OtherEndpoints { offer, group, rank } in healthy {
            let cluster = &offer.cluster.name;
            if *rank == best && (rank.by_zone || rank.by_cluster) {
                let zone = rank.by_zone.then(|| group.zone.clone());
                self.evacuated_destinations
                    .insert(EvacuationScope { cluster: cluster.clone(), zone });
            }
            if *rank >= inside {
                continue;
            }
            self.has_other_zone |= *cluster == scope.cluster;
            self.missing_ports.retain(|port| {
                offer.ports.protocol(*port).is_none() || group.lacking_ports.contains(port)
            });
            if *rank == best {
                self.replacements = self.replacements.saturating_add(group.healthy);
                self.destinations.push(cluster.clone());
            }
        }
        self.destinations.dedup();
    }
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
        lacking_ports: Vec::new(),
    };
    let Some(handle) = offer.handle else {
        let rows = sources.presence.endpoints(name);
        return rows
            .filter_map(|row| {
                let served = row.service(name)?;
                let mut group = one(&row.locality.zone, row.workload, served.health);
                let offered = offer.ports.iter().map(|port| port.key());
                group
                    .lacking_ports
                    .extend(offered.filter(|port| served.ports.protocol(*port).is_none()));
                Some(group)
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
            groups.push(EndpointGroup {
                zone: locality.zone,
                instance: None,
                total,
                healthy,
                lacking_ports: Vec::new(),
            });
        }
    }
    groups
}
