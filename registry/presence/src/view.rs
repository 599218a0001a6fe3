//! The merged view of all gateways' tables, indexed by service.

use crate::WorkloadRow;
use crate::event::PendingEvents;
use crate::interner::NameInterner;
use causeway_model::{Health, NodeId, ServiceName, SpiffeId, WorkloadId};
use std::collections::BTreeMap;
use std::sync::Arc;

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

    /// Marks the row of `node` for `workload` as coming from a live gateway, or from a dead one in
    /// its grace period.
    pub(crate) fn set_live(&mut self, node: NodeId, workload: WorkloadId, live: bool) {
        self.edit(workload, |gateway_rows| {
            gateway_rows
                .iter_mut()
                .filter(|entry| entry.node == node)
                .for_each(|entry| entry.live = live);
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
        let members = self.services.entry(name.clone()).or_default();
        members.rows.insert(row.workload, row.clone());
        members.healthy += usize::from(is_healthy(row, name));
        self.events.service(name);
    }

    fn remove_endpoint(&mut self, name: &ServiceName, row: &WorkloadRow) {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PresenceEvent;
    use crate::row::tests::row;

    fn events(view: &mut PresenceView) -> Vec<PresenceEvent> {
        std::iter::from_fn(|| view.events.poll()).collect()
    }

    fn shared(workload: u64, services: &[&str], attached: bool) -> Arc<WorkloadRow> {
        Arc::new(WorkloadRow { attached, ..row(workload, services) })
    }

    fn changed(name: &str) -> PresenceEvent {
        PresenceEvent::ServiceChanged(name.parse().unwrap())
    }

    #[test]
    fn a_workload_on_two_gateways_is_one_endpoint_until_both_drop_it() {
        let (mut view, w) = (PresenceView::new(NodeId(2)), WorkloadId(1));
        view.put(NodeId(1), shared(1, &["a.b"], true), true);
        assert_eq!(events(&mut view), [PresenceEvent::Up(w), changed("a.b")]);
        view.put(NodeId(2), shared(1, &["a.b"], true), true);
        assert_eq!(events(&mut view), [PresenceEvent::Changed(w)]);
        assert_eq!(view.counts(&"a.b".parse().unwrap()), (1, 1));
        view.remove(NodeId(1), w);
        assert_eq!(events(&mut view), [PresenceEvent::Changed(w)]);
        view.remove(NodeId(2), w);
        assert_eq!(events(&mut view), [PresenceEvent::Gone(w), changed("a.b")]);
        assert!(view.entries.is_empty() && view.services.is_empty());
    }

    #[test]
    fn gateways_are_ranked_by_live_then_attached_then_local() {
        let (mut view, w) = (PresenceView::new(NodeId(1)), WorkloadId(1));
        view.put(NodeId(1), shared(1, &[], false), true);
        view.put(NodeId(2), shared(1, &[], true), false);
        view.put(NodeId(3), shared(1, &[], true), true);
        assert_eq!(view.get(w).unwrap().gateways, [NodeId(3), NodeId(1)]);
        assert_eq!(view.gateway_of(w), Some(NodeId(1)));
        assert_eq!(view.other_gateway_of(w), Some(NodeId(3)));
        view.set_live(NodeId(2), w, true);
        view.set_live(NodeId(1), w, false);
        assert_eq!(view.gateway_of(w), Some(NodeId(2)));
        view.set_live(NodeId(2), w, false);
        view.set_live(NodeId(3), w, false);
        assert!(!view.is_known_elsewhere(w) && view.other_gateway_of(w).is_some());
        let grace = view.get(w).unwrap();
        assert!(!grace.alive && grace.gateways.is_empty());
        assert_eq!(view.gateway_of(w), None);
    }

    #[test]
    fn the_loss_of_the_only_other_path_is_reported_although_it_is_idle() {
        let (mut view, w) = (PresenceView::new(NodeId(1)), WorkloadId(1));
        view.put(NodeId(1), shared(1, &[], true), true);
        view.put(NodeId(2), shared(1, &[], true), false);
        events(&mut view);
        assert_eq!(view.other_gateway_of(w), Some(NodeId(2)));
        view.remove(NodeId(2), w);
        assert_eq!(events(&mut view), [PresenceEvent::Changed(w)]);
        assert_eq!(view.other_gateway_of(w), None);
    }

    #[test]
    fn only_the_service_whose_endpoint_changed_is_reported() {
        let mut view = PresenceView::new(NodeId(1));
        view.put(NodeId(1), shared(1, &["a.b", "c.d"], true), true);
        events(&mut view);
        let mut sick = row(1, &["a.b", "c.d", "e.f"]);
        sick.services[1].health = Health::Unhealthy;
        view.put(NodeId(1), Arc::new(sick), true);
        assert_eq!(
            events(&mut view),
            [PresenceEvent::Changed(WorkloadId(1)), changed("c.d"), changed("e.f")]
        );
        let counts = |name: &str| view.counts(&name.parse().unwrap());
        assert_eq!((counts("a.b"), counts("c.d"), counts("e.f")), ((1, 1), (0, 1), (1, 1)));
        assert_eq!(view.endpoints(&"c.d".parse().unwrap()).count(), 1);
    }
}
