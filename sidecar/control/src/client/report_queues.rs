//! The queues through which sessions receive traffic reports to send.

use causeway_model::NodeId;
use causeway_wire::control::ToGateway;
use tokio::sync::{mpsc, watch};

/// Capacity of a session's queue: both parts of a report and of the last one, and a status.
pub(super) const QUEUED_REPORTS: usize = 5;

type SessionQueues = Vec<(NodeId, mpsc::Sender<ToGateway>)>;

/// The queues of the sessions that accept reports, the oldest session first.
#[derive(Debug, Default)]
pub(super) struct ReportQueues(watch::Sender<SessionQueues>);

impl ReportQueues {
    pub(super) fn add(&self, node: NodeId, queue: mpsc::Sender<ToGateway>) {
        self.0.send_modify(|queues| queues.push((node, queue)));
    }

    pub(super) fn remove(&self, node: NodeId) {
        self.0.send_if_modified(|queues| {
            let at = queues.iter().position(|(known, _)| *known == node);
            at.map(|at| queues.remove(at)).is_some()
        });
    }

    /// Changes when a session is added or removed.
    pub(super) fn changes(&self) -> watch::Receiver<SessionQueues> {
        self.0.subscribe()
    }

    /// Reserves a place in the first queue that has room and whose gateway `is_usable`.
    pub(super) fn reserve(
        &self,
        is_usable: impl Fn(NodeId) -> bool,
    ) -> Option<mpsc::OwnedPermit<ToGateway>> {
        let queues = self.0.borrow();
        let mut usable = queues.iter().filter(|(node, _)| is_usable(*node));
        usable.find_map(|(_, queue)| queue.clone().try_reserve_owned().ok())
    }
}
