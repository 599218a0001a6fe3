//! Lists the sidecars that have lost their lease, but may still respond to their clients.
//!
//! One that may have missed a policy is left out, because it could serve a denied call.

use super::endpoint_views;
use super::listing::ListingSources;
use super::platform_rules::PlatformRules;
use crate::state::deaths::{DeathTracker, LeaseExpiredWorkload};
use causeway_catalog::Catalog;
use causeway_inventory::{Inventory, NetworkAccess};
use causeway_model::{AccessMode, Health, ServiceName, SpiffeRole};
use causeway_presence::WorkloadRow;
use causeway_wire::view::EndpointView;

/// Those of a service that a client under `rules` may call.
pub(super) fn of_service(
    deaths: &DeathTracker,
    catalog: &Catalog,
    sources: &ListingSources<'_>,
    rules: Option<&PlatformRules<'_>>,
) -> Vec<EndpointView> {
    let inventory = sources.platform.map(|platform| &platform.inventory);
    let served = deaths
        .silent_workloads(sources.name)
        .filter(|silent| !may_lack_policy(silent, catalog, inventory))
        .filter_map(|silent| Some((silent.row.service(sources.name)?.health, silent.row)))
        .filter(|(health, _)| *health != Health::Draining);
    let mut endpoints: Vec<_> = served.collect();
    if let Some(rules) = rules {
        rules.restrict_silent(&mut endpoints);
    }
    endpoint_views(sources.keys, endpoints)
}

/// Whether an enforced policy applies to it that may be newer than its silence.
pub(super) fn may_lack_policy(
    silent: &LeaseExpiredWorkload<'_>,
    catalog: &Catalog,
    inventory: Option<&Inventory>,
) -> bool {
    silent.access_revision != Some(catalog.access_revision())
        && has_access_policy(catalog, silent.row)
        || silent.has_missed_inventory_change
            && inventory.is_some_and(|inventory| has_network_policy(inventory, silent.row))
}

/// Looks at all its services, because several may lead to one port.
fn has_access_policy(catalog: &Catalog, row: &WorkloadRow) -> bool {
    let other_ports = match row.identity.role() {
        SpiffeRole::Workload { namespace, .. } => Some(ServiceName::workload_ports(namespace)),
        _ => None,
    };
    let names = row.services.iter().map(|served| &served.name).chain(&other_ports);
    let mut policies = names.flat_map(|name| catalog.access_policies_of(name));
    policies.any(|(_, policy)| policy.mode() == AccessMode::Enforce)
}

fn has_network_policy(inventory: &Inventory, row: &WorkloadRow) -> bool {
    inventory.confirm(&row.identity, row.addresses()).is_some_and(|instance| {
        NetworkAccess { inventory, instance }.inbound_mode() == Some(AccessMode::Enforce)
    })
}
