//! The lead changes hands, on purpose. openraft has no such thing; this is made of what it has.
//!
//! The leader takes nothing more, lets a voter catch up with the last of its log, and falls silent. Once its lease has run
//! out at every voter, it asks the one that it chose to stand for election, which wins: it has the whole log. If anything
//! goes wrong the leader speaks again, or the voters elect another one, as if it had died.

use super::Registry;
use super::leader_requests::POLL_INTERVAL;
use crate::RaftCallError;
use crate::message::{LeaderError, encode, refused};
use crate::propose::ProposeError;
use causeway_model::NodeId;
use causeway_wire::peer::RegistryMethod;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How much longer than the lease a leader stays silent: what it said last may still be on the way.
const LEASE_MARGIN: Duration = Duration::from_millis(30);
/// How long the lead may take to change hands.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(950);

/// The leader's silence, which ends with this value.
struct TransferGuard<'a> {
    registry: &'a Registry,
}

impl<'a> TransferGuard<'a> {
    fn new(registry: &'a Registry) -> Self {
        registry.inner.transferring.store(true, Ordering::SeqCst);
        registry.inner.raft.runtime_config().heartbeat(false);
        Self { registry }
    }
}

impl Drop for TransferGuard<'_> {
    fn drop(&mut self) {
        self.registry.inner.raft.runtime_config().heartbeat(true);
        self.registry.inner.transferring.store(false, Ordering::SeqCst);
    }
}

impl Registry {
    /// Hands the lead to another voter if this node has it, within a second; else does nothing. Changes that are proposed
    /// meanwhile wait for the new leader.
    ///
    /// # Errors
    /// No other voter answers and has caught up, or nobody took over in time: then this node goes on leading.
    pub async fn transfer_leadership(&self) -> Result<(), ProposeError> {
        let deadline = Instant::now() + TRANSFER_TIMEOUT;
        let late = || ProposeError::Timeout { cause: "another change of the group took too long".to_owned() };
        let _one = timeout_at(deadline, self.inner.membership_lock.lock()).await.map_err(|_| late())?;
        if !self.is_leader() {
            return Ok(());
        }
        match self.transfer_to(&self.voters(), deadline).await {
            Ok(()) | Err(LeaderError::NotLeader) => Ok(()),
            Err(LeaderError::Error(error)) => Err(error),
        }
    }

    fn is_leader(&self) -> bool {
        self.inner.raft.metrics().borrow().state.is_leader()
    }

    /// Hands over to the best of `to`.
    pub(super) async fn transfer_to(
        &self,
        to: &BTreeSet<NodeId>,
        deadline: Instant,
    ) -> Result<(), LeaderError> {
        let deadline = deadline.min(Instant::now() + TRANSFER_TIMEOUT);
        let best_successor = self.wait_for_successor(to).await?;
        let _guard = TransferGuard::new(self);
        let mut metrics = self.inner.raft.metrics();
        loop {
            let index = timeout_at(deadline, self.wait_caught_up(best_successor))
                .await
                .map_err(|_| timeout_error(best_successor))?;
            sleep(self.inner.timing.election_max + LEASE_MARGIN).await;
            // what was on its way into the log when the silence began
            if metrics.borrow().last_log_index == index {
                break;
            }
        }
        tracing::info!(to = %best_successor, "hands over the registry's lead");
        loop {
            let asked = self.request_election(best_successor, deadline).await;
            let me = self.inner.node.0;
            let step = deadline.min(Instant::now() + self.inner.timing.election_min);
            let other =
                metrics.wait_for(|metrics| metrics.current_leader.is_some_and(|is_leader| is_leader != me));
            match timeout_at(step, other).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(_)) => return Err(ProposeError::failed(self.stop_cause()).into()),
                Err(_) if Instant::now() < deadline => tracing::debug!(?asked, "asks again"),
                Err(_) => return Err(timeout_error(best_successor).into()),
            }
        }
    }

    /// The best of `to`; a leader that is new has yet to hear from them.
    async fn wait_for_successor(&self, to: &BTreeSet<NodeId>) -> Result<NodeId, ProposeError> {
        let give_up = Instant::now() + self.inner.timing.heartbeat * 3;
        loop {
            match self.best_successor(to) {
                Some(best_successor) => return Ok(best_successor),
                None if Instant::now() < give_up => sleep(POLL_INTERVAL).await,
                None => {
                    let cause = "no other voter answers and has caught up: there is nobody to hand over to";
                    return Err(ProposeError::membership(cause));
                }
            }
        }
    }

    /// Which of `to` is best to lead.
    fn best_successor(&self, to: &BTreeSet<NodeId>) -> Option<NodeId> {
        let behind = self.replication_lag();
        let voters = self.voters();
        let eligible = to
            .iter()
            .copied()
            .filter(|&node| node != self.inner.node && voters.contains(&node) && self.is_caught_up(node));
        let draining = |node| self.catalog().is_draining(node);
        eligible.min_by_key(|&node| (draining(node), behind.get(&node).copied().flatten(), node))
    }

    /// Waits until `node` has the whole log, and returns its last index.
    async fn wait_caught_up(&self, node: NodeId) -> Option<u64> {
        let mut metrics = self.inner.raft.metrics();
        let done = metrics.wait_for(|metrics| {
            let matched =
                metrics.replication.as_ref().and_then(|members| members.get(&node.0).copied().flatten());
            matched.map(|id| id.index) == metrics.last_log_index || !metrics.state.is_leader()
        });
        done.await.ok().and_then(|metrics| metrics.last_log_index)
    }

    async fn request_election(&self, best_successor: NodeId, deadline: Instant) -> Result<(), RaftCallError> {
        let left = deadline.saturating_duration_since(Instant::now()).min(self.inner.timing.election_min);
        let call = self.inner.peers.call(best_successor, RegistryMethod::Elect, encode(&())?, left);
        timeout(left, call).await.unwrap_or(Err(RaftCallError::Timeout)).map(drop)
    }

    /// Stands for election at the wish of the leader.
    pub(super) async fn handle_elect(&self, from: NodeId) -> Result<(), RaftCallError> {
        let metrics = self.inner.raft.metrics();
        let leader = metrics.borrow().current_leader;
        if leader != Some(from.0) {
            return Err(refused(
                "not-the-leader",
                &format!("node {from} does not lead and cannot hand over"),
            ));
        }
        self.inner.raft.trigger().elect().await.map_err(|_| self.stopped_error())
    }
}

fn timeout_error(successor: NodeId) -> ProposeError {
    ProposeError::Timeout { cause: format!("gateway {successor} did not take over the lead in time") }
}
