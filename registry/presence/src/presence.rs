//! The presence state machine: inputs, outputs and timers.

mod query;
#[cfg(test)]
mod tests;

use crate::lease::LeaseTable;
use crate::local_table::LocalTable;
use crate::outbox::RequestedRows;
use crate::replica::RowBudget;
use crate::sibling::PresenceSibling;
use crate::view::PresenceView;
use crate::{
    Incarnation, PresenceConfig, PresenceCounters, PresenceEvent, PresenceMessage,
    PresenceMessageError, RowError, WorkloadRow,
};
use causeway_model::{Health, NodeId, ServiceName, WorkloadId};
use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::time::Instant;

/// The presence state of one gateway.
///
/// Call `handle_*` as events occur. Then drain [`poll_transmit`](Self::poll_transmit) and
/// [`poll_event`](Self::poll_event), and call [`handle_timeout`](Self::handle_timeout) at the time
/// returned by [`poll_timeout`](Self::poll_timeout), which can change with every input. Times must
/// not go backward.
///
/// Messages to a sibling should arrive in order, as on one stream. Loss, duplication and reordering
/// are repaired within about two seconds.
#[derive(Debug)]
pub struct PresenceTracker {
    node: NodeId,
    config: PresenceConfig,
    own: LocalTable,
    leases: LeaseTable,
    /// Local workloads whose leases expired while their control connections stayed open. They count
    /// as gone until they are seen again, as after a stopped process or paused machine resumes.
    lapsed: HashMap<WorkloadId, WorkloadRow>,
    peers: BTreeMap<NodeId, PresenceSibling>,
    view: PresenceView,
    counters: PresenceCounters,
    /// The latest time passed in.
    now: Instant,
    /// When leases were last extended because this process stalled.
    stalled: Option<Instant>,
    /// Whether this gateway sees so few siblings that it is the one cut off.
    isolated: bool,
    /// The round-robin position, so that a busy sibling does not starve the others.
    last_polled: NodeId,
}

impl PresenceTracker {
    /// Creates the tracker for the gateway `node`. `incarnation` must exceed that of all earlier
    /// processes of the node.
    pub fn new(
        node: NodeId,
        incarnation: Incarnation,
        config: PresenceConfig,
        now: Instant,
    ) -> Self {
        let mut view = PresenceView::new(node);
        view.events.throttle(config.service_interval, now);
        Self {
            node,
            own: LocalTable::new(incarnation, &config),
            leases: LeaseTable::new(config.lease, now),
            lapsed: HashMap::new(),
            peers: BTreeMap::new(),
            view,
            counters: PresenceCounters::default(),
            now,
            stalled: None,
            isolated: false,
            last_polled: node,
            config,
        }
    }

    fn advance_clock(&mut self, now: Instant) {
        self.now = self.now.max(now);
        self.view.events.advance(self.now);
    }

    /// Registers or updates a local workload. Sets the row's `seq` and `attached`, and keeps the
    /// workload's known keys.
    ///
    /// # Errors
    /// The row is invalid, this gateway is at its workload limit, or the workload ID belongs to
    /// another identity, which prevents hijacking another workload's traffic. Nothing changes on
    /// error.
    pub fn handle_attach(&mut self, now: Instant, mut row: WorkloadRow) -> Result<(), RowError> {
        self.advance_clock(now);
        row.check()?;
        let (workload, limit) = (row.workload, self.config.max_rows_per_gateway);
        if self.own.get(workload).is_none() && self.own.len() >= limit {
            return Err(RowError::TooManyRows { workload, limit });
        }
        let own_differs = self.own.get(workload).is_some_and(|own| own.identity != row.identity);
        if own_differs || self.view.belongs_to_another(workload, &row.identity) {
            return Err(RowError::TakenId { workload, identity: row.identity });
        }
        // include keys from lost gateways: peers check an old connection against its original key
        for known in self.own.get(workload).into_iter().chain(self.view.rows_of(workload)) {
            row.keep_keys_of(known);
        }
        self.lapsed.remove(&workload);
        self.leases.grant(now, workload);
        self.update(WorkloadRow { attached: true, ..row });
        Ok(())
    }

    /// Records a probe or control message from a workload. Takes constant time unless it restores a
    /// lapsed workload. Ignored if the workload is not attached here.
    pub fn handle_seen(&mut self, now: Instant, workload: WorkloadId) {
        if !self.leases.renew(now, workload) {
            self.restore_lapsed(now, workload);
        }
    }

    /// Restores a workload whose lease expired while its control connection stayed open.
    fn restore_lapsed(&mut self, now: Instant, workload: WorkloadId) {
        let Some(row) = self.lapsed.remove(&workload) else { return };
        self.advance_clock(now);
        let has_capacity = self.own.len() < self.config.max_rows_per_gateway;
        if has_capacity && !self.view.belongs_to_another(workload, &row.identity) {
            self.leases.grant(now, workload);
            self.update(row);
        }
    }

    /// Removes a local workload immediately when it deregisters.
    pub fn handle_deregister(&mut self, now: Instant, workload: WorkloadId) {
        self.advance_clock(now);
        self.lapsed.remove(&workload);
        self.leases.end(workload);
        self.withdraw(workload);
        // deregistration overrides older rows from dead siblings
        for peer in self.peers.values_mut() {
            if self.isolated {
                peer.hold_rows_early(now, &self.config, &mut self.view);
            }
            peer.drop_orphan(workload, &mut self.view);
        }
    }

    /// Records that a local workload lost its last control connection. Its row stays while probes
    /// renew the lease.
    pub fn handle_detach(&mut self, now: Instant, workload: WorkloadId) {
        self.advance_clock(now);
        self.lapsed.remove(&workload);
        if let Some(row) = self.own.get(workload) {
            self.update(WorkloadRow { attached: false, ..WorkloadRow::clone(row) });
        }
    }

    /// Updates a local workload's health for one service. Ignored if it is not attached or does not
    /// serve it.
    pub fn handle_health(
        &mut self,
        now: Instant,
        workload: WorkloadId,
        service: &ServiceName,
        health: Health,
    ) {
        self.advance_clock(now);
        self.handle_seen(now, workload);
        let Some(row) = self.own.get(workload) else { return };
        let mut row = WorkloadRow::clone(row);
        if let Some(served) = row.services.iter_mut().find(|served| served.name == *service) {
            served.health = health;
            self.update(row);
        }
    }

    /// Records the key of a local workload's renewed SVID. Ignored if it is not attached or the key
    /// is unchanged.
    pub fn handle_renewed(&mut self, now: Instant, workload: WorkloadId, key: [u8; 32]) {
        self.advance_clock(now);
        if let Some(row) = self.own.get(workload).filter(|row| row.svid_key != key) {
            let mut row = WorkloadRow::clone(row);
            row.renew(key);
            self.update(row);
        }
    }

    fn update(&mut self, mut row: WorkloadRow) {
        self.view.names.intern(&mut row);
        if let Some(row) = self.own.put(row) {
            self.view.put(self.node, row, true);
        }
    }

    fn withdraw(&mut self, workload: WorkloadId) {
        if self.own.remove(workload) {
            self.view.remove(self.node, workload);
        }
    }

    /// Records a new or replacement connection to a sibling. A node's messages are accepted only
    /// after this call.
    pub fn handle_peer_up(&mut self, now: Instant, node: NodeId) {
        self.advance_clock(now);
        if node != self.node {
            let peer = self.peers.entry(node).or_insert_with(|| PresenceSibling::new(node));
            peer.connected(now, &self.own, &self.config);
        }
    }

    /// Records a lost connection to a sibling. The sibling stays alive until it times out.
    pub fn handle_peer_down(&mut self, now: Instant, node: NodeId) {
        self.advance_clock(now);
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.disconnected();
        }
    }

    /// Records that a sibling was removed from the cluster. Its messages are rejected, and its rows
    /// stay for the dead-gateway grace period.
    pub fn handle_peer_removed(&mut self, now: Instant, node: NodeId) {
        self.advance_clock(now);
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.removed(now, &mut self.view);
        }
        self.peers.retain(|_, peer| !peer.is_removable());
    }

    /// Handles a message from the sibling `from`, as authenticated by the transport. It can affect
    /// only that sibling's rows.
    ///
    /// # Errors
    /// The message was rejected and counted; nothing else changed.
    pub fn handle_message(
        &mut self,
        now: Instant,
        from: NodeId,
        message: PresenceMessage,
    ) -> Result<(), PresenceMessageError> {
        self.advance_clock(now);
        let budget = self.row_budget();
        let Some(peer) = self.peers.get_mut(&from).filter(|peer| peer.is_member()) else {
            self.counters.rejected_messages += 1;
            return Err(PresenceMessageError::NotASibling { node: from });
        };
        message.check().inspect_err(|_| self.counters.rejected_messages += 1)?;
        let Some(incarnation) = sender_incarnation(&message) else {
            if let PresenceMessage::SnapshotRequest { incarnation, have, full } = message {
                let rows = if full { RequestedRows::All } else { RequestedRows::Missing };
                peer.handle_request(now, incarnation, have, rows, &self.own, &self.config);
            }
            return Ok(());
        };
        if peer.handle_incarnation(now, incarnation, &self.config, &mut self.view) {
            let requested = peer.handle_message(now, message, budget, &self.config, &mut self.view);
            self.counters.requests += u64::from(requested);
            self.counters.refused_rows += peer.replica.take_refused();
            self.counters.bad_rows += peer.replica.take_bad();
        } else {
            self.counters.fenced_messages += 1;
        }
        Ok(())
    }

    /// Returns, once, the error for the first invalid row from the sibling's incarnation. Other
    /// rows are still accepted, so invalid ones would otherwise go unnoticed.
    pub fn take_bad_row(&mut self, node: NodeId) -> Option<RowError> {
        self.peers.get_mut(&node)?.replica.take_first_bad()
    }

    fn row_budget(&self) -> RowBudget {
        let held: usize = self.peers.values().map(|peer| peer.replica.len()).sum();
        let remaining = self.config.max_rows.saturating_sub(held);
        RowBudget { per_gateway: self.config.max_rows_per_gateway, remaining }
    }

    /// Handles expired timers.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.compensate_stall(now);
        self.advance_clock(now);
        while let Some(workload) = self.leases.expire(now) {
            self.counters.expired_leases += 1;
            if let Some(row) = self.own.get(workload).filter(|row| row.attached) {
                self.lapsed.insert(workload, WorkloadRow::clone(row));
            }
            self.withdraw(workload);
            self.peers.values_mut().for_each(|peer| {
                if peer.died_before_lease(now, &self.config) {
                    if self.isolated {
                        peer.hold_rows_early(now, &self.config, &mut self.view);
                    }
                    peer.drop_orphan(workload, &mut self.view);
                }
            });
        }
        self.update_isolation(now);
        for peer in self.peers.values_mut() {
            peer.handle_timeout(now, self.isolated, &self.config, &mut self.view);
        }
        self.peers.retain(|_, peer| !peer.is_removable());
    }

    /// A gateway that sees at most half of a cluster of three or more, counting itself, is
    /// isolated. It keeps its siblings' last rows instead of declaring their workloads gone. With
    /// two gateways, neither can tell.
    fn update_isolation(&mut self, now: Instant) {
        let members = self.peers.values().filter(|peer| peer.is_member());
        let (all, alive) = members
            .fold((1, 1), |(all, alive), peer| (all + 1, alive + usize::from(peer.is_alive())));
        let isolated = all > 2 && 2 * alive <= all;
        if self.isolated && !isolated {
            self.peers.values_mut().for_each(|peer| peer.begin_grace(now, &self.config));
        }
        self.isolated = isolated;
    }

    /// While this process is stalled (stopped, starved or paused), probes wait unread. Treating
    /// that as idle time would expire all local workloads at once.
    fn compensate_stall(&mut self, now: Instant) {
        let late = self.poll_timeout().is_some_and(|due| due + self.config.stall_threshold < now);
        let recent =
            self.stalled.is_some_and(|stalled| now < stalled + self.config.dead_gateway_grace);
        if late && !recent {
            self.stalled = Some(now);
            self.counters.stalls += 1;
            self.leases.extend_all(now);
            self.peers.values_mut().for_each(|peer| peer.reset_last_seen(now));
        }
    }

    /// When to call [`handle_timeout`](Self::handle_timeout); `None` if no timer is pending.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let peers = self
            .peers
            .values()
            .filter_map(|peer| peer.next_timeout(self.now, &self.own, &self.config));
        peers.chain(self.leases.next_deadline()).chain(self.view.events.next_deadline()).min()
    }

    /// The next message and its destination. Messages are built on demand, so poll only when able
    /// to send; see [`poll_transmit_to`](Self::poll_transmit_to).
    pub fn poll_transmit(&mut self) -> Option<(NodeId, PresenceMessage)> {
        let later = (Bound::Excluded(self.last_polled), Bound::Unbounded);
        for range in [later, (Bound::Unbounded, Bound::Included(self.last_polled))] {
            for (&node, peer) in self.peers.range_mut(range) {
                if let Some(message) = peer.poll(self.now, &self.own, &self.config) {
                    self.last_polled = node;
                    return Some((node, message));
                }
            }
        }
        None
    }

    /// The next message for one sibling, for callers with per-sibling queues. Skip a sibling whose
    /// queue is full; it later gets only the latest changes.
    pub fn poll_transmit_to(&mut self, node: NodeId) -> Option<PresenceMessage> {
        self.peers.get_mut(&node)?.poll(self.now, &self.own, &self.config)
    }

    /// The next change to the merged view. Workload events precede service events.
    pub fn poll_event(&mut self) -> Option<PresenceEvent> {
        self.view.events.poll()
    }
}

/// The sender's incarnation; `None` for a request, which names the receiver's.
fn sender_incarnation(message: &PresenceMessage) -> Option<Incarnation> {
    match message {
        PresenceMessage::Hello { incarnation, .. }
        | PresenceMessage::Deltas { incarnation, .. }
        | PresenceMessage::Digest { incarnation, .. }
        | PresenceMessage::Snapshot { incarnation, .. }
        | PresenceMessage::Heartbeat { incarnation, .. } => Some(*incarnation),
        PresenceMessage::SnapshotRequest { .. } => None,
    }
}
