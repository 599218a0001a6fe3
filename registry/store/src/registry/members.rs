//! Membership changes. The leader applies them one at a time; any node can request them.

use super::Registry;
use super::leader_requests::POLL_INTERVAL;
use super::leadership_check::CONFIRM_TIMEOUT;
use crate::member::RaftMember;
use crate::message::{LeaderError, LeaderRequest, MemberChange};
use crate::propose::ProposeError;
use crate::status::MemberStatus;
use crate::voters::{MAX_VOTER_LAG, VoterCandidate, choose_voters, voters_after_removal};
use causeway_model::{GatewayRole, NodeId};
use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, ClientWriteError, ForwardReason, RaftError};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Timeout for a membership change, which may include a leadership transfer.
pub(super) const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(6);

impl Registry {
    /// Adds `node` as a learner. Idempotent. Like all membership changes, returns within 6 s.
    ///
    /// # Errors
    /// As for [`Registry::propose`].
    pub async fn add_learner(&self, node: NodeId) -> Result<(), ProposeError> {
        self.request_member_change(MemberChange::Add(node)).await
    }

    /// Removes `node`, which may be dead, provided that a majority of voters responds. A voter is
    /// replaced, or the voter set shrinks to an odd size. A leader first transfers leadership.
    /// Removing a non-member does nothing.
    ///
    /// # Errors
    /// As for [`Registry::propose`], or no caught-up member can replace it.
    pub async fn remove_member(&self, node: NodeId) -> Result<(), ProposeError> {
        self.request_member_change(MemberChange::Remove(node)).await
    }

    /// Makes exactly `voters` the voters; former voters become learners. Repeating the call
    /// completes an interrupted change. A leader that loses its vote first transfers leadership.
    ///
    /// # Errors
    /// As for [`Registry::propose`], or a new voter is not a member, is a forwarder, does not
    /// respond or has not caught up.
    pub async fn set_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), ProposeError> {
        self.request_member_change(MemberChange::Vote(voters)).await
    }

    async fn request_member_change(&self, change: MemberChange) -> Result<(), ProposeError> {
        self.execute_on_leader(LeaderRequest::Members(change), MEMBERSHIP_TIMEOUT).await.map(drop)
    }

    /// The members, in node ID order.
    pub fn members(&self) -> Vec<MemberStatus> {
        let voters = self.voters();
        let replication_lag = self.replication_lag();
        let leads = !replication_lag.is_empty();
        let metrics = self.metrics();
        let nodes = metrics.membership_config.membership().nodes().map(|(&node, _)| NodeId(node));
        let status = nodes.map(|node| MemberStatus {
            node,
            votes: voters.contains(&node),
            behind: replication_lag.get(&node).copied().flatten(),
            silent: if leads && node != self.inner.node {
                self.inner.tracker.since_last_response(node, metrics.current_term)
            } else {
                None
            },
        });
        status.collect()
    }

    /// The members as voter candidates; empty unless this node is the leader. A member is alive
    /// only if it responds to Raft calls, so one that refuses them with `wrong-disk` is not.
    pub(crate) fn candidates(&self) -> Vec<VoterCandidate> {
        let catalog = self.catalog();
        let term = self.term();
        let candidate = |(node, replication_lag): (NodeId, Option<u64>)| {
            let facts = catalog.gateway(node);
            let alive = self.is_responsive(node);
            VoterCandidate {
                node,
                is_signer: facts.is_some_and(|facts| facts.role == GatewayRole::Gateway),
                alive,
                unready: false,
                draining: catalog.is_draining(node),
                behind: replication_lag,
                zone: facts
                    .map(|facts| format!("{}/{}", facts.locality.region, facts.locality.zone))
                    .unwrap_or_default(),
                dead_for: if alive {
                    None
                } else {
                    self.inner.tracker.unresponsive_for(node, term)
                },
            }
        };
        self.replication_lag().into_iter().map(candidate).collect()
    }

    /// The voter set to switch to, as computed by [`choose_voters`]. Members that are `unready` are
    /// not promoted. `None` if nothing needs to change or this node is not the leader.
    ///
    /// If a previous leader died during a change, this returns the current voters: until
    /// [`Registry::set_voters`] completes the change, the old voters are still needed for a quorum,
    /// although the status shows the new ones.
    pub fn next_voters(&self, unready: &BTreeSet<NodeId>) -> Option<BTreeSet<NodeId>> {
        // a change in progress would look interrupted, and its old voters would be restored
        let _no_change = self.inner.membership_lock.try_lock().ok()?;
        let mut candidates = self.candidates();
        for candidate in &mut candidates {
            candidate.unready = unready.contains(&candidate.node);
        }
        if candidates.is_empty() {
            return None;
        }
        let voters = self.voters();
        let unfinished = self.is_changing_voters() || !voters.contains(&self.inner.node);
        choose_voters(&voters, &candidates).or(unfinished.then_some(voters))
    }

    /// How many entries each member is behind; empty unless this node is the leader.
    pub(super) fn replication_lag(&self) -> BTreeMap<NodeId, Option<u64>> {
        let metrics = self.metrics();
        let last = metrics.last_log_index.unwrap_or(0);
        let members = metrics.replication.iter().flatten();
        let replication_lag = members.map(|(&node, matched)| match NodeId(node) {
            node if node == self.inner.node => (node, Some(0)),
            node => (node, matched.map(|id| last.saturating_sub(id.index))),
        });
        replication_lag.collect()
    }

    /// Whether a member has responded to this leader within the worst-case election time.
    pub(super) fn is_responsive(&self, node: NodeId) -> bool {
        let recent = |time: Duration| time <= self.inner.timing.leaderless_timeout();
        node == self.inner.node
            || self.inner.tracker.since_last_response(node, self.term()).is_some_and(recent)
    }

    fn term(&self) -> u64 {
        self.metrics().current_term
    }

    /// Waits until no other membership change or leadership transfer is in progress.
    pub(super) async fn lock_membership(
        &self,
        deadline: Instant,
    ) -> Result<tokio::sync::MutexGuard<'_, ()>, ProposeError> {
        let locked = timeout_at(deadline, self.inner.membership_lock.lock()).await;
        locked.map_err(|_| ProposeError::timeout("another membership change took too long"))
    }

    /// Applies a membership change as the leader.
    pub(crate) async fn change_members(
        &self,
        change: &MemberChange,
        deadline: Instant,
    ) -> Result<(), LeaderError> {
        let _one = self.lock_membership(deadline).await?;
        match change {
            MemberChange::Add(node) => self.add(*node, deadline).await,
            MemberChange::Remove(node) => self.remove(*node, deadline).await,
            MemberChange::Vote(voters) => self.change_voters(voters, deadline).await,
        }
    }

    async fn add(&self, node: NodeId, deadline: Instant) -> Result<(), LeaderError> {
        if node == NodeId::ANY {
            return Err(ProposeError::membership(
                "node id 0 is reserved for any gateway and cannot join",
            )
            .into());
        }
        let new = BTreeMap::from([(node.0, RaftMember::default())]);
        match self.member(node) {
            None => self.change(ChangeMembers::AddNodes(new), deadline).await,
            // a former voter no longer needs to be bound to its database
            Some(member) if member.disk.is_some() && !self.voters().contains(&node) => {
                self.change(ChangeMembers::SetNodes(new), deadline).await
            }
            Some(_) => Ok(()),
        }
    }

    async fn remove(&self, node: NodeId, deadline: Instant) -> Result<(), LeaderError> {
        if !self.is_member(node) {
            return Ok(());
        }
        let voters = self.voters();
        if voters.contains(&node) {
            self.wait_for_first_replies(node, deadline).await;
            let rest = voters_after_removal(&voters, node, self.inner.node, &self.candidates());
            let rest = rest.filter(|rest| {
                node != self.inner.node || rest.iter().any(|&one| self.is_caught_up(one))
            });
            let Some(rest) = rest else {
                let cause = format!(
                    "gateway {node} is the only up-to-date voter: add another gateway and let it \
                     catch up first"
                );
                return Err(ProposeError::Membership { cause }.into());
            };
            self.change_voters(&rest, deadline).await?;
            if node == self.inner.node {
                // the new leader performs the removal
                return Err(LeaderError::NotLeader);
            }
        }
        self.change(ChangeMembers::RemoveNodes(BTreeSet::from([node.0])), deadline).await?;
        self.inner.tracker.remove(node);
        Ok(())
    }

    /// A new leader would take a member that has not replied yet for an absent one.
    async fn wait_for_first_replies(&self, except: NodeId, deadline: Instant) {
        let give_up = deadline.min(Instant::now() + self.inner.timing.leaderless_timeout());
        let replied = self.wait_for(|metrics| {
            let mut members = metrics.replication.iter().flatten();
            members.all(|(&node, matched)| node == except.0 || matched.is_some())
        });
        // a member that is really absent must not prevent the change
        let _ = timeout_at(give_up, replied).await;
    }

    async fn change_voters(
        &self,
        voters: &BTreeSet<NodeId>,
        deadline: Instant,
    ) -> Result<(), LeaderError> {
        if voters.is_empty() {
            return Err(ProposeError::membership("at least one voter is required").into());
        }
        if self.has_exact_voters(voters) {
            return self.step_down_if_learner(voters, deadline).await;
        }
        let current = self.voters();
        self.check_voters(&current, voters)?;
        if !voters.contains(&self.inner.node)
            && current.intersection(voters).any(|&one| self.is_caught_up(one))
        {
            self.transfer_to(voters, deadline).await?;
            // the new leader changes the voters
            return Err(LeaderError::NotLeader);
        }
        self.bind_disks(voters.difference(&current), deadline).await?;
        let ids = voters.iter().map(|node| node.0).collect();
        self.change(ChangeMembers::ReplaceAllVoters(ids), deadline).await?;
        self.step_down_if_learner(voters, deadline).await
    }

    /// openraft lets a leader continue after it has lost its vote.
    async fn step_down_if_learner(
        &self,
        voters: &BTreeSet<NodeId>,
        deadline: Instant,
    ) -> Result<(), LeaderError> {
        if self.is_leader() && !voters.contains(&self.inner.node) {
            self.transfer_to(voters, deadline).await?;
        }
        Ok(())
    }

    /// Whether the voters are exactly `voters` and no change is in progress.
    fn has_exact_voters(&self, voters: &BTreeSet<NodeId>) -> bool {
        let metrics = self.metrics();
        match &metrics.membership_config.membership().get_joint_config()[..] {
            [only] => only.iter().copied().map(NodeId).eq(voters.iter().copied()),
            _ => false,
        }
    }

    /// Validates a new voter set. Without a responsive majority, the change could not even be
    /// reverted.
    fn check_voters(
        &self,
        current: &BTreeSet<NodeId>,
        voters: &BTreeSet<NodeId>,
    ) -> Result<(), ProposeError> {
        for &node in voters.difference(current) {
            let catalog = self.catalog();
            let forwards =
                catalog.gateway(node).is_some_and(|facts| facts.role != GatewayRole::Gateway);
            let why = match () {
                () if !self.is_member(node) => "is not a member: join it first",
                () if forwards => "is a forwarder, which never votes",
                () if !self.is_responsive(node) => "does not respond",
                () if !self.is_caught_up(node) => "has not caught up yet: try again in a moment",
                () => continue,
            };
            return Err(ProposeError::membership(format!("gateway {node} {why}")));
        }
        let answering = voters.iter().filter(|&&node| self.is_responsive(node)).count();
        if answering * 2 <= voters.len() {
            let cause = format!("only {answering} of the {} new voters respond", voters.len());
            return Err(ProposeError::Membership { cause });
        }
        Ok(())
    }

    pub(super) fn is_caught_up(&self, node: NodeId) -> bool {
        let replication_lag = self.replication_lag().get(&node).copied().flatten();
        self.is_responsive(node)
            && replication_lag.is_some_and(|replication_lag| replication_lag <= MAX_VOTER_LAG)
    }

    /// Records the database IDs of new voters.
    async fn bind_disks(
        &self,
        newcomers: impl Iterator<Item = &NodeId>,
        deadline: Instant,
    ) -> Result<(), LeaderError> {
        let mut bound = BTreeMap::new();
        for &node in newcomers {
            let disk = self.inner.tracker.disk(node);
            let disk = disk.ok_or_else(|| {
                ProposeError::membership(format!("gateway {node} does not respond"))
            })?;
            bound.insert(node.0, RaftMember { disk: Some(disk) });
        }
        bound.retain(|&node, member| self.member(NodeId(node)) != Some(*member));
        match bound.is_empty() {
            true => Ok(()),
            false => self.change(ChangeMembers::SetNodes(bound), deadline).await,
        }
    }

    /// Whether the only vote is committed to this node's database.
    pub(super) fn holds_only_vote(&self) -> bool {
        let committed = self.metrics().committed_membership_config.clone();
        committed.membership().voter_ids().eq([self.inner.node.0]) && self.is_sole_voter()
    }

    fn member(&self, node: NodeId) -> Option<RaftMember> {
        self.group().membership().get_node(&node.0).copied()
    }

    /// The engine replies before it publishes its state, on which the next change is decided.
    async fn wait_until_shown(&self, index: u64, deadline: Instant) -> Result<(), ProposeError> {
        let shown = self.wait_for(|metrics| {
            metrics.committed_membership_config.log_id().is_some_and(|id| id.index >= index)
        });
        let shown = timeout_at(deadline, shown).await;
        shown
            .map_err(|_| ProposeError::timeout("the new membership did not take effect in time"))?
    }

    /// Applies one change, waiting for earlier ones to finish.
    async fn change(
        &self,
        change: ChangeMembers<u64, RaftMember>,
        deadline: Instant,
    ) -> Result<(), LeaderError> {
        let give_up = deadline.min(Instant::now() + CONFIRM_TIMEOUT);
        loop {
            let changed =
                timeout_at(deadline, self.inner.raft.change_membership(change.clone(), true)).await;
            let Ok(changed) = changed else {
                let cause = "no majority of the old and new voters confirmed it in time".to_owned();
                return Err(ProposeError::Timeout { cause }.into());
            };
            match changed {
                Ok(done) => return Ok(self.wait_until_shown(done.log_id.index, deadline).await?),
                // slow voters renew the lease with their next reply
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(refusal)))
                    if refusal.reason == ForwardReason::LeaseExpired
                        && Instant::now() + POLL_INTERVAL < give_up =>
                {
                    sleep(POLL_INTERVAL).await;
                }
                // membership changes are idempotent, so the next leader can repeat this one
                Err(RaftError::APIError(
                    ClientWriteError::ForwardToLeader(_)
                    | ClientWriteError::LogEntryDiscarded(_)
                    | ClientWriteError::PreconditionFailed(_),
                )) => return Err(LeaderError::NotLeader),
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_)
                    | ChangeMembershipError::UncommittedLeaderLog(_),
                ))) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                Err(RaftError::APIError(error)) => {
                    return Err(ProposeError::failed(error.to_string()).into());
                }
                Err(RaftError::Fatal(_)) => {
                    return Err(ProposeError::failed(self.stop_cause()).into());
                }
            }
        }
    }
}
