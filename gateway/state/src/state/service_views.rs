//! Builds the current view of a service: merged offers for sidecars and operators, and export
//! summaries and endpoint lists for linked clusters. A view of a large service has a subset of its
//! endpoints.

mod candidate_cache;
mod evacuated_subset;
mod listing;
mod platform_answers;
mod platform_rules;
mod scan;
mod silent_sidecars;

pub use platform_answers::PlatformView;

use super::access::policy_digest;
use super::assessments::EvacuationAssessments;
use super::links::LinkedClusterMap;
use super::{
    ClusterReplica, LinkTable, LiveWorkloads, PlatformMirror, name_scope, names_from, offered_ports,
};
use candidate_cache::{CandidateCache, CandidateKey, ServiceCandidates, SourceVersions};
use causeway_catalog::{Catalog, ExportRecord, LinkRecord, MergeRule};
use causeway_links::{MergedOffers, PeerImports, PeerOffer, SkippedExport, merge_by_link_order};
use causeway_model::{
    ClusterFacts, ClusterName, EvacuatedShares, Health, Locality, ServiceHandle, ServiceName,
    WorkloadId,
};
use causeway_presence::{PresenceTracker, WorkloadRow};
use causeway_wire::addresses::BalancingRules;
use causeway_wire::cid::rendezvous;
use causeway_wire::link::MAX_LINK_ENDPOINTS;
use causeway_wire::view::{
    EndpointView, ExportSummary, MAX_ENDPOINTS, MAX_LOCALITIES, Offer, OfferDnsListing,
};
use causeway_wire::{Cid, CidKeys};
use evacuated_subset::evacuated_subset;
use listing::{ListingSources, limit_names};
use platform_rules::PlatformRules;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Instant;

/// Minimum slots that a locality leaves to farther ones, if they have that many healthy endpoints.
const MIN_SPILLOVER_SLOTS: usize = 4;

/// Who a view is for. Determines locality and the endpoint subset.
#[derive(Clone, Copy, Debug)]
pub struct ViewRequester<'a> {
    /// The requester's locality.
    pub locality: &'a Locality,
    /// The sidecar's workload id, or 0 for an operator.
    pub workload: WorkloadId,
    /// The platform's name for the sidecar's instance, if the platform knows it.
    pub instance: Option<&'a str>,
}

/// What offers are built from, at one moment.
pub struct OfferSources<'a> {
    /// The live workloads of this cluster.
    pub presence: &'a PresenceTracker,
    /// The linked clusters.
    pub peers: &'a LinkedClusterMap,
}

/// Reads services from the components that know about them.
pub struct ServiceViews {
    pub(super) replica: Arc<ClusterReplica>,
    pub(super) workloads: Arc<LiveWorkloads>,
    pub(super) platform: Arc<PlatformMirror>,
    pub(super) links: Arc<LinkTable>,
    pub(super) assessments: Arc<EvacuationAssessments>,
    pub(super) candidates: CandidateCache,
}

impl ServiceViews {
    /// Up to `limit` local or imported service names in order, starting at `from`. Locks the
    /// links, so keep `limit` small.
    pub fn names(&self, from: Bound<&ServiceName>, limit: usize) -> Vec<ServiceName> {
        let catalog = self.replica.catalog();
        let links = self.links.read();
        let peers: Vec<&PeerImports> = links.values().map(|peer| &peer.imports).collect();
        names_from(&catalog, &peers, from, limit)
    }

    /// The requester for an operator at this gateway.
    pub fn operator_requester(&self) -> ViewRequester<'_> {
        ViewRequester {
            locality: self.replica.node.locality(),
            workload: WorkloadId(0),
            instance: None,
        }
    }

    /// The merged offers of a service from all clusters, as seen by `requester`.
    pub fn view(&self, name: &ServiceName, requester: ViewRequester<'_>) -> MergedOffers {
        let catalog = self.replica.catalog();
        let keys = self.replica.cid_keys(&catalog);
        let workloads = self.workloads.read();
        let sources = OfferSources { presence: &workloads.presence, peers: &self.links.read() };
        self.merged(&catalog, &sources, &keys, name, requester, None)
    }

    /// Like [`Self::view`], with only what the platform lets a sidecar use.
    pub fn service_for_sidecar(
        &self,
        name: &ServiceName,
        requester: ViewRequester<'_>,
    ) -> (MergedOffers, Option<BalancingRules>) {
        let catalog = self.replica.catalog();
        let keys = self.replica.cid_keys(&catalog);
        let workloads = self.workloads.read();
        let platform = self.platform.read();
        let sources = OfferSources { presence: &workloads.presence, peers: &self.links.read() };
        let mut rules = PlatformRules::new(&platform, name, requester.instance);
        let mut merged = self.merged(&catalog, &sources, &keys, name, requester, rules.as_mut());
        for offer in &mut merged.view.offers {
            offer.listing = match offer.handle.zip(sources.peers.get(&offer.cluster.id)) {
                Some((handle, peer)) => OfferDnsListing {
                    is_unreachable: peer.imports.is_unreachable(),
                    ..peer.endpoints.listing(handle)
                },
                None => {
                    let platform = platform.platform.as_ref();
                    let own =
                        ListingSources { name, presence: sources.presence, platform, keys: &keys };
                    let mut listing = self.own_listing(&own);
                    if offer.healthy == 0 || !listing.silent_endpoints.is_empty() {
                        let deaths = self.workloads.deaths.lock();
                        listing.silent_sidecars =
                            silent_sidecars::of_service(&deaths, &catalog, &own, rules.as_ref());
                    }
                    listing
                }
            };
        }
        limit_names(&mut merged.view);
        let balancing = rules.map(|mut rules| {
            rules.restrict_named_hosts(sources.presence, &mut merged.view);
            rules.restrict_remote(&catalog, &mut merged.view);
            rules.balancing
        });
        (merged, balancing)
    }

    /// The endpoint of this cluster that serves `name` and has the address `ip`.
    pub fn endpoint_at(&self, name: &ServiceName, ip: IpAddr) -> Option<EndpointView> {
        let catalog = self.replica.catalog();
        let keys = self.replica.cid_keys(&catalog);
        let workloads = self.workloads.read();
        let matching =
            local_endpoints(&workloads.presence, name, |_| 0).into_iter().map(|(_, served)| served);
        let matching = matching.filter(|(_, row)| row.overlay.iter().any(|addr| addr.ip() == ip));
        // A workload that disappeared without deregistering may have had the same address.
        let newest =
            matching.max_by_key(|(health, row)| (*health != Health::Draining, row.attached))?;
        endpoint_views(&keys, vec![newest]).pop()
    }

    /// Maps the merged view of each of `names` through `read`. Locks the workloads and the links,
    /// so keep the list short.
    pub fn map_views<T>(
        &self,
        names: &[ServiceName],
        requester: ViewRequester<'_>,
        mut read: impl FnMut(&Catalog, &OfferSources<'_>, MergedOffers) -> T,
    ) -> Vec<T> {
        let catalog = self.replica.catalog();
        let keys = self.replica.cid_keys(&catalog);
        let workloads = self.workloads.read();
        let sources = OfferSources { presence: &workloads.presence, peers: &self.links.read() };
        let read = |name| {
            read(&catalog, &sources, self.merged(&catalog, &sources, &keys, name, requester, None))
        };
        names.iter().map(read).collect()
    }

    fn merged(
        &self,
        catalog: &Catalog,
        sources: &OfferSources<'_>,
        keys: &CidKeys,
        name: &ServiceName,
        requester: ViewRequester<'_>,
        rules: Option<&mut PlatformRules<'_>>,
    ) -> MergedOffers {
        let local = self.local_offer(catalog, sources.presence, keys, name, requester, rules);
        let shared = catalog.links().filter(|link| !link.paused && !link.peer_paused);
        let peers = shared.filter_map(|link| {
            peer_offer(catalog, &self.assessments, sources.peers, link, name, requester)
        });
        let own = self.replica.node.cluster();
        with_own_digest(catalog, merge_by_link_order(name, own, local, peers, requester.locality))
    }

    fn local_offer(
        &self,
        catalog: &Catalog,
        presence: &PresenceTracker,
        keys: &CidKeys,
        name: &ServiceName,
        requester: ViewRequester<'_>,
        rules: Option<&mut PlatformRules<'_>>,
    ) -> Option<Offer> {
        let service = catalog.service(name)?;
        let (healthy, total) = presence.counts(name);
        let stays = rules.as_deref().is_some_and(PlatformRules::is_node_local);
        let evacuated =
            if stays { EvacuatedShares::default() } else { self.evacuated(catalog, name) };
        let shared = self.local_candidates(catalog, presence, service, requester.locality, rules);
        let candidates = shared
            .endpoints
            .iter()
            .map(|(attributes, row)| (*attributes, (attributes.health, row)))
            .collect();
        let selected =
            evacuated_subset(candidates, requester.workload.0, MAX_ENDPOINTS, &evacuated, zone_of);
        Some(Offer {
            cluster: self.replica.node.cluster().clone(),
            handle: None,
            ports: shared.ports.clone(),
            identities: service.identities.iter().cloned().collect(),
            healthy: count(healthy),
            total: count(total),
            stale_for: None,
            endpoints: endpoint_views(keys, selected),
            evacuated,
            policy_digest: None,
            has_silent: healthy == 0 && self.workloads.deaths.lock().has_silent(name),
            scope: name_scope::of_own_offer(catalog, name),
            listing: Default::default(),
        })
    }

    /// [`Offer::has_silent`] of this cluster's offer of `name`.
    pub fn has_silent(&self, name: &ServiceName) -> bool {
        !self.workloads.has_healthy(name) && self.workloads.deaths.lock().has_silent(name)
    }

    /// The evacuations of this cluster, as they apply to `name`.
    pub fn evacuated(&self, catalog: &Catalog, name: &ServiceName) -> EvacuatedShares {
        self.assessments.shares(catalog, &self.replica.node.cluster().name, name).collect()
    }

    /// Whether the platform keeps the calls to `name` on the caller's node.
    pub(super) fn is_node_local(&self, name: &ServiceName) -> bool {
        PlatformRules::new(&self.platform.read(), name, None)
            .is_some_and(|rules| rules.is_node_local())
    }

    /// What a requester in `locality` may use. Requesters of a large service share the result.
    fn local_candidates(
        &self,
        catalog: &Catalog,
        presence: &PresenceTracker,
        service: &causeway_catalog::ServiceRecord,
        locality: &Locality,
        rules: Option<&mut PlatformRules<'_>>,
    ) -> Arc<ServiceCandidates> {
        let name = &service.name;
        let platform = rules.as_deref();
        let is_shared = presence.counts(name).1 > MAX_ENDPOINTS
            && !platform.is_some_and(PlatformRules::is_client_specific);
        let ignores_zones = platform.is_some_and(|rules| rules.balancing.ignores_zones);
        let versions = SourceVersions {
            catalog: catalog.revision(),
            presence: presence.endpoints_version(),
            platform: platform.map(|rules| rules.version),
        };
        let build = || {
            let mut all = local_endpoints(presence, name, |other| locality.distance(other));
            if let Some(rules) = rules {
                // Without the service's limits, which change while the result is cached.
                let evacuated = catalog.evacuated(&self.replica.node.cluster().name).collect();
                all = rules.restrict_evacuated(all, &evacuated);
            }
            all.sort_unstable_by_key(|(attributes, _)| attributes.rank());
            Arc::new(ServiceCandidates {
                ports: offered_ports::offered_ports(presence, service),
                endpoints: all
                    .into_iter()
                    .map(|(attributes, (_, row))| (attributes, row.clone()))
                    .collect(),
            })
        };
        if !is_shared {
            return build();
        }
        let key = CandidateKey { service: name.clone(), locality: locality.clone(), ignores_zones };
        self.candidates.get_or_build(versions, key, build)
    }

    /// Refreshes all exports to `cluster`. Returns those that cannot be exported.
    pub fn refresh_exports(&self, cluster: &ClusterFacts) -> Vec<SkippedExport> {
        let workloads = self.workloads.read();
        // Read under the lock, so that the later of two sessions has the newer catalog.
        let catalog = self.replica.catalog();
        let exports = exports(&catalog, &workloads.presence, &cluster.name);
        self.links
            .with_peer_mut(cluster.id, |peer| peer.exporter.set_exports(exports).skipped)
            .unwrap_or_default()
    }

    /// Like [`Self::refresh_exports`], but only for `services`.
    pub fn refresh_exports_of(
        &self,
        cluster: &ClusterFacts,
        services: &BTreeSet<ServiceName>,
    ) -> Vec<SkippedExport> {
        let workloads = self.workloads.read();
        let catalog = self.replica.catalog();
        let shared = catalog.link(&cluster.name).is_some_and(|link| !link.paused);
        let exported = |name: &ServiceName| {
            let export = catalog
                .export_of(name)
                .filter(|export| shared && catalog.is_exported_to(export, &cluster.name))?;
            summary_of(&catalog, &workloads.presence, export)
        };
        let exports: Vec<_> = services.iter().map(|name| (name.clone(), exported(name))).collect();
        self.links
            .with_peer_mut(cluster.id, |peer| peer.exporter.update(exports).skipped)
            .unwrap_or_default()
    }

    /// Endpoints of an exported service for clients in `cluster`. Empty if it is not exported
    /// there.
    pub fn endpoints_for(&self, cluster: &ClusterName, handle: ServiceHandle) -> Vec<EndpointView> {
        let catalog = self.replica.catalog();
        let Some(export) = catalog
            .service_by_handle(handle)
            .filter(|export| catalog.is_exported_to(export, cluster))
        else {
            return Vec::new();
        };
        let keys = self.replica.cid_keys(&catalog);
        // All gateways of a peer get the same subset, and different peers get different ones.
        let seed = cluster
            .as_str()
            .bytes()
            .fold(0, |hash, byte| causeway_wire::cid::mix(hash ^ u64::from(byte)));
        // The peer's sidecars may be in any zone, so distance is ignored.
        let workloads = self.workloads.read();
        let platform = self.platform.read();
        let mut candidates = local_endpoints(&workloads.presence, &export.service, |_| 0);
        if let Some(mut rules) = PlatformRules::new(&platform, &export.service, None) {
            candidates = rules.restrict_local(candidates);
        }
        let evacuated = self.evacuated(&catalog, &export.service);
        endpoint_views(
            &keys,
            evacuated_subset(candidates, seed, MAX_LINK_ENDPOINTS, &evacuated, zone_of),
        )
    }
}

/// Adds the policy digest to this cluster's offer, if there are others to compare it with.
fn with_own_digest(catalog: &Catalog, mut merged: MergedOffers) -> MergedOffers {
    let view = &mut merged.view;
    if view.offers.len() > 1
        && let Some(own) = view.offers.iter_mut().find(|offer| offer.handle.is_none())
    {
        own.policy_digest = policy_digest(catalog, &view.name);
    }
    merged
}

/// The exports to `cluster`, by handle.
fn exports(
    catalog: &Catalog,
    presence: &PresenceTracker,
    cluster: &ClusterName,
) -> BTreeMap<ServiceHandle, ExportSummary> {
    if catalog.link(cluster).is_some_and(|link| link.paused) {
        return BTreeMap::new();
    }
    let exports = catalog.exports_to(cluster);
    exports
        .filter_map(|export| Some((export.handle, summary_of(catalog, presence, export)?)))
        .collect()
}

/// The summary of an exported service for linked clusters.
fn summary_of(
    catalog: &Catalog,
    presence: &PresenceTracker,
    export: &ExportRecord,
) -> Option<ExportSummary> {
    let service = catalog.service(&export.service)?;
    // A service without ports has never been served, so there is nothing to connect to.
    (!service.ports.is_empty()).then(|| summary(presence, service, export.handle))
}

fn count(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}

fn peer_offer(
    catalog: &Catalog,
    assessments: &EvacuationAssessments,
    peers: &LinkedClusterMap,
    link: &LinkRecord,
    name: &ServiceName,
    requester: ViewRequester<'_>,
) -> Option<PeerOffer> {
    let peer = peers.get(&link.peer.id)?;
    let import = peer.imports.by_name(name)?;
    if catalog.is_refused_by(link) {
        return None;
    }
    let stale = peer.imports.stale_for(Instant::now());
    let endpoints = peer.endpoints.get(import.handle()).unwrap_or_default();
    let evacuated = assessments
        .shares(catalog, &link.peer.name, name)
        .chain(peer.evacuated_for(name))
        .collect();
    let endpoints = select_endpoints(endpoints, requester, &evacuated);
    let offer = Offer {
        cluster: link.peer.clone(),
        evacuated,
        policy_digest: peer.endpoints.policy_digest(import.handle()),
        has_silent: stale.is_none() && peer.endpoints.has_silent(import.handle()),
        scope: name_scope::of_import(catalog, name, None),
        ..import.offer(stale, &endpoints)
    };
    let may_merge = match &link.merge_namespaces {
        MergeRule::All => true,
        MergeRule::None => false,
        MergeRule::Only(namespaces) => namespaces.contains(name.namespace()),
    };
    Some(PeerOffer { offer, may_merge, linked_at: link.established })
}

/// The subset of a linked cluster's endpoints for `requester`.
fn select_endpoints(
    endpoints: &[EndpointView],
    requester: ViewRequester<'_>,
    evacuated: &EvacuatedShares,
) -> Vec<EndpointView> {
    let attributes = |endpoint: &EndpointView| EndpointAttributes {
        instance: endpoint.instance,
        health: endpoint.health,
        distance: requester.locality.distance(&endpoint.locality),
    };
    let all: Vec<_> = endpoints.iter().map(|endpoint| (attributes(endpoint), endpoint)).collect();
    let seed = requester.workload.0;
    let kept =
        evacuated_subset(all, seed, MAX_ENDPOINTS, evacuated, |endpoint| &endpoint.locality.zone);
    kept.into_iter().cloned().collect()
}

/// An endpoint of this cluster, and its health for one service.
type LocalEndpoint<'a> = (Health, &'a Arc<WorkloadRow>);

fn zone_of((_, row): LocalEndpoint<'_>) -> &String {
    &row.locality.zone
}

/// All endpoints of a service in this cluster.
fn local_endpoints<'a>(
    presence: &'a PresenceTracker,
    name: &ServiceName,
    distance: impl Fn(&Locality) -> u8,
) -> Vec<(EndpointAttributes, LocalEndpoint<'a>)> {
    let served = |row: &'a Arc<WorkloadRow>| {
        let health = row.service(name)?.health;
        let attributes = EndpointAttributes {
            instance: row.workload,
            health,
            distance: distance(&row.locality),
        };
        Some((attributes, (health, row)))
    };
    presence.endpoints(name).filter_map(served).collect()
}

/// Converts local endpoints to their wire form.
pub(super) fn endpoint_views(
    keys: &CidKeys,
    endpoints: Vec<LocalEndpoint<'_>>,
) -> Vec<EndpointView> {
    let Some(key) = keys.newest() else { return Vec::new() };
    let view = |(health, row): LocalEndpoint<'_>| EndpointView {
        instance: row.workload,
        cid: Cid::endpoint(keys.cluster(), key.epoch(), key.endpoint_tag(row.workload), 0),
        locality: row.locality.clone(),
        weight: row.weight.clamp(1, 1000),
        health,
    };
    endpoints.into_iter().map(view).collect()
}

fn summary(
    presence: &PresenceTracker,
    service: &causeway_catalog::ServiceRecord,
    handle: ServiceHandle,
) -> ExportSummary {
    let (healthy, total) = presence.counts(&service.name);
    let mut localities: BTreeMap<Locality, u32> = BTreeMap::new();
    for row in presence.endpoints(&service.name) {
        *localities.entry(row.locality.clone()).or_default() += 1;
    }
    ExportSummary {
        name: service.name.clone(),
        handle,
        ports: offered_ports::offered_ports(presence, service),
        identities: service.identities.iter().cloned().collect(),
        healthy: count(healthy),
        total: count(total),
        localities: localities.into_iter().take(MAX_LOCALITIES).collect(),
    }
}

/// The properties of an endpoint that affect selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct EndpointAttributes {
    /// The endpoint's instance.
    instance: WorkloadId,
    /// Whether it accepts new requests.
    health: Health,
    /// Distance from the requester. 0 is nearest.
    distance: u8,
}

impl EndpointAttributes {
    /// Lower ranks are preferred.
    fn rank(&self) -> (bool, u8, bool) {
        (self.health == Health::Draining, self.distance, self.health != Health::Healthy)
    }
}

/// Up to `limit` of `all`, nearest first and healthy first within each distance. `seed` identifies
/// the requester.
///
/// Requesters get different subsets of equally near endpoints, which spreads the load, and every
/// gateway computes the same subset for a requester. Each locality keeps its proportion of
/// unhealthy endpoints so that the sidecar can estimate its health. A few slots are reserved for
/// spillover to farther localities.
fn subset<T: Copy>(mut all: Vec<(EndpointAttributes, T)>, seed: u64, limit: usize) -> Vec<T> {
    all.sort_unstable_by_key(|(attributes, _)| attributes.rank());
    let score = |(attributes, _): &(EndpointAttributes, T)| {
        Reverse(rendezvous(seed, attributes.instance.0))
    };
    for equals in all.chunk_by_mut(|(one, _), (next, _)| one.rank() == next.rank()) {
        // Only the first `limit` of a rank can be selected.
        let best = match equals.len() > limit {
            true => equals.select_nth_unstable_by_key(limit, score).0,
            false => equals,
        };
        best.sort_unstable_by_key(score);
    }
    if all.len() <= limit {
        return all.into_iter().map(|(_, endpoint)| endpoint).collect();
    }
    let (open, draining) =
        all.split_at(all.partition_point(|(attributes, _)| attributes.health != Health::Draining));
    let mut farther = count_healthy(open);
    let mut kept: Vec<T> = Vec::with_capacity(limit);
    for tier in open.chunk_by(|(one, _), (next, _)| one.distance == next.distance) {
        let count = tier.len();
        let left = limit - kept.len();
        let healthy = count_healthy(tier);
        farther -= healthy;
        let slots = count.min(left - farther.min(spillover_slots(count, healthy, left)));
        let unhealthy = (count - healthy) * slots / count;
        let selected =
            tier.iter().take(slots - unhealthy).chain(tier.iter().skip(healthy).take(unhealthy));
        kept.extend(selected.map(|(_, endpoint)| endpoint));
    }
    kept.extend(draining.iter().map(|(_, endpoint)| endpoint).take(limit - kept.len()));
    kept
}

fn count_healthy<T>(of: &[(EndpointAttributes, T)]) -> usize {
    of.iter().filter(|(of, _)| of.health == Health::Healthy).count()
}

/// How many of the `left` slots a locality with `healthy` of `count` endpoints leaves to farther
/// ones. The less healthy it is, the more it leaves. With no healthy endpoint it keeps one slot, to
/// show that.
fn spillover_slots(count: usize, healthy: usize, left: usize) -> usize {
    if healthy == 0 {
        return left - usize::from(left > 1);
    }
    ((count - healthy) * left / count).max(MIN_SPILLOVER_SLOTS).min(left / 2)
}

#[cfg(test)]
mod tests;
