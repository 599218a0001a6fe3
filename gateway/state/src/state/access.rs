//! Access policies for this cluster's services.

use causeway_catalog::Catalog;
use causeway_model::{AccessMode, AccessPolicy, ClusterFacts, ServiceName};
use causeway_policy::{AccessRules, ClustersByDomain, InboundPolicy};
use causeway_wire::control::{ACCESS_POLICIES, INNER_CLAIMS, ServiceAccess};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The minimum control protocol version that a sidecar needs to enforce the policies of `service`,
/// and so to serve it. 0 if none are enforced.
pub fn min_enforcing_version(catalog: &Catalog, service: &ServiceName) -> u16 {
    let all = catalog.access_policies_of(service).map(|(_, policy)| policy);
    let from = |policy: &Arc<AccessPolicy>| {
        if policy.denies_by_nested_claims() { INNER_CLAIMS } else { ACCESS_POLICIES }
    };
    all.filter(|policy| policy.mode() == AccessMode::Enforce).map(from).max().unwrap_or_default()
}

/// Names of this cluster and all linked clusters, by trust domain.
fn clusters_by_domain(own: &ClusterFacts, catalog: &Catalog) -> ClustersByDomain {
    let linked =
        catalog.links().map(|link| (link.peer.trust_domain.clone(), link.peer.name.clone()));
    linked.chain([(own.trust_domain.clone(), own.name.clone())]).collect()
}

/// The access message for sidecars that serve `service`.
pub fn service_access(
    own: &ClusterFacts,
    catalog: &Catalog,
    service: &ServiceName,
) -> ServiceAccess {
    let policies =
        catalog.access_policies_of(service).map(|(name, policy)| (name.clone(), policy.clone()));
    let policies: Vec<_> = policies.collect();
    // the sidecar also names the clusters of its callers in metrics and logs
    let needs_clusters =
        catalog.links().len() > 0 || policies.iter().any(|(_, policy)| policy.matches_on_cluster());
    let clusters = if needs_clusters {
        clusters_by_domain(own, catalog).into_iter().collect()
    } else {
        Vec::new()
    };
    ServiceAccess { service: service.clone(), policies, clusters }
}

/// The inbound policy that a sidecar serving `service` applies.
pub fn inbound_policy(
    own: &ClusterFacts,
    catalog: &Catalog,
    service: &ServiceName,
) -> InboundPolicy {
    let ports = catalog.service(service).map(|known| (service.clone(), known.ports.clone()));
    let clusters = Arc::new(clusters_by_domain(own, catalog));
    let rules = AccessRules::for_service(service, catalog.access_policies_of(service), clusters);
    InboundPolicy::new(
        own.trust_domain.clone(),
        ports.into_iter().collect(),
        BTreeMap::from([(service.clone(), catalog.export_domains(service))]),
        BTreeMap::from([(service.clone(), rules)]),
    )
}
