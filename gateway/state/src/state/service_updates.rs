//! How a change of a service reaches the sessions with sidecars and linked clusters.
//!
//! A change has one of three sources, in the order of this file:
//!
//! 1. Presence: a workload registers, changes its health or goes, here or at a sibling.
//! 2. The catalog: a service or an export changes.
//! 3. A linked cluster: its offers or endpoints arrive, or go stale.
//!
//! Each ends in a [`StateChange`] that only names the service. A session that needs it then reads
//! the current state from `service_views`, so a slow session skips intermediate states.

use super::{GatewayState, LinkedCluster, StateChange, forwarding_tables, platform};
use crate::sibling_connections::ClusterPeers;
use causeway_catalog::{Catalog, CatalogEvent, EventReplay};
use causeway_federation::{ImportChange, RefusedOffer};
use causeway_model::{ClusterId, Health, Revision, ServiceName, WorkloadId};
use causeway_presence::{PresenceEvent, RowError, WorkloadRow};
use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};
use tokio::sync::broadcast;

/// Maximum number of workloads or events processed per hold of the soft state lock.
pub(super) const BATCH_SIZE: usize = 4096;
/// Maximum number of refused offers kept per linked cluster, for display.
const MAX_REFUSED: usize = 20;

impl GatewayState {
    /// Records a new or changed registration.
    pub fn attach(&self, row: WorkloadRow) -> Result<(), RowError> {
        self.soft().presence.handle_attach(Instant::now(), row)?;
        self.presence_work.notify_one();
        Ok(())
    }

    /// Records the health that `workload` reported for a service.
    pub fn set_health(&self, workload: WorkloadId, service: &ServiceName, health: Health) {
        self.soft().presence.handle_health(Instant::now(), workload, service, health);
        self.presence_work.notify_one();
    }

    /// Deregisters a workload that is shutting down.
    pub fn deregister(&self, workload: WorkloadId) {
        self.soft().deregister(Instant::now(), workload);
        self.forwarder.remove_workload(workload);
        self.presence_work.notify_one();
    }
}

/// Exchanges presence with siblings and publishes its events, until shutdown.
pub(super) async fn run_presence(state: GatewayState, peers: ClusterPeers) {
    let stop = state.tasks.token();
    while !stop.is_cancelled() {
        let due = poll_presence(&state, &peers);
        let wait = due.map_or(Duration::from_millis(250), |due| {
            due.saturating_duration_since(Instant::now())
        });
        tokio::select! {
            () = state.presence_work.notified() => {}
            () = tokio::time::sleep(wait.min(Duration::from_millis(250))) => {}
            () = stop.cancelled() => {}
        }
    }
}

fn poll_presence(state: &GatewayState, peers: &ClusterPeers) -> Option<Instant> {
    let mut soft = state.soft();
    soft.presence.handle_timeout(Instant::now());
    for node in peers.connected() {
        while peers.has_capacity(node) {
            let Some(message) = soft.presence.poll_transmit_to(node) else { break };
            peers.send_presence(node, &message);
        }
    }
    drop(soft);
    publish_presence_events(state)
}

/// Publishes presence events, to the forwarder first. Returns the next presence deadline.
fn publish_presence_events(state: &GatewayState) -> Option<Instant> {
    loop {
        let mut soft = state.soft();
        let events: Vec<PresenceEvent> =
            std::iter::from_fn(|| soft.presence.poll_event()).take(BATCH_SIZE).collect();
        forwarding_tables::apply_presence_events(state, &soft.presence, &events);
        platform::apply_presence_events(state, &mut soft, &events);
        let now = Instant::now();
        for event in &events {
            if let PresenceEvent::Gone(workload) = event
                && soft.lost.handle_gone(now, *workload)
            {
                state.telemetry.statuses().mark_lost(now, *workload);
            }
        }
        let due = soft.presence.poll_timeout();
        drop(soft);
        let last = events.len() < BATCH_SIZE;
        let mut services = Vec::new();
        for event in events {
            match event {
                PresenceEvent::Up(_) | PresenceEvent::Changed(_) => {}
                PresenceEvent::Gone(workload) => state.notify(StateChange::WorkloadGone(workload)),
                PresenceEvent::ServiceChanged(service) => services.push(service),
            }
        }
        if !services.is_empty() {
            state.notify_services(services);
        }
        if last {
            return due;
        }
    }
}

/// Publishes the catalog events after revision `seen`. Returns the last revision published.
pub(super) fn publish_catalog_events(
    state: &GatewayState,
    catalog: &Catalog,
    seen: Revision,
) -> Revision {
    let replay = state.registry.events_since(seen);
    let last = match &replay {
        EventReplay::Snapshot => catalog.revision(),
        EventReplay::Deltas(events) => events.last().map_or(seen, |(revision, _)| *revision),
    };
    for change in changes_from(replay) {
        state.notify(change);
    }
    last
}

/// Maps catalog events to session notifications. Most writes affect one service or no session at
/// all, so tens of thousands of sidecars need not re-evaluate everything.
fn changes_from(replay: EventReplay) -> Vec<StateChange> {
    let EventReplay::Deltas(events) = replay else { return vec![StateChange::Catalog] };
    let mut services = BTreeSet::new();
    for (_, event) in events {
        match event {
            CatalogEvent::TokensChanged
            | CatalogEvent::VipsAllocated
            | CatalogEvent::AttestorChanged(_) => {}
            CatalogEvent::ServiceChanged(name) | CatalogEvent::ServiceRemoved(name) => {
                services.insert(name);
            }
            _ => return vec![StateChange::Catalog],
        }
    }
    services.into_iter().map(StateChange::Service).collect()
}

impl GatewayState {
    /// Updates the state of a linked cluster and notifies sessions of the affected services. `None`
    /// if it is not linked.
    pub fn with_peer_mut<T>(
        &self,
        cluster: ClusterId,
        change: impl FnOnce(&mut LinkedCluster) -> (T, ImportChange),
    ) -> Option<T> {
        let mut soft = self.soft();
        let peer = soft.peers.get_mut(&cluster)?;
        let (result, changed) = change(peer);
        let services = peer.apply_import_change(changed);
        drop(soft);
        self.notify_services(services);
        Some(result)
    }
}

impl LinkedCluster {
    /// Records refused offers and returns the services whose offers changed: all of them if the
    /// link became stale or recovered.
    pub(crate) fn apply_import_change(&mut self, change: ImportChange) -> BTreeSet<ServiceName> {
        let refused = &mut self.refused;
        refused.count += change.refused_count;
        refused.over_cap += change.over_cap;
        for offer in change.refused {
            let known = refused.newest.iter().any(|old| *old == offer);
            if !known {
                tracing::warn!(
                    cluster = %self.imports.peer().name, service = %offer.name,
                    reason = offer.fault.reason(),
                    "refused an offer from a linked cluster: {}", offer.fault
                );
                refused.newest.push_back(offer);
            }
            if refused.newest.len() > MAX_REFUSED {
                refused.newest.pop_front();
            }
        }
        let mut services = change.changed;
        if change.staleness.is_some() {
            services.extend(self.imports.retained(None).map(|import| import.name()));
        }
        services
    }
}

/// Refused offers of a linked cluster.
#[derive(Debug, Default)]
pub struct RefusedOffers {
    /// The most recent 20, oldest first.
    pub newest: VecDeque<RefusedOffer>,
    /// Total number refused.
    pub count: u64,
    /// Number dropped by the import limit.
    pub over_cap: u64,
}

impl GatewayState {
    /// Records and broadcasts that the offers or endpoints of `services` changed.
    pub fn notify_services(&self, services: impl IntoIterator<Item = ServiceName>) {
        let names: Vec<ServiceName> = services.into_iter().collect();
        self.index.record(&names);
        for name in names {
            self.notify(StateChange::Service(name));
        }
    }

    /// Broadcasts `change` to all sessions. A service change must also be in the registry's events
    /// so that watches see it. Otherwise use `notify_services`.
    pub fn notify(&self, change: StateChange) {
        // Fails only if there are no sessions.
        let _ = self.changes.send(change);
    }

    /// Subscribes to future changes.
    pub fn subscribe(&self) -> broadcast::Receiver<StateChange> {
        self.changes.subscribe()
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
        let (web, pay) = ("web.shop".parse().unwrap(), "pay.shop".parse().unwrap());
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
