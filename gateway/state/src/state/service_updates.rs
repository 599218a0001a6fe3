//! How a change of a service reaches the sessions with sidecars and linked clusters.
//!
//! A change has one of three sources:
//!
//! 1. `workloads`: a workload registers, changes its health or goes, here or at a sibling.
//! 2. The catalog: a service or an export changes.
//! 3. `links`: the offers or endpoints of a linked cluster arrive, or go stale.
//!
//! Each ends in a [`StateChange`] that only names the service. A session that needs it then reads
//! the current state from `service_views`, so a slow session skips intermediate states.
//! Sidecar sessions receive only the changes that they follow in the `session_index`.

mod session_index;

pub use session_index::{CatalogPart, ChangeTopic, SessionFeed, SessionUpdate};

use super::ClusterReplica;
use super::service_index::ServiceIndex;
use crate::RequestError;
use causeway_catalog::{Catalog, CatalogEvent, EventReplay};
use causeway_inventory::InventoryChange;
use causeway_model::{ClusterId, ReasonCode, Revision, ServiceName, WorkloadId};
use causeway_runtime::logs;
use causeway_wire::telemetry::Taps;
use causeway_wire::telemetry::siblings::RelayedLogFilter;
use session_index::SessionIndex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast;

/// How many changes a session may lag behind before it must resync.
const CHANGE_BUFFER: usize = 4096;

/// A change that sessions may need to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateChange {
    /// The catalog has a new revision.
    Catalog,
    /// The offers of a service changed, here or in a linked cluster.
    Service(ServiceName),
    /// A workload of this cluster is gone.
    WorkloadGone(WorkloadId),
    /// A workload of a linked cluster is gone.
    PeerWorkloadGone(ClusterId, WorkloadId),
    /// The services or instances that this gateway's sidecars need from a linked cluster changed.
    Demand(ClusterId),
    /// The platform controller changed the assignments of these instances. `None` means all.
    Assignments(Option<Arc<BTreeSet<String>>>),
    /// The platform's inventory changed. `None` means that it was replaced.
    Inventory(Option<Arc<InventoryChange>>),
    /// The platform's descriptions of exported services changed.
    Descriptions,
    /// The configuration of an ingress, by its account and namespace.
    Ingress(ServiceName),
    /// Taps were started or renewed.
    Taps(Arc<Taps>),
    /// Some sidecars should change their log filter.
    LogFilter(Arc<RelayedLogFilter>),
}

/// Tells the sessions what has changed.
pub struct ChangeFeed {
    replica: Arc<ClusterReplica>,
    sender: broadcast::Sender<StateChange>,
    /// Recent changes of services, for watches.
    pub index: ServiceIndex,
    /// The sessions with sidecars.
    pub sessions: SessionIndex,
}

impl ChangeFeed {
    pub(super) fn new(replica: Arc<ClusterReplica>) -> Self {
        Self {
            sender: broadcast::Sender::new(CHANGE_BUFFER),
            index: ServiceIndex::new(replica.clone()),
            sessions: SessionIndex::default(),
            replica,
        }
    }

    /// Records and broadcasts that the offers or endpoints of `services` changed.
    pub fn notify_services(&self, services: impl IntoIterator<Item = ServiceName>) {
        let names: Vec<ServiceName> = services.into_iter().collect();
        self.index.record(&names);
        for name in names {
            self.notify(StateChange::Service(name));
        }
    }

    /// Passes `change` to the sessions. A service change must also be in the registry's events
    /// so that watches see it. Otherwise use `notify_services`.
    pub fn notify(&self, change: StateChange) {
        self.sessions.publish(&change);
        self.broadcast(change);
    }

    /// Reports that the addresses or the drain status of this cluster's gateways changed.
    pub fn notify_gateways(&self) {
        self.sessions.publish_catalog(CatalogPart::Gateways);
        self.broadcast(StateChange::Catalog);
    }

    /// Reports that another share of the calls to `services` follows an evacuation. Links send
    /// that along with the registry's evacuations.
    pub(super) fn notify_evacuated_services(&self, services: Vec<ServiceName>) {
        self.broadcast(StateChange::Catalog);
        self.notify_services(services);
    }

    /// Reports that other access policies than before are known to be outdated.
    pub(super) fn notify_policies(&self) {
        self.sessions.publish_catalog(CatalogPart::Policies);
    }

    fn broadcast(&self, change: StateChange) {
        // Fails only if there are no subscribers.
        let _ = self.sender.send(change);
    }

    /// Subscribes to all future changes.
    pub fn subscribe(&self) -> broadcast::Receiver<StateChange> {
        self.sender.subscribe()
    }

    /// Publishes the catalog events after revision `seen`. Returns the last revision published.
    pub(super) fn publish_catalog_events(&self, catalog: &Catalog, seen: Revision) -> Revision {
        let replay = self.replica.registry.events_since(seen);
        let last = match &replay {
            EventReplay::Snapshot => catalog.revision(),
            EventReplay::Deltas(events) => events.last().map_or(seen, |(revision, _)| *revision),
        };
        self.publish_to_sidecars(&replay);
        for change in changes_from(replay) {
            self.broadcast(change);
        }
        last
    }

    /// Tells sidecar sessions which parts of the catalog changed, so that they skip the others.
    fn publish_to_sidecars(&self, replay: &EventReplay) {
        let EventReplay::Deltas(events) = replay else {
            return self.sessions.publish_catalog(CatalogPart::All);
        };
        let mut parts = BTreeSet::new();
        for (_, event) in events {
            match event {
                CatalogEvent::GatewaysChanged => _ = parts.insert(CatalogPart::Gateways),
                CatalogEvent::AccessChanged(_) | CatalogEvent::EgressChanged(_) => {
                    _ = parts.insert(CatalogPart::Policies)
                }
                CatalogEvent::RouteChanged(_) => _ = parts.insert(CatalogPart::Routes),
                CatalogEvent::ExportChanged(name) => {
                    self.sessions.publish_export(name);
                    // it decides whether the clusterset name covers this cluster
                    self.sessions.publish(&StateChange::Service(name.clone()));
                }
                other => match change_of(other) {
                    Some(StateChange::Catalog) => _ = parts.insert(CatalogPart::All),
                    Some(change) => self.sessions.publish(&change),
                    None => {}
                },
            }
        }
        parts.into_iter().for_each(|part| self.sessions.publish_catalog(part));
    }

    /// Changes this gateway's log filter, or those of the named sidecars that are attached to it.
    pub fn change_log_filter(&self, request: RelayedLogFilter) -> Result<(), RequestError> {
        if !request.workloads.is_empty() {
            self.notify(StateChange::LogFilter(Arc::new(request)));
            return Ok(());
        }
        let duration = Duration::from_secs(request.change.seconds.into());
        logs::override_filter(&request.change.filter, duration)
            .map_err(|error| RequestError::new(ReasonCode::Invalid, error.to_string()))
    }
}

/// Maps catalog events to session notifications. Most writes affect one service or no session at
/// all, so sessions need not re-evaluate everything.
fn changes_from(replay: EventReplay) -> Vec<StateChange> {
    let EventReplay::Deltas(events) = replay else { return vec![StateChange::Catalog] };
    let mut services = BTreeSet::new();
    for (_, event) in events {
        match change_of(&event) {
            Some(StateChange::Service(name)) => _ = services.insert(name),
            Some(_) => return vec![StateChange::Catalog],
            None => {}
        }
    }
    services.into_iter().map(StateChange::Service).collect()
}

fn change_of(event: &CatalogEvent) -> Option<StateChange> {
    match event {
        CatalogEvent::TokensChanged
        | CatalogEvent::VipsAllocated
        | CatalogEvent::AttestorChanged(_) => None,
        CatalogEvent::ServiceChanged(name) | CatalogEvent::ServiceRemoved(name) => {
            Some(StateChange::Service(name.clone()))
        }
        _ => Some(StateChange::Catalog),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn catalog_events_notify_only_about_what_changed() {
        let deltas = |events: &[CatalogEvent]| {
            changes_from(EventReplay::Deltas(
                events.iter().cloned().map(|event| (Revision(1), event)).collect(),
            ))
        };
        let web = "web.shop".parse().unwrap();
        let pay = "pay.shop".parse().unwrap();
        let changed =
            |name: &causeway_model::ServiceName| CatalogEvent::ServiceChanged(name.clone());
        assert_eq!(deltas(&[]), []);
        assert_eq!(deltas(&[CatalogEvent::TokensChanged, CatalogEvent::VipsAllocated]), []);
        let removed = CatalogEvent::ServiceRemoved(pay);
        let told =
            deltas(&[changed(&web), removed.clone(), changed(&web), CatalogEvent::TokensChanged]);
        assert_eq!(
            told,
            [StateChange::Service("pay.shop".parse().unwrap()), StateChange::Service(web.clone())]
        );
        assert_eq!(
            deltas(&[changed(&web), CatalogEvent::KeysChanged, removed]),
            [StateChange::Catalog]
        );
        assert_eq!(deltas(&[CatalogEvent::ExportChanged(web)]), [StateChange::Catalog]);
        assert_eq!(changes_from(EventReplay::Snapshot), [StateChange::Catalog]);
    }
}
