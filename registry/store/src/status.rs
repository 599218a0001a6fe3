//! Registry node status, for operators.

use crate::raft::Metrics;
use causeway_model::{NodeId, Revision};
use derive_more::Display;
use openraft::ServerState;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A node's Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Display)]
#[serde(rename_all = "lowercase")]
pub enum RegistryRole {
    /// Orders the changes.
    #[display("leader")]
    Leader,
    /// A voter that follows the leader.
    #[display("follower")]
    Follower,
    /// A voter that is running for election.
    #[display("candidate")]
    Candidate,
    /// Replicates without a vote, or is not in a group yet.
    #[display("learner")]
    Learner,
    /// Failed or shut down.
    #[display("stopped")]
    Stopped,
}

/// A member's replication lag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LearnerLag {
    /// The member.
    pub node: NodeId,
    /// The lag in log entries; `None` until it has responded to this leader.
    pub behind: Option<u64>,
}

/// A group member, as seen by the queried node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The member.
    pub node: NodeId,
    /// True for a voter, false for a learner.
    pub votes: bool,
    /// The lag in log entries. Known only on the leader, once the member has responded.
    pub behind: Option<u64>,
    /// On the leader, the time since the member's last response. `None` if there was none, and for
    /// the leader itself.
    pub silent: Option<Duration>,
}

/// The status of a registry node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryStatus {
    /// The node.
    pub node: NodeId,
    /// Its role.
    pub role: RegistryRole,
    /// The leader; `None` if it has been unresponsive for longer than an election takes.
    pub leader: Option<NodeId>,
    /// Its current term.
    pub term: u64,
    /// The index of its last log entry.
    pub last_log: Revision,
    /// The index of the last log entry applied to its catalog.
    pub applied: Revision,
    /// The index of the last log entry in its snapshot.
    pub snapshot: Revision,
    /// The voters.
    pub voters: Vec<NodeId>,
    /// The learners.
    pub learners: Vec<NodeId>,
    /// On the leader, the lag of each other member.
    pub lag: Vec<LearnerLag>,
    /// Why it stopped participating, if it did.
    pub failure: Option<String>,
}

impl RegistryStatus {
    pub(crate) fn new(
        metrics: &Metrics,
        applied: Revision,
        leader: Option<NodeId>,
        failure: Option<String>,
    ) -> Self {
        let members = metrics.membership_config.membership();
        let last = metrics.last_log_index.unwrap_or(0);
        let lag = metrics.replication.iter().flatten().filter(|(node, _)| **node != metrics.id);
        Self {
            node: NodeId(metrics.id),
            role: role(metrics, failure.is_some()),
            leader,
            term: metrics.current_term,
            last_log: Revision(last),
            applied,
            snapshot: Revision(metrics.snapshot.map_or(0, |id| id.index)),
            voters: members.voter_ids().map(NodeId).collect(),
            learners: members.non_write_voter_ids().map(NodeId).collect(),
            lag: lag
                .map(|(&node, matched)| LearnerLag {
                    node: NodeId(node),
                    behind: matched.map(|id| last.saturating_sub(id.index)),
                })
                .collect(),
            failure,
        }
    }
}

fn role(metrics: &Metrics, failed: bool) -> RegistryRole {
    match metrics.state {
        _ if failed || metrics.running_state.is_err() => RegistryRole::Stopped,
        ServerState::Leader => RegistryRole::Leader,
        ServerState::Follower => RegistryRole::Follower,
        ServerState::Candidate => RegistryRole::Candidate,
        ServerState::Learner => RegistryRole::Learner,
        ServerState::Shutdown => RegistryRole::Stopped,
    }
}
