//! The merged view of all gateways' tables, indexed by service, and the events that report its
//! changes.

#[cfg(test)]
mod tests;

use crate::WorkloadRow;
use crate::interner::NameInterner;
use causeway_model::{Health, NodeId, ServiceName, SpiffeId, WorkloadId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The merged state of a workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkloadPresence<'a> {
    /// The row from its best gateway. Preference: alive, then with a control connection, then
    /// local, then lowest node ID.
    pub row: &'a Arc<WorkloadRow>,
    /// The live gateways that report it, those with a control connection first. Empty if only dead
    /// gateways do.
    pub gateways: Vec<NodeId>,
    /// Whether a live gateway reports it. If false, its gateways died or restarted within the grace
    /// period, and its sidecar will probably re-attach.
    pub alive: bool,
}

/// One gateway's row for one workload.
#[derive(Clone, Debug)]
struct GatewayRow {
    node: NodeId,
    live: bool,
    row: Arc<WorkloadRow>,
}

/// The endpoints of a service.
#[derive(Debug, Default)]
struct EndpointIndex {
    rows: BTreeMap<WorkloadId, Arc<WorkloadRow>>,
    healthy: usize,
}

/// Each workload's rows, best first, and an index of the best rows by service. Every edit queues
/// its events.
#[derive(Debug)]
pub(crate) struct PresenceView {
    own: NodeId,
    entries: BTreeMap<WorkloadId, Vec<GatewayRow>>,
    services: BTreeMap<ServiceName, EndpointIndex>,
    /// Incremented whenever an endpoint is added, removed or changed.
    pub(crate) endpoints_version: u64,
    pub(crate) names: NameInterner,
    pub(crate) events: PendingEvents,
}

impl PresenceView {
    /// An empty view for the gateway `own`.
    pub(crate) fn new(own: NodeId) -> Self {
        Self {
            own,
            entries: BTreeMap::new(),
            services: BTreeMap::new(),
            endpoints_version: 0,
            names: NameInterner::default(),
            events: PendingEvents::default(),
        }
    }

    /// Adds or replaces the row that `node` reports.
    pub(crate) fn put(&mut self, node: NodeId, row: Arc<WorkloadRow>, live: bool) {
        self.edit(row.workload, |gateway_rows| {
            match gateway_rows.iter_mut().find(|entry| entry.node == node) {
                Some(entry) => (entry.row, entry.live) = (row, live),
                None => {
                    // there are usually one or two; the default capacity of four would dominate
                    // per-workload memory
                    gateway_rows.reserve_exact(1);
                    gateway_rows.push(GatewayRow { node, live, row });
                }
            }
        });
    }

    /// Removes the row that `node` reports for `workload`.
    pub(crate) fn remove(&mut self, node: NodeId, workload: WorkloadId) {
        self.edit(workload, |gateway_rows| gateway_rows.retain(|entry| entry.node != node));
    }

    /// Removes the rows of dead gateways for `workload`.
    pub(crate) fn remove_dead_rows(&mut self, workload: WorkloadId) {
        self.edit(workload, |gateway_rows| gateway_rows.retain(|entry| entry.live));
    }

    /// Marks the row of `node` for `workload` as coming from a dead gateway in its grace period.
    pub(crate) fn mark_dead(&mut self, node: NodeId, workload: WorkloadId) {
        self.edit(workload, |gateway_rows| {
            gateway_rows
                .iter_mut()
                .filter(|entry| entry.node == node)
                .for_each(|entry| entry.live = false);
        });
    }

    fn edit(&mut self, workload: WorkloadId, change: impl FnOnce(&mut Vec<GatewayRow>)) {
        let own = self.own;
        let gateway_rows = self.entries.entry(workload).or_default();
        let before = gateway_rows.clone();
        change(gateway_rows);
        gateway_rows
            .sort_by_key(|entry| (!entry.live, !entry.row.attached, entry.node != own, entry.node));
        let same_gateways = live(&before).eq(live(gateway_rows))
            && other_than(own, &before) == other_than(own, gateway_rows);
        match (
            before.into_iter().next().map(|best| best.row),
            gateway_rows.first().map(|best| best.row.clone()),
        ) {
            (Some(old), Some(new)) => {
                if !same_gateways || !old.has_same_endpoint(&new) {
                    self.events.changed(workload);
                }
                if !Arc::ptr_eq(&old, &new) {
                    self.reindex(&old, &new);
                }
            }
            (None, Some(new)) => {
                self.events.up(workload);
                new.services.iter().for_each(|service| self.add_endpoint(&service.name, &new));
            }
            (Some(old), None) => {
                self.entries.remove(&workload);
                self.events.gone(workload);
                old.services.iter().for_each(|service| self.remove_endpoint(&service.name, &old));
            }
            (None, None) => drop(self.entries.remove(&workload)),
        }
    }

    /// Replaces `old` with `new` in the index. Services whose endpoint is unchanged get no event.
    fn reindex(&mut self, old: &WorkloadRow, new: &Arc<WorkloadRow>) {
        let same_base = old.differs_only_in_services(new);
        for gone in old.services.iter().filter(|service| new.service(&service.name).is_none()) {
            self.remove_endpoint(&gone.name, old);
        }
        for service in &new.services {
            match old.service(&service.name) {
                Some(before) if same_base && before == service => {
                    if let Some(members) = self.services.get_mut(&service.name) {
                        members.rows.insert(new.workload, new.clone());
                    }
                }
                Some(_) => {
                    self.remove_endpoint(&service.name, old);
                    self.add_endpoint(&service.name, new);
                }
                None => self.add_endpoint(&service.name, new),
            }
        }
    }

    fn add_endpoint(&mut self, name: &ServiceName, row: &Arc<WorkloadRow>) {
        self.endpoints_version += 1;
        let members = self.services.entry(name.clone()).or_default();
        members.rows.insert(row.workload, row.clone());
        members.healthy += usize::from(is_healthy(row, name));
        self.events.service(name);
    }

    fn remove_endpoint(&mut self, name: &ServiceName, row: &WorkloadRow) {
        self.endpoints_version += 1;
        if let Some(members) = self.services.get_mut(name)
            && members.rows.remove(&row.workload).is_some()
        {
            members.healthy -= usize::from(is_healthy(row, name));
            if members.rows.is_empty() {
                self.services.remove(name);
            }
        }
        self.events.service(name);
    }

    /// Whether `workload` is known and no gateway reports it with this identity. One match is
    /// enough, so a faulty sibling cannot lock out a workload that others know.
    pub(crate) fn belongs_to_another(&self, workload: WorkloadId, identity: &SpiffeId) -> bool {
        self.entries.get(&workload).is_some_and(|gateway_rows| {
            gateway_rows.iter().all(|entry| entry.row.identity != *identity)
        })
    }

    pub(crate) fn contains(&self, workload: WorkloadId) -> bool {
        self.entries.contains_key(&workload)
    }

    pub(crate) fn get(&self, workload: WorkloadId) -> Option<WorkloadPresence<'_>> {
        self.entries.get(&workload).and_then(|gateway_rows| summary(gateway_rows))
    }

    /// The row that `node` reports for `workload`.
    pub(crate) fn row_from(&self, node: NodeId, workload: WorkloadId) -> Option<&WorkloadRow> {
        let entry = self.entries.get(&workload)?.iter().find(|entry| entry.node == node)?;
        Some(&entry.row)
    }

    /// All gateways' rows for `workload`, best first.
    pub(crate) fn rows_of(&self, workload: WorkloadId) -> impl Iterator<Item = &Arc<WorkloadRow>> {
        self.entries.get(&workload).into_iter().flatten().map(|entry| &entry.row)
    }

    pub(crate) fn workloads(&self) -> impl Iterator<Item = WorkloadPresence<'_>> {
        self.entries.values().filter_map(|gateway_rows| summary(gateway_rows))
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The gateway through which to reach `workload`: the local one if attached, else the best live
    /// one.
    pub(crate) fn gateway_of(&self, workload: WorkloadId) -> Option<NodeId> {
        let gateway_rows = self.entries.get(&workload)?;
        let live = || gateway_rows.iter().filter(|entry| entry.live);
        live()
            .find(|entry| entry.node == self.own)
            .or_else(|| live().next())
            .map(|entry| entry.node)
    }

    /// The best other gateway for `workload`, falling back to a dead one.
    pub(crate) fn other_gateway_of(&self, workload: WorkloadId) -> Option<NodeId> {
        other_than(self.own, self.entries.get(&workload)?)
    }

    /// Whether a live sibling reports `workload`.
    pub(crate) fn is_known_elsewhere(&self, workload: WorkloadId) -> bool {
        let gateway_rows = self.entries.get(&workload);
        gateway_rows.is_some_and(|gateway_rows| live(gateway_rows).any(|node| node != self.own))
    }

    pub(crate) fn endpoints(&self, name: &ServiceName) -> impl Iterator<Item = &Arc<WorkloadRow>> {
        self.services.get(name).into_iter().flat_map(|members| members.rows.values())
    }

    pub(crate) fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.services.keys()
    }

    pub(crate) fn counts(&self, name: &ServiceName) -> (usize, usize) {
        self.services.get(name).map_or((0, 0), |members| (members.healthy, members.rows.len()))
    }
}

fn summary(gateway_rows: &[GatewayRow]) -> Option<WorkloadPresence<'_>> {
    let best = gateway_rows.first()?;
    Some(WorkloadPresence {
        row: &best.row,
        gateways: live(gateway_rows).collect(),
        alive: best.live,
    })
}

/// The best gateway other than `own`.
fn other_than(own: NodeId, gateway_rows: &[GatewayRow]) -> Option<NodeId> {
    // live ones come first
    gateway_rows.iter().map(|entry| entry.node).find(|node| *node != own)
}

fn live(gateway_rows: &[GatewayRow]) -> impl Iterator<Item = NodeId> {
    gateway_rows.iter().filter(|entry| entry.live).map(|entry| entry.node)
}

fn is_healthy(row: &WorkloadRow, name: &ServiceName) -> bool {
    row.service(name).is_some_and(|service| service.health == Health::Healthy)
}

/// A change to the merged view. Changes to one workload or service between polls are coalesced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PresenceEvent {
    /// The workload is new in the view.
    Up(WorkloadId),
    /// The workload's row, its gateways or their liveness changed. Certificate changes raise no
    /// event; query them when needed.
    Changed(WorkloadId),
    /// No gateway reports the workload, not even a dead one in its grace period.
    Gone(WorkloadId),
    /// An endpoint of the service was added, removed or changed. At most one event per service per
    /// [`service_interval`](crate::PresenceConfig::service_interval).
    ServiceChanged(ServiceName),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WorkloadEventKind {
    Up,
    Changed,
    Gone,
}

/// Events not yet polled, relative to the last poll.
#[derive(Debug, Default)]
pub(crate) struct PendingEvents {
    workloads: BTreeMap<WorkloadId, WorkloadEventKind>,
    services: BTreeSet<ServiceName>,
    throttle: Option<ServiceEventThrottle>,
}

/// Rate-limits events per service.
#[derive(Debug)]
struct ServiceEventThrottle {
    interval: Duration,
    now: Instant,
    /// Services with an event in the last `interval`, and whether each changed since.
    emitted: BTreeMap<ServiceName, bool>,
    /// When each of them may have its next event, in order.
    deadlines: VecDeque<(Instant, ServiceName)>,
    /// The number of them that changed since.
    pending: usize,
}

impl PendingEvents {
    pub(crate) fn up(&mut self, workload: WorkloadId) {
        // it left and returned between polls
        let kind = if self.workloads.contains_key(&workload) {
            WorkloadEventKind::Changed
        } else {
            WorkloadEventKind::Up
        };
        self.workloads.insert(workload, kind);
    }

    pub(crate) fn changed(&mut self, workload: WorkloadId) {
        self.workloads.entry(workload).or_insert(WorkloadEventKind::Changed);
    }

    pub(crate) fn gone(&mut self, workload: WorkloadId) {
        if self.workloads.insert(workload, WorkloadEventKind::Gone) == Some(WorkloadEventKind::Up) {
            // its `Up` event was never polled
            self.workloads.remove(&workload);
        }
    }

    pub(crate) fn service(&mut self, name: &ServiceName) {
        if let Some(throttle) = &mut self.throttle
            && let Some(again) = throttle.emitted.get_mut(name)
        {
            throttle.pending += usize::from(!std::mem::replace(again, true));
        } else if !self.services.contains(name) {
            self.services.insert(name.clone());
        }
    }

    /// Limits each service to one event per `interval`.
    pub(crate) fn throttle(&mut self, interval: Duration, now: Instant) {
        let emitted = BTreeMap::new();
        let deadlines = VecDeque::new();
        self.throttle = (!interval.is_zero()).then_some(ServiceEventThrottle {
            interval,
            now,
            emitted,
            deadlines,
            pending: 0,
        });
    }

    /// Advances the clock and releases the service events that are due.
    pub(crate) fn advance(&mut self, now: Instant) {
        let Some(throttle) = &mut self.throttle else { return };
        throttle.now = now;
        while let Some((_, name)) = throttle.deadlines.pop_front_if(|(due, _)| *due <= now) {
            if throttle.emitted.remove(&name) == Some(true) {
                throttle.pending -= 1;
                self.services.insert(name);
            }
        }
    }

    /// When to call [`Self::advance`].
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let throttle = self.throttle.as_ref().filter(|throttle| throttle.pending > 0)?;
        throttle.deadlines.front().map(|(due, _)| *due)
    }

    pub(crate) fn poll(&mut self) -> Option<PresenceEvent> {
        match self.workloads.pop_first() {
            Some((workload, WorkloadEventKind::Up)) => Some(PresenceEvent::Up(workload)),
            Some((workload, WorkloadEventKind::Changed)) => Some(PresenceEvent::Changed(workload)),
            Some((workload, WorkloadEventKind::Gone)) => Some(PresenceEvent::Gone(workload)),
            None => self.poll_service().map(PresenceEvent::ServiceChanged),
        }
    }

    fn poll_service(&mut self) -> Option<ServiceName> {
        let name = self.services.pop_first()?;
        if let Some(throttle) = &mut self.throttle {
            throttle.emitted.insert(name.clone(), false);
            throttle.deadlines.push_back((throttle.now + throttle.interval, name.clone()));
        }
        Some(name)
    }
}
