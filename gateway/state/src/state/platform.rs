//! Keeps the platform's inventory in step with its controller, presence and the catalog.
//!
//! The inventory stays in use while the controller is unresponsive.

mod closed_sockets;

use super::access::restricted_udp;
use super::assignments::AssignmentTable;
use super::ingresses::IngressTable;
use super::name_scope::may_fail_over;
use super::{ChangeFeed, ClusterReplica, LinkTable, LiveWorkloads, StateChange};
use causeway_api::RejectedObjects;
use causeway_inventory::{
    Inventory, InventoryChange, MeshOffers, NamedInstance, WorkloadAddresses,
};
use causeway_model::inventory::InventoryUpdate;
use causeway_model::{InstanceDigest, ServiceName, WorkloadId};
use causeway_presence::{PresenceEvent, PresenceTracker, WorkloadRow};
use causeway_wire::control::Assigned;
use closed_sockets::ClosedSocketTable;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// A change notification lists up to this many instances. Above that, every session checks its own
/// assignment.
const MAX_NOTIFIED_BY_NAME: usize = 256;
/// How often to check whether the controller is responsive.
const CONTROLLER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The platform's inventory, and the sidecars that run at its addresses.
pub struct PlatformState {
    /// What the platform reports.
    pub inventory: Inventory,
    pub(super) workloads: WorkloadAddresses,
    pub(super) closed: ClosedSocketTable,
}

impl PlatformState {
    /// The newest sidecar of `instance`. One that was killed stays in presence for a moment.
    pub(super) fn sidecar_of<'a>(
        &self,
        instance: &NamedInstance,
        presence: &'a PresenceTracker,
    ) -> Option<&'a Arc<WorkloadRow>> {
        let claims = instance.platform.addresses.iter().flat_map(|ip| self.workloads.at(*ip));
        let rows = claims.filter_map(|workload| Some(presence.get(*workload)?.row));
        rows.filter(|row| runs_in(row, instance)).max_by_key(|row| row.attached)
    }

    /// Reads the closed ports of `workloads` again. Returns whether any has changed.
    fn update_closed(
        &mut self,
        presence: &PresenceTracker,
        assignments: &AssignmentTable,
        workloads: &[WorkloadId],
    ) -> bool {
        let rows = workloads.iter().map(|id| (*id, presence.get(*id).map(|one| &**one.row)));
        // A dead gateway's rows stay for a grace period, and say nothing against the platform.
        let is_attached =
            |id: &WorkloadId| presence.get(*id).is_some_and(|one| one.alive && one.row.attached);
        let has_sidecar = |ip| self.workloads.at(ip).iter().any(is_attached);
        self.closed.update(&self.inventory, assignments, rows, has_sidecar)
    }
}

/// Replicas share an identity, and may swap their addresses before the platform reports that.
pub(super) fn runs_in(row: &WorkloadRow, instance: &NamedInstance) -> bool {
    row.identity == instance.identity
        && row.instance.is_none_or(|digest| digest == InstanceDigest::of(&instance.name))
}

/// What the platform's controller has sent.
#[derive(Default)]
pub struct PlatformTable {
    /// Services that it assigned to workloads.
    pub assignments: AssignmentTable,
    /// The addresses that it reported, if any.
    pub platform: Option<PlatformState>,
    /// The objects that it has rejected, by namespace.
    pub rejected: BTreeMap<String, RejectedObjects>,
    /// Changes whenever `platform` may have.
    pub(super) version: u64,
}

/// This gateway's copy of the platform's assignments and inventory.
pub struct PlatformMirror {
    replica: Arc<ClusterReplica>,
    changes: Arc<ChangeFeed>,
    workloads: Arc<LiveWorkloads>,
    links: Arc<LinkTable>,
    table: Mutex<PlatformTable>,
    /// `None` until the controller has sent all.
    ingresses: Mutex<Option<IngressTable>>,
}

impl PlatformMirror {
    pub(super) fn new(
        replica: Arc<ClusterReplica>,
        changes: Arc<ChangeFeed>,
        workloads: Arc<LiveWorkloads>,
        links: Arc<LinkTable>,
    ) -> Self {
        Self {
            table: Mutex::default(),
            ingresses: Mutex::default(),
            replica,
            changes,
            workloads,
            links,
        }
    }

    /// Locks the table for reading.
    pub fn read(&self) -> impl Deref<Target = PlatformTable> {
        self.table.lock()
    }

    /// Replaces the assignments and the inventory, as of `revision`.
    pub fn replace(
        &self,
        revision: u64,
        assigned: Vec<(String, Assigned)>,
        all: Option<InventoryUpdate>,
    ) {
        self.table.lock().assignments.replace(Instant::now(), revision, assigned.into_iter());
        let live = self.workloads.read();
        let mut table = self.table.lock();
        // freed first, so that the new indexes reuse its memory
        let closed = table.platform.take().map(|before| before.closed).unwrap_or_default();
        table.version += 1;
        table.platform = all.map(|all| {
            let mut inventory = Inventory::new(self.replica.node.cluster().trust_domain.clone());
            inventory.apply(all, self.offers(&live.presence, &table.assignments));
            let mut workloads = WorkloadAddresses::default();
            for present in live.presence.workloads() {
                workloads.set(present.row.workload, present.row.addresses().collect());
            }
            let mut platform = PlatformState { inventory, workloads, closed };
            let all: Vec<_> = live.presence.workloads().map(|one| one.row.workload).collect();
            platform.update_closed(&live.presence, &table.assignments, &all);
            platform
        });
        let names = table.platform.as_ref().map(|platform| platform.inventory.service_names());
        drop((table, live));
        let silent = self.workloads.deaths.lock().handle_inventory_change(Instant::now());
        self.changes.notify(StateChange::Inventory(None));
        self.changes.notify_services([names.unwrap_or_default(), silent].concat());
        self.changes.notify(StateChange::Assignments(None));
    }

    /// Replaces [`PlatformTable::rejected`].
    pub fn set_rejected(&self, rejected: BTreeMap<String, RejectedObjects>) {
        self.table.lock().rejected = rejected;
    }

    /// Locks the configuration of ingresses. Hold no other lock meanwhile.
    pub fn ingresses(&self) -> parking_lot::MutexGuard<'_, Option<IngressTable>> {
        self.ingresses.lock()
    }

    /// Changes some assignments. Call [`Self::update`] afterwards.
    pub fn edit_assignments<T>(&self, change: impl FnOnce(&mut AssignmentTable) -> T) -> T {
        change(&mut self.table.lock().assignments)
    }

    /// Applies changes to the inventory. The services of the `reassigned` instances changed too.
    pub fn update(&self, changes: InventoryUpdate, reassigned: &[String]) {
        let mut services: BTreeSet<ServiceName> = changes.services.keys().cloned().collect();
        let live = self.workloads.read();
        self.edit(|platform, assignments| {
            let PlatformState { inventory, workloads, .. } = platform;
            let assigned = changes.instances.keys().flat_map(|one| assignments.last_services(one));
            services.extend(assigned.map(|service| service.name.clone()));
            let mut change = inventory.apply(changes, self.offers(&live.presence, assignments));
            if inventory.enforces_network_policies()
                && (change.is_global || !change.instances.is_empty())
            {
                services
                    .extend(self.workloads.deaths.lock().handle_inventory_change(Instant::now()));
            }
            let reassigned = reassigned.iter().filter_map(|name| inventory.instance(name));
            change.addresses.extend(reassigned.flat_map(|one| inventory.addresses_of(one)));
            let affected: Vec<_> =
                change.addresses.iter().flat_map(|ip| workloads.at(*ip)).copied().collect();
            change.has_closed_sockets =
                platform.update_closed(&live.presence, assignments, &affected);
            change
        });
        drop(live);
        if !services.is_empty() {
            self.changes.notify_services(services);
        }
        if !reassigned.is_empty() {
            let names = || Arc::new(reassigned.iter().cloned().collect());
            let names = (reassigned.len() <= MAX_NOTIFIED_BY_NAME).then(names);
            self.changes.notify(StateChange::Assignments(names));
        }
    }

    /// Records where sidecars have appeared, changed or gone.
    pub(super) fn apply_presence_events(
        &self,
        presence: &PresenceTracker,
        events: &[PresenceEvent],
    ) {
        use PresenceEvent::{Changed, Gone, Up};
        self.edit(|platform, assignments| {
            let PlatformState { inventory, workloads, .. } = platform;
            let mut changed = Vec::new();
            let mut addresses = BTreeSet::new();
            for event in events {
                let (Up(workload) | Changed(workload) | Gone(workload)) = *event else { continue };
                changed.push(workload);
                let present = presence.get(workload);
                let claimed = present.iter().flat_map(|present| present.row.addresses());
                let affected = workloads.set(workload, claimed.collect()).into_iter();
                let instances = affected.flat_map(|ip| inventory.instances_at(ip));
                addresses.extend(instances.flat_map(|one| inventory.addresses_of(one)));
            }
            let has_closed_sockets = platform.update_closed(presence, assignments, &changed);
            InventoryChange { addresses, has_closed_sockets, ..InventoryChange::default() }
        });
    }

    /// Records that the sidecar of an instance will not return.
    pub(super) fn handle_death(&self, workload: WorkloadId) {
        self.edit(|platform, _| {
            let has_closed_sockets = platform.closed.handle_death(workload);
            InventoryChange { has_closed_sockets, ..InventoryChange::default() }
        });
    }

    /// Updates the inventory when the mesh gains or loses endpoints or routes, until shutdown.
    pub(super) async fn follow_offers(self: Arc<Self>, stop: CancellationToken) {
        let mut changes = self.changes.subscribe();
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
                    let is_fresh = self.read().assignments.is_fresh(Instant::now());
                    if std::mem::replace(&mut was_fresh, is_fresh) == is_fresh {
                        continue;
                    }
                    None
                }
                () = stop.cancelled() => return,
            };
            let live = self.workloads.read();
            self.edit(|PlatformState { inventory, .. }, assignments| {
                let names = names.unwrap_or_else(|| inventory.service_names());
                inventory.refresh(&names, self.offers(&live.presence, assignments))
            });
        }
    }

    /// Changes the platform's state, if there is one, and notifies the sessions.
    fn edit(&self, change: impl FnOnce(&mut PlatformState, &AssignmentTable) -> InventoryChange) {
        let table = &mut *self.table.lock();
        let Some(platform) = &mut table.platform else { return };
        table.version += 1;
        let changed = change(platform, &table.assignments);
        if changed != InventoryChange::default() {
            self.changes.notify(StateChange::Inventory(Some(Arc::new(changed))));
        }
    }

    /// Looks up what the mesh offers under a name. The result holds the lock of the links.
    fn offers(
        &self,
        presence: &PresenceTracker,
        assignments: &AssignmentTable,
    ) -> impl Fn(&ServiceName) -> MeshOffers {
        let catalog = self.replica.catalog();
        let peers = self.links.read();
        move |name| {
            let (healthy, total) = presence.counts(name);
            let mut imports = peers.values().filter_map(|peer| peer.imports.by_name(name));
            MeshOffers {
                local: total > 0,
                // Without the controller, a service may have gained endpoints unnoticed.
                may_be_served: healthy > 0 || !assignments.is_fresh(Instant::now()),
                // A service of the same name in another cluster is unrelated until this one has
                // joined.
                elsewhere: catalog.service(name).is_some()
                    && (may_fail_over(&catalog, name) && imports.any(|import| import.total() > 0)
                        || catalog.routes_of(name).next().is_some()),
                restricted_udp: restricted_udp(self.replica.node.cluster(), &catalog, name),
            }
        }
    }
}
