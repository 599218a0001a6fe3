//! The tracker's inputs and outputs for exchanging tables with siblings.

use super::PresenceTracker;
use super::outbox::RequestedRows;
use super::replica::RowBudget;
use super::sibling::PresenceSibling;
use super::withdrawals::WithdrawalCause;
use crate::view::PresenceView;
use crate::{Incarnation, PresenceMessage, PresenceMessageError, RowChange, RowError, WorkloadRow};
use causeway_model::{NodeId, WorkloadId};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Instant;

impl PresenceTracker {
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
    /// only that sibling's rows, the detached ones that they replace, and those of dead gateways.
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
            let draining = draining_workloads(&message);
            let withdrawn = withdrawn_workloads(&message, from, &self.view);
            let requested = peer.handle_message(now, message, budget, &self.config, &mut self.view);
            self.counters.requests += u64::from(requested);
            self.counters.refused_rows += peer.replica.take_refused();
            self.counters.bad_rows += peer.replica.take_bad();
            for workload in draining {
                self.drop_outdated_row(workload);
                self.view.remove_dead_rows(workload);
            }
            for workload in withdrawn {
                self.record_withdrawal(from, workload, WithdrawalCause::Silence);
            }
        } else {
            self.counters.fenced_messages += 1;
        }
        Ok(())
    }

    /// Removes the row of a sidecar that has moved to other gateways, and is draining there. They
    /// get its deregistration, after which this row would show it as healthy until its lease ends.
    pub(super) fn drop_outdated_row(&mut self, workload: WorkloadId) {
        let is_outdated = |own: &Arc<WorkloadRow>| !own.attached && !own.is_draining();
        if self.own.get(workload).is_some_and(is_outdated)
            && self.get(workload).is_some_and(|best| best.row.attached && best.row.is_draining())
        {
            self.leases.end(workload);
            self.withdraw(workload);
        }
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
}

fn draining_workloads(message: &PresenceMessage) -> Vec<WorkloadId> {
    let PresenceMessage::Deltas { changes, .. } = message else { return Vec::new() };
    let draining = changes.iter().filter_map(|change| match change {
        RowChange::Up(row) if row.is_draining() => Some(row.workload),
        _ => None,
    });
    draining.collect()
}

/// The workloads that `message` removes although they have not moved away from its sender.
fn withdrawn_workloads(
    message: &PresenceMessage,
    sender: NodeId,
    view: &PresenceView,
) -> Vec<WorkloadId> {
    let PresenceMessage::Deltas { changes, .. } = message else { return Vec::new() };
    let removed = changes.iter().filter_map(|change| match change {
        RowChange::Gone { workload, .. } => Some(*workload),
        RowChange::Up(_) => None,
    });
    removed.filter(|&id| view.row_from(sender, id).is_some_and(|row| row.attached)).collect()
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
