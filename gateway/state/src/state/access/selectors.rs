//! Resolves the cluster selectors in access policies. Sidecars never see labels.

use causeway_catalog::Catalog;
use causeway_model::{
    AccessAction, AccessPolicy, ClusterLabels, ClusterName, ClusterSelection, ClusterSelector,
};
use causeway_policy::ClustersByDomain;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Whether `selector` matches this cluster or a linked one, in a rule with `action`.
fn is_selected(
    catalog: &Catalog,
    cluster: &ClusterName,
    action: AccessAction,
    selector: &ClusterSelector,
) -> bool {
    match catalog.cluster_labels(cluster) {
        Some(labels) => selector.matches(labels),
        None if action != AccessAction::Deny => false,
        // A member with a pairwise link must not escape a deny rule by leaving the federation.
        None => catalog.link(cluster).is_some() || selector.matches(&ClusterLabels::default()),
    }
}

/// Which of `clusters` each selector in `policies` matches.
pub(super) fn selections<'a>(
    catalog: &Catalog,
    policies: impl Iterator<Item = &'a Arc<AccessPolicy>>,
    clusters: &ClustersByDomain,
) -> Vec<ClusterSelection> {
    let selectors: BTreeSet<_> = policies.flat_map(|one| one.cluster_selectors()).collect();
    let resolve = |(action, selector): (AccessAction, &ClusterSelector)| {
        let matches = clusters.values().map(|name| is_selected(catalog, name, action, selector));
        ClusterSelection::new(action, selector.clone(), &Vec::from_iter(matches))
    };
    selectors.into_iter().map(resolve).collect()
}

/// `policy` for sidecars that only know cluster names. `None` if it selects too many clusters.
pub(super) fn by_name(catalog: &Catalog, policy: &Arc<AccessPolicy>) -> Option<Arc<AccessPolicy>> {
    // such a sidecar cannot ask an authorization server either
    if policy.external_check().is_some() {
        return None;
    }
    if policy.cluster_selectors().next().is_none() {
        return Some(policy.clone());
    }
    let own = &catalog.cluster()?.facts.name;
    let named = policy.with_cluster_names(|action, selector| {
        let known = catalog.links().map(|link| &link.peer.name).chain([own]);
        known.filter(|name| is_selected(catalog, name, action, selector)).collect()
    });
    named
        .inspect_err(|error| {
            tracing::debug!(%error, "cannot resolve the selectors of a policy");
        })
        .ok()
        .map(Arc::new)
}
