//! Decides which names of a service lead to each cluster's offer.
//!
//! Two clusters may use one name for unrelated databases. So, as in KEP-1645, the local name stays
//! in a cluster that has the service, and the clusterset name covers what is exported.

use causeway_catalog::Catalog;
use causeway_model::inventory::PlatformService;
use causeway_model::{Defaults, ServiceName};
use causeway_wire::view::OfferScope;

/// Whether the local name of a service that this cluster has may lead to other clusters.
pub(super) fn may_fail_over(catalog: &Catalog, name: &ServiceName) -> bool {
    catalog.defaults() < Defaults::V0_3
        || catalog.service(name).is_some_and(|service| service.failover)
}

pub(super) fn of_own_offer(catalog: &Catalog, name: &ServiceName) -> OfferScope {
    if catalog.defaults() < Defaults::V0_3 || catalog.export_of(name).is_some() {
        return OfferScope::AllNames;
    }
    OfferScope::LocalName
}

/// The `platform` knows a new service before the registry does.
pub(super) fn of_import(
    catalog: &Catalog,
    name: &ServiceName,
    platform: Option<&PlatformService>,
) -> OfferScope {
    let exists_here = match catalog.service(name) {
        Some(service) => platform.is_some() || !service.is_placeholder(),
        // endpoints outside the mesh may be the proxies of this import
        None => platform.is_some_and(|service| service.meshed || !service.has_endpoints),
    };
    if exists_here && !may_fail_over(catalog, name) {
        return OfferScope::ClustersetName;
    }
    OfferScope::AllNames
}
