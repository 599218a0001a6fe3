//! Lists the sidecars that have lost their lease, but may still respond to their clients.

use super::endpoint_views;
use super::listing::ListingSources;
use super::platform_rules::PlatformRules;
use crate::state::deaths::DeathTracker;
use causeway_catalog::Catalog;
use causeway_inventory::{Inventory, NetworkAccess};
use causeway_model::{AccessMode, Health, ServiceName, SpiffeRole};
use causeway_presence::WorkloadRow;
use causeway_wire::CidKeys;
use causeway_wire::view::SilentSidecar;
use std::sync::Arc;

/// Those of a service that a client under `rules` may call.
pub(super) fn of_service(
    deaths: &DeathTracker,
    catalog: &Catalog,
    sources: &ListingSources<'_>,
    rules: Option<&PlatformRules<'_>>,
) -> Vec<SilentSidecar> {
    let served = deaths
        .silent_rows(sources.name)
        .filter_map(|row| Some((row.service(sources.name)?.health, row)))
        .filter(|(health, _)| *health != Health::Draining);
    let mut endpoints: Vec<_> = served.collect();
    if let Some(rules) = rules {
        rules.restrict_silent(&mut endpoints);
    }
    let inventory = sources.platform.map(|platform| &platform.inventory);
    let describe = |(health, row)| describe(catalog, sources.keys, inventory, health, row);
    endpoints.into_iter().filter_map(describe).collect()
}

/// The sidecar whose last row was `row`.
pub(super) fn describe(
    catalog: &Catalog,
    keys: &CidKeys,
    inventory: Option<&Inventory>,
    health: Health,
    row: &Arc<WorkloadRow>,
) -> Option<SilentSidecar> {
    let endpoint = endpoint_views(keys, vec![(health, row)]).pop()?;
    let is_restricted = has_access_policy(catalog, row)
        || inventory.is_some_and(|inventory| has_network_policy(inventory, row));
    Some(SilentSidecar { endpoint, is_restricted })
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
