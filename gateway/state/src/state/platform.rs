//! Keeps the platform's inventory in step with its controller, presence and the catalog.
//!
//! The inventory stays in use while the controller is unresponsive.

mod answers;

pub use answers::PlatformView;

use super::{GatewayState, SoftState, StateChange};
use causeway_catalog::Catalog;
use causeway_inventory::{Inventory, InventoryChange, MeshOffers, WorkloadAddresses};
use causeway_model::ServiceName;
use causeway_model::inventory::InventoryUpdate;
use causeway_presence::PresenceEvent;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often to check whether the controller is responsive.
const CONTROLLER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The platform's inventory, and the sidecars that run at its addresses.
pub struct PlatformState {
    /// What the platform reports.
    pub inventory: Inventory,
    workloads: WorkloadAddresses,
}

/// Replaces the inventory.
pub fn replace(state: &GatewayState, all: Option<InventoryUpdate>) {
    let mut soft = state.soft();
    let catalog = state.catalog();
    // freed first, so that the new indexes reuse its memory
    soft.platform = None;
    soft.platform = all.map(|all| {
        let mut inventory = Inventory::new(state.node.cluster().trust_domain.clone());
        inventory.apply(all, |name| offers(&catalog, &soft, name));
        let mut workloads = WorkloadAddresses::default();
        for present in soft.presence.workloads() {
            workloads.set(present.row.workload, present.row.addresses().collect());
        }
        PlatformState { inventory, workloads }
    });
    let names = soft.platform.as_ref().map(|platform| platform.inventory.service_names());
    drop(soft);
    state.notify(StateChange::Inventory(None));
    state.notify_services(names.unwrap_or_default());
}

/// Applies changes to the inventory. The services of the `reassigned` instances changed with it.
pub fn update(state: &GatewayState, changes: InventoryUpdate, reassigned: &[String]) {
    let mut services: BTreeSet<ServiceName> = changes.services.keys().cloned().collect();
    edit(state, &mut state.soft(), |PlatformState { inventory, .. }, soft| {
        let catalog = state.catalog();
        let assigned = changes.instances.keys().flat_map(|one| soft.assignments.last_services(one));
        services.extend(assigned.map(|service| service.name.clone()));
        let mut change = inventory.apply(changes, |name| offers(&catalog, soft, name));
        let reassigned = reassigned.iter().filter_map(|name| inventory.instance(name));
        change.addresses.extend(reassigned.flat_map(|one| inventory.addresses_of(one)));
        change
    });
    if !services.is_empty() {
        state.notify_services(services);
    }
}

/// Records where sidecars have appeared, changed or gone.
pub(super) fn apply_presence_events(
    state: &GatewayState,
    soft: &mut SoftState,
    events: &[PresenceEvent],
) {
    use PresenceEvent::{Changed, Gone, Up};
    edit(state, soft, |PlatformState { inventory, workloads }, soft| {
        let mut addresses = BTreeSet::new();
        for event in events {
            let (Up(workload) | Changed(workload) | Gone(workload)) = *event else { continue };
            let present = soft.presence.get(workload);
            let claimed = present.iter().flat_map(|present| present.row.addresses());
            let affected = workloads.set(workload, claimed.collect()).into_iter();
            let instances = affected.flat_map(|ip| inventory.instances_at(ip));
            addresses.extend(instances.flat_map(|one| inventory.addresses_of(one)));
        }
        InventoryChange { addresses, ..InventoryChange::default() }
    });
}

/// Updates the inventory when the mesh gains or loses endpoints or routes, until shutdown.
pub(super) async fn follow_offers(state: GatewayState) {
    let (mut changes, stop) = (state.subscribe(), state.tasks.token());
    let mut check = tokio::time::interval(CONTROLLER_CHECK_INTERVAL);
    let mut was_fresh = false;
    loop {
        let names = tokio::select! {
            change = changes.recv() => match change {
                Ok(StateChange::Service(name)) => Some(vec![name]),
                Ok(StateChange::Catalog) | Err(_) => None,
                Ok(_) => continue,
            },
            _ = check.tick() => {
                let is_fresh = state.soft().assignments.is_fresh(Instant::now());
                if std::mem::replace(&mut was_fresh, is_fresh) == is_fresh {
                    continue;
                }
                None
            }
            () = stop.cancelled() => return,
        };
        edit(&state, &mut state.soft(), |PlatformState { inventory, .. }, soft| {
            let (catalog, names) =
                (state.catalog(), names.unwrap_or_else(|| inventory.service_names()));
            inventory.refresh(&names, |name| offers(&catalog, soft, name))
        });
    }
}

/// Changes the platform's state, if there is one, and notifies the sessions.
fn edit(
    state: &GatewayState,
    soft: &mut SoftState,
    change: impl FnOnce(&mut PlatformState, &SoftState) -> InventoryChange,
) {
    let Some(mut platform) = soft.platform.take() else { return };
    let changed = change(&mut platform, soft);
    soft.platform = Some(platform);
    if changed != InventoryChange::default() {
        state.notify(StateChange::Inventory(Some(Arc::new(changed))));
    }
}

fn offers(catalog: &Catalog, soft: &SoftState, name: &ServiceName) -> MeshOffers {
    let (healthy, total) = soft.presence.counts(name);
    let mut imports = soft.peers.values().filter_map(|peer| peer.imports.by_name(name));
    MeshOffers {
        local: total > 0,
        // Without the controller, a service may have gained endpoints unnoticed.
        may_be_served: healthy > 0 || !soft.assignments.is_fresh(Instant::now()),
        // A service of the same name in another cluster is unrelated until this one has joined.
        elsewhere: catalog.service(name).is_some()
            && (imports.any(|import| import.total() > 0)
                || catalog.routes_of(name).next().is_some()),
    }
}
