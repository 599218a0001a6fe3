//! Confirms that a majority still follows this leader (the Raft dissertation, section 6.4).
//!
//! openraft's own check relies on its heartbeats, which accept the late reply to an earlier call.

use super::Registry;
use crate::format::StoredVote;
use crate::message::{AppendOutcome, AppendReply, AppendRequest, LeaderError, decode, encode};
use crate::propose::ProposeError;
use crate::raft::RaftMembership;
use causeway_model::NodeId;
use causeway_wire::peer::RegistryMethod;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::Instant as _;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long voters get to reply.
pub(super) const CONFIRM_TIMEOUT: Duration = Duration::from_millis(1050);

impl Registry {
    /// A leader does not notice losing its quorum, so confirm it before appending to the log.
    pub(super) async fn check_majority(&self, deadline: Instant) -> Result<(), LeaderError> {
        let answered = self.metrics().last_quorum_acked.map(|at| at.elapsed());
        if answered.is_some_and(|time| time <= self.inner.timing.heartbeat_timeout()) {
            return Ok(());
        }
        self.confirm_leadership(deadline).await.map(drop)
    }

    /// Confirms leadership with a majority. Returns an index that covers every committed entry.
    pub(super) async fn confirm_leadership(&self, deadline: Instant) -> Result<u64, LeaderError> {
        let until = deadline.min(Instant::now() + CONFIRM_TIMEOUT);
        timeout_at(until, self.read_index()).await.unwrap_or(Err(LeaderError::NotLeader))
    }

    async fn read_index(&self) -> Result<u64, LeaderError> {
        let state = self.inner.raft.with_raft_state(|state| {
            let members = state.membership_state.effective().membership().clone();
            (*state.vote_ref(), state.local_committed().copied(), members)
        });
        let (vote, committed, members) =
            state.await.map_err(|_| ProposeError::failed(self.stop_cause()))?;
        // a new or restarted leader does not know yet how much of its log is committed
        let last = {
            let metrics = self.metrics();
            if metrics.vote == vote && metrics.state.is_leader() {
                metrics.last_log_index
            } else {
                None
            }
        };
        let last = last.ok_or(LeaderError::NotLeader)?;
        self.poll_voters(vote.into(), &members).await?;
        Ok(committed.map_or(last, |id| id.index.max(last)))
    }

    /// Waits until a majority of each voter set has accepted a heartbeat with `ballot`.
    async fn poll_voters(
        &self,
        ballot: StoredVote,
        members: &RaftMembership,
    ) -> Result<(), LeaderError> {
        let mut accepted = BTreeSet::from([self.inner.node.0]);
        let mut replies = FuturesUnordered::new();
        for voter in members.voter_ids().filter(|voter| !accepted.contains(voter)) {
            let disk = members.get_node(&voter).and_then(|member| member.disk);
            let heartbeat =
                AppendRequest { disk, ballot, previous: None, committed: None, entries: vec![] };
            replies.push(async move { (voter, self.send_heartbeat(voter, &heartbeat).await) });
        }
        for voters in members.get_joint_config() {
            while voters.intersection(&accepted).count() * 2 <= voters.len() {
                match replies.next().await {
                    None | Some((_, Some(AppendOutcome::HigherVote(_)))) => {
                        return Err(LeaderError::NotLeader);
                    }
                    Some((voter, outcome)) => accepted.extend(outcome.map(|_| voter)),
                }
            }
        }
        Ok(())
    }

    async fn send_heartbeat(&self, to: u64, heartbeat: &AppendRequest) -> Option<AppendOutcome> {
        let to = NodeId(to);
        let limit = CONFIRM_TIMEOUT;
        let body = encode(heartbeat).ok()?;
        let reply = self
            .inner
            .peers
            .call(to, RegistryMethod::Append, body, limit)
            .await
            .inspect_err(|error| {
                tracing::debug!(%to, %error, "a member did not confirm the leader");
            })
            .ok()?;
        let reply: AppendReply = decode(&reply)
            .inspect_err(|error| {
                tracing::debug!(%to, %error, "a member sent an invalid reply");
            })
            .ok()?;
        self.inner.tracker.record_response(to, heartbeat.ballot.term);
        Some(reply.appended)
    }
}
