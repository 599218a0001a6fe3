//! openraft's type configuration and aliases.

use crate::member::RaftMember;
use causeway_catalog::{Command, CommandOutcome, CommandRefusal};
use openraft::type_config::alias;

openraft::declare_raft_types!(
    /// The registry's Raft types. The log holds catalog commands.
    pub(crate) TypeConfig:
        D = Command,
        R = ApplyResult,
        NodeId = u64,
        Node = RaftMember,
);

/// The catalog's result for a log entry; `None` if the entry is not a command.
pub(crate) type ApplyResult = Option<Result<CommandOutcome, CommandRefusal>>;

pub(crate) type RaftEntry = alias::EntryOf<TypeConfig>;
pub(crate) type EntryPayload = alias::EntryPayloadOf<TypeConfig>;
pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type RaftVote = alias::VoteOf<TypeConfig>;
pub(crate) type RaftMembership = openraft::Membership<u64, RaftMember>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
/// A snapshot, whose data is the catalog's record.
pub(crate) type RaftSnapshot = alias::SnapshotOf<TypeConfig, Vec<u8>>;
pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;
pub(crate) type RaftMetricsWatch = alias::WatchReceiverOf<TypeConfig, Metrics>;
