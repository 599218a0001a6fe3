//! Leadership transfer: chooses a successor, and lets openraft hand over to it.
//!
//! If the successor does not take over, the voters elect a leader as if this one had died.

use super::Registry;
use super::elections::ElectionPauseGuard;
use super::leader_requests::POLL_INTERVAL;
use crate::propose::ProposeError;
use causeway_model::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Timeout for a leadership transfer, in addition to the lease.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(650);

impl Registry {
    /// Gives the successor of `leader` time to win. Storing the votes can take longer than an
    /// election timeout on a busy host, and another election would discard them.
    pub(super) fn pause_elections(&self, leader: NodeId) {
        if self.metrics().current_leader != Some(leader.0) {
            return;
        }
        let guard = ElectionPauseGuard::new(self);
        let until = Instant::now() + TRANSFER_TIMEOUT;
        tokio::spawn(async move {
            let _ = timeout_at(until, guard.0.wait_for_other_leader(leader)).await;
            drop(guard);
        });
    }

    /// Transfers leadership to another voter within a second by default. Does nothing unless this
    /// node is the leader. Concurrent changes wait for the new leader.
    ///
    /// # Errors
    /// No other voter is responsive and caught up, or none took over in time.
    pub async fn transfer_leadership(&self) -> Result<(), ProposeError> {
        let deadline = Instant::now() + self.inner.timing.election_max + TRANSFER_TIMEOUT;
        let _one = self.lock_membership(deadline).await?;
        if !self.is_leader() {
            return Ok(());
        }
        self.transfer_to(&self.voters(), deadline).await
    }

    /// Transfers leadership to the best voter in `to`.
    pub(super) async fn transfer_to(
        &self,
        to: &BTreeSet<NodeId>,
        deadline: Instant,
    ) -> Result<(), ProposeError> {
        let deadline =
            deadline.min(Instant::now() + self.inner.timing.election_max + TRANSFER_TIMEOUT);
        let successor = match self.wait_for_successor(to).await {
            Err(_) if !self.is_leader() => return Ok(()),
            successor => successor?,
        };
        timeout_at(deadline, self.hand_over(successor)).await.map_err(|_| {
            ProposeError::timeout(format!(
                "gateway {successor} did not take over leadership in time"
            ))
        })?
    }

    async fn hand_over(&self, successor: NodeId) -> Result<(), ProposeError> {
        // changes in flight finish first, so that their outcome is known
        let _no_writes = self.inner.write_gate.write().await;
        // openraft cannot cancel a transfer, so start it only once the successor has the whole log
        self.wait_for(|metrics| {
            let matched = metrics.replication.as_ref().and_then(|all| *all.get(&successor.0)?);
            matched.map(|id| id.index) == metrics.last_log_index || !metrics.state.is_leader()
        })
        .await?;
        tracing::info!(to = %successor, "transferring registry leadership");
        let _guard = ElectionPauseGuard::new(self);
        let started = self.inner.raft.trigger().transfer_leader(successor.0).await;
        started.map_err(|_| ProposeError::failed(self.stop_cause()))?;
        self.wait_for_other_leader(self.inner.node).await
    }

    /// Waits briefly for a successor in `to`, because a new leader has no responses yet.
    async fn wait_for_successor(&self, to: &BTreeSet<NodeId>) -> Result<NodeId, ProposeError> {
        let give_up = Instant::now() + self.inner.timing.heartbeat * 3;
        loop {
            match self.best_successor(to) {
                Some(best_successor) => return Ok(best_successor),
                None if Instant::now() < give_up => sleep(POLL_INTERVAL).await,
                None => {
                    let cause =
                        "cannot transfer leadership: no other voter is responsive and caught up";
                    return Err(ProposeError::membership(cause));
                }
            }
        }
    }

    /// The best successor in `to`.
    fn best_successor(&self, to: &BTreeSet<NodeId>) -> Option<NodeId> {
        let behind = self.replication_lag();
        let voters = self.voters();
        let eligible = to.iter().copied().filter(|&node| {
            node != self.inner.node && voters.contains(&node) && self.is_caught_up(node)
        });
        let draining = |node| self.catalog().is_draining(node);
        eligible.min_by_key(|&node| (draining(node), behind.get(&node).copied().flatten(), node))
    }
}
