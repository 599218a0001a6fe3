//! Access policies for this cluster's services.

mod selectors;
#[cfg(test)]
mod tests;

use causeway_catalog::Catalog;
use causeway_model::{
    AccessMode, AccessPolicy, AccessTarget, ClusterFacts, Defaults, PolicyTier, ServiceName,
    Transport,
};
use causeway_policy::{
    AccessRules, Caller, ClustersByDomain, InboundDecision, InboundPolicy, Operation,
};
use causeway_wire::control::{
    ACCESS_POLICIES, CLUSTER_SELECTORS, INNER_CLAIMS, PLATFORM_TIER, ServiceAccess,
};
use causeway_wire::view::PolicyDigest;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The minimum control protocol version that a sidecar needs to enforce the policies of `service`,
/// and so to serve it. 0 if none are enforced.
pub fn min_enforcing_version(catalog: &Catalog, service: &ServiceName) -> u16 {
    let all = catalog.access_policies_of(service).map(|(_, policy)| policy);
    let from = |policy: &Arc<AccessPolicy>| {
        if policy.tier() == PolicyTier::Platform {
            PLATFORM_TIER
        } else if selectors::by_name(catalog, policy).is_none() {
            CLUSTER_SELECTORS
        } else if policy.denies_by_nested_claims() {
            INNER_CLAIMS
        } else {
            ACCESS_POLICIES
        }
    };
    all.filter(|policy| policy.mode() == AccessMode::Enforce).map(from).max().unwrap_or_default()
}

/// Equal in clusters that enforce the same policies for `service`. `None` if none are enforced.
pub fn policy_digest(catalog: &Catalog, service: &ServiceName) -> Option<PolicyDigest> {
    let enforced: BTreeSet<Vec<u8>> = catalog
        .access_policies_of(service)
        .filter(|(_, policy)| policy.mode() == AccessMode::Enforce)
        .map(|(_, policy)| serde_json::to_vec(&**policy).unwrap_or_default())
        .collect();
    if enforced.is_empty() {
        return None;
    }
    let hash = enforced.iter().fold(Sha256::new(), Sha256::chain_update).finalize();
    Some(PolicyDigest(std::array::from_fn(|index| hash[index])))
}

/// Names of this cluster and all linked clusters, by trust domain.
fn clusters_by_domain(own: &ClusterFacts, catalog: &Catalog) -> ClustersByDomain {
    let linked =
        catalog.links().map(|link| (link.peer.trust_domain.clone(), link.peer.name.clone()));
    linked.chain([(own.trust_domain.clone(), own.name.clone())]).collect()
}

/// The access message for sidecars that serve `service` and have the version `protocol`.
pub fn service_access(
    own: &ClusterFacts,
    catalog: &Catalog,
    service: &ServiceName,
    protocol: u16,
) -> ServiceAccess {
    let has_selectors = protocol >= CLUSTER_SELECTORS;
    let is_too_new =
        |policy: &AccessPolicy| policy.tier() == PolicyTier::Platform && protocol < PLATFORM_TIER;
    let readable = |policy: &Arc<AccessPolicy>| match has_selectors {
        _ if is_too_new(policy) => {
            policy.denying_all().with_service(AccessTarget::Service(service.clone())).into()
        }
        true => policy.clone(),
        false => {
            let named =
                selectors::by_name(catalog, policy).unwrap_or_else(|| policy.denying_all().into());
            match named.service() {
                AccessTarget::Cluster => {
                    named.with_service(AccessTarget::Service(service.clone())).into()
                }
                _ => named,
            }
        }
    };
    let policies = catalog
        .access_policies_of(service)
        .filter(|(_, policy)| !is_too_new(policy) || policy.mode() == AccessMode::Enforce);
    let policies: Vec<_> =
        policies.map(|(name, policy)| (name.clone(), readable(policy))).collect();
    // the sidecar also names the clusters of its callers in metrics and logs
    let needs_clusters =
        catalog.links().len() > 0 || policies.iter().any(|(_, policy)| policy.matches_on_cluster());
    let clusters = if needs_clusters { clusters_by_domain(own, catalog) } else { BTreeMap::new() };
    let sent = policies.iter().map(|(_, policy)| policy);
    let selections = selectors::selections(catalog, sent, &clusters);
    let clusters = clusters.into_iter().collect();
    ServiceAccess { service: service.clone(), policies, clusters, selections }
}

/// The decision of a sidecar with `policy`, and a sentence about it.
pub fn explain_access(
    policy: &InboundPolicy,
    caller: &Caller,
    service: &ServiceName,
    operation: &Operation<'_>,
) -> (InboundDecision, String) {
    let decision = policy.authorize(caller, service, operation);
    let checks = policy.external_checks(service, operation);
    let text = match (&decision.refused, &decision.access, checks.first()) {
        (None, _, Some((name, _))) => {
            format!("allowed if the authorization server of access policy {name} consents")
        }
        (_, Some(verdict), _) => verdict.outcome.to_string(),
        (Some(refused), None, _) => refused.to_string(),
        (None, None, None) => "allowed".to_owned(),
    };
    (decision, text)
}

/// The inbound policy that a sidecar serving `service` applies.
pub fn inbound_policy(
    own: &ClusterFacts,
    catalog: &Catalog,
    service: &ServiceName,
) -> InboundPolicy {
    let ports = catalog.service(service).map(|known| (service.clone(), known.ports.clone()));
    let clusters = Arc::new(clusters_by_domain(own, catalog));
    let own_policies = catalog.access_policies_of(service).map(|(_, policy)| policy);
    let selections = selectors::selections(catalog, own_policies, &clusters);
    let rules = AccessRules::for_service(service, catalog.access_policies_of(service), clusters);
    InboundPolicy::new(
        own.trust_domain.clone(),
        ports.into_iter().collect(),
        BTreeMap::from([(service.clone(), catalog.export_domains(service))]),
        BTreeMap::from([(service.clone(), rules.with_selections(selections))]),
    )
    .with_defaults(catalog.defaults())
}

/// The UDP ports of `service` that pods must call through the mesh, because its sidecars close them
/// to plaintext. Other datagrams stay outside the mesh, where they keep their source address.
pub(super) fn restricted_udp(
    own: &ClusterFacts,
    catalog: &Catalog,
    service: &ServiceName,
) -> Vec<u16> {
    let ports = catalog.service(service).into_iter().flat_map(|known| known.ports.iter());
    let keys = ports.map(|port| port.key());
    let mut udp = keys.filter(|key| key.transport == Transport::Udp).peekable();
    if catalog.defaults() < Defaults::V0_3 || udp.peek().is_none() {
        return Vec::new();
    }
    let policy = inbound_policy(own, catalog, service);
    udp.filter(|key| !policy.allows_every_address(service, *key)).map(|key| key.port).collect()
}
