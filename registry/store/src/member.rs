//! Binds each voter to its database.
//!
//! A voter that returns with an empty disk has forgotten its acknowledgments and votes, and could
//! help form a majority that lacks a committed change. Each database therefore has a random ID,
//! which the group records when the member becomes a voter. Every Raft call to a voter includes
//! that ID, and a voter with another database refuses it. A learner may lose its disk and is
//! refilled.

use causeway_model::NodeId;
use derive_more::Display;
use serde::{Deserialize, Serialize};

/// A database's ID, chosen randomly at creation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Display)]
#[display("{_0:016x}")]
pub(crate) struct DiskId(pub(crate) u64);

/// A database's node and ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DatabaseOwner {
    pub(crate) node: NodeId,
    pub(crate) disk: DiskId,
}

impl DatabaseOwner {
    /// Whether the node is a voter, and its vote is not bound to another database.
    pub(crate) fn has_vote(self, group: &openraft::Membership<u64, RaftMember>) -> bool {
        let bound = group.get_node(&self.node.0).and_then(|member| member.disk);
        group.voter_ids().any(|voter| voter == self.node.0)
            && bound.is_none_or(|disk| disk == self.disk)
    }
}

/// A member of the group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RaftMember {
    /// The database to which its vote is bound; `None` for a learner.
    pub(crate) disk: Option<DiskId>,
}
