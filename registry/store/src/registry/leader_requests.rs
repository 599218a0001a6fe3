//! Executes requests on the leader: locally, or by forwarding them.

use super::Registry;
use super::leadership_check::CONFIRM_TIMEOUT;
use crate::call_error::RaftCallError;
use crate::message::{LeaderError, LeaderReply, LeaderRequest, MAX_COMMAND_LEN, decode};
use crate::network::ping;
use crate::propose::{CommittedChange, ProposeError};
use crate::raft::ApplyResult;
use causeway_catalog::Command;
use causeway_model::{NodeId, ReasonCode, Revision};
use causeway_wire::codec::to_vec_unlimited;
use futures_util::future::join_all;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Interval between checks for a leader.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Timeout for checking that a node responds.
const PING_TIMEOUT: Duration = Duration::from_millis(250);

impl Registry {
    /// Executes `request` on the leader, waiting up to one election for there to be one.
    pub(super) async fn execute_on_leader(
        &self,
        request: LeaderRequest,
        within: Duration,
    ) -> Result<LeaderReply, ProposeError> {
        check_size(&request)?;
        let deadline = Instant::now() + within;
        let leader_wait = match request {
            // may include a leadership transfer
            LeaderRequest::Members(_) => within,
            LeaderRequest::Propose(_) | LeaderRequest::ReadIndex => {
                self.inner.timing.leaderless_timeout()
            }
        };
        let give_up =
            Instant::now() + leader_wait.min(within.saturating_sub(CONFIRM_TIMEOUT + PING_TIMEOUT));
        loop {
            let attempt = match self.leader()? {
                Some(node) if node == self.inner.node => {
                    self.execute_as_leader(&request, deadline).await
                }
                Some(node) => self.forward_to_leader(node, &request, deadline).await,
                None => Err(LeaderError::NotLeader),
            };
            match attempt {
                Ok(reply) => return Ok(reply),
                Err(LeaderError::Error(error)) => return Err(error),
                Err(LeaderError::NotLeader) if Instant::now() >= give_up => {
                    return Err(self.no_leader_error().await);
                }
                Err(LeaderError::NotLeader) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// The current leader, as known to this node.
    fn leader(&self) -> Result<Option<NodeId>, ProposeError> {
        let metrics = self.metrics();
        if metrics.running_state.is_err() || self.inner.disk.failure().borrow().is_some() {
            return Err(ProposeError::failed(self.stop_cause()));
        }
        Ok(metrics.current_leader.map(NodeId))
    }

    /// Executes `request` locally as the leader. It is never forwarded.
    pub(super) async fn execute_as_leader(
        &self,
        request: &LeaderRequest,
        deadline: Instant,
    ) -> Result<LeaderReply, LeaderError> {
        if self.inner.write_gate.try_read().is_err() {
            return Err(LeaderError::NotLeader);
        }
        match request {
            LeaderRequest::ReadIndex => {
                self.confirm_leadership(deadline).await.map(LeaderReply::Index)
            }
            LeaderRequest::Propose(command) => {
                self.check_majority(deadline).await?;
                self.check_supported(&command.body, deadline).await?;
                self.write(command, deadline).await.map(LeaderReply::Proposed)
            }
            LeaderRequest::Members(change) => {
                self.confirm_leadership(deadline).await?;
                self.change_members(change, deadline).await.map(|()| LeaderReply::Done)
            }
        }
    }

    pub(super) async fn write(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<CommittedChange, LeaderError> {
        let _in_flight = self.inner.write_gate.try_read().map_err(|_| LeaderError::NotLeader)?;
        let give_up = deadline.min(Instant::now() + CONFIRM_TIMEOUT);
        loop {
            let written = timeout_at(deadline, self.inner.raft.client_write(command.clone())).await;
            let committed = match written {
                Ok(Ok(response)) => to_committed(Revision(response.log_id.index), response.data),
                // nothing was appended
                Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(refusal)))) => {
                    let retry_at = Instant::now() + POLL_INTERVAL;
                    if refusal.reason != ForwardReason::LeaseExpired || retry_at >= give_up {
                        return Err(LeaderError::NotLeader);
                    }
                    // slow voters renew the lease with their next reply
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                Ok(Err(RaftError::APIError(_))) => {
                    Err(ProposeError::timeout("leadership was lost during the change"))
                }
                Ok(Err(RaftError::Fatal(_))) => Err(ProposeError::failed(self.stop_cause())),
                Err(_) => Err(ProposeError::timeout("no majority confirmed it in time")),
            };
            let committed = committed?;
            self.wait_for_members(&command.body, committed.revision, deadline).await;
            return Ok(committed);
        }
    }

    /// Forwards `request` to `leader`.
    async fn forward_to_leader(
        &self,
        leader: NodeId,
        request: &LeaderRequest,
        deadline: Instant,
    ) -> Result<LeaderReply, LeaderError> {
        if let LeaderRequest::Propose(command) = request {
            self.check_leader_supports(leader, &command.body)?;
        }
        // ping an unresponsive leader first, because a lost request would leave the outcome unknown
        let unresponsive = !self.leader_seen_recently(leader);
        let limit = PING_TIMEOUT.max(self.inner.timing.election_min);
        if unresponsive && !ping(&*self.inner.peers, leader, limit).await {
            return Err(LeaderError::NotLeader);
        }
        let body = request.encode().map_err(|error| ProposeError::failed(error.to_string()))?;
        let left = deadline.saturating_duration_since(Instant::now());
        let call = timeout(left, self.inner.peers.call(leader, request.method(), body, left));
        let reply = tokio::select! {
            biased;
            reply = call => reply.unwrap_or(Err(RaftCallError::Timeout)),
            () = self.wait_leader_replaced(leader) => Err(RaftCallError::Timeout),
        };
        match reply {
            Ok(reply) => decode::<Result<LeaderReply, LeaderError>>(&reply)
                .map_err(|error| ProposeError::failed(error.to_string()))?,
            Err(RaftCallError::Unreachable(_)) => Err(LeaderError::NotLeader),
            Err(RaftCallError::Timeout) if request.is_idempotent() => Err(LeaderError::NotLeader),
            Err(RaftCallError::Timeout) => Err(ProposeError::Timeout {
                cause: format!("the leader, node {leader}, did not respond"),
            }
            .into()),
            // refused before anything was done
            Err(RaftCallError::Refused { reason, .. }) if reason == ReasonCode::RegistryStopped => {
                Err(LeaderError::NotLeader)
            }
            Err(error) => Err(ProposeError::failed(format!("node {leader}: {error}")).into()),
        }
    }

    /// Waits until another node is the leader and `leader` has had time to reply.
    async fn wait_leader_replaced(&self, leader: NodeId) {
        match self.wait_for_other_leader(leader).await {
            Ok(()) => sleep(self.inner.timing.heartbeat).await,
            // the engine stopped; the call has its own timeout
            Err(_) => std::future::pending().await,
        }
    }

    /// Whether `leader` was seen recently enough to skip the ping.
    pub(crate) fn leader_seen_recently(&self, leader: NodeId) -> bool {
        self.leader_seen_within(leader, self.inner.timing.heartbeat_timeout())
    }

    /// Builds the no-leader error, counting the voters that respond.
    async fn no_leader_error(&self) -> ProposeError {
        let voters = self.voters();
        if voters.is_empty() {
            return ProposeError::NotInitialised;
        }
        let others = voters.iter().filter(|&&voter| voter != self.inner.node);
        let pings = others.map(|&voter| ping(&*self.inner.peers, voter, PING_TIMEOUT));
        let others = join_all(pings).await.into_iter().filter(|&answered| answered).count();
        let answering = others + usize::from(voters.contains(&self.inner.node));
        ProposeError::NoLeader { answering, voters: voters.len() }
    }
}

fn check_size(request: &LeaderRequest) -> Result<(), ProposeError> {
    let LeaderRequest::Propose(command) = request else { return Ok(()) };
    let size =
        to_vec_unlimited(command).map_err(|error| ProposeError::failed(error.to_string()))?.len();
    if size > MAX_COMMAND_LEN {
        return Err(ProposeError::TooLarge { size, max: MAX_COMMAND_LEN });
    }
    Ok(())
}

fn to_committed(revision: Revision, reply: ApplyResult) -> Result<CommittedChange, ProposeError> {
    match reply {
        Some(Ok(outcome)) => Ok(CommittedChange { revision, outcome }),
        Some(Err(refusal)) => Err(refusal.into()),
        None => Err(ProposeError::failed("the log entry for this change contains no command")),
    }
}
