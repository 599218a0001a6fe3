//! Messages between nodes and their size limits.
//!
//! The first byte of each body is its format version. Log entries and snapshots are sent as on-disk
//! records, with their own version and checksum.

use crate::RaftCallError;
use crate::format::{EntryId, SnapshotHeader, StoredVote};
use crate::member::DiskId;
use crate::propose::{CommittedChange, ProposeError};
use crate::raft::TypeConfig;
use bytes::Bytes;
use causeway_catalog::Command;
use causeway_model::{NodeId, ReasonCode, format};
use causeway_wire::codec::{MAX_FRAME, from_slice, to_vec};
use causeway_wire::peer::RegistryMethod;
use openraft::raft::VoteResponse;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum size of a request or response body, in bytes: a frame minus its overhead.
pub const MAX_BODY: usize = MAX_FRAME - 4096;
/// Maximum size of an encoded command, in bytes.
pub(crate) const MAX_COMMAND_LEN: usize = 256 << 10;
/// Maximum bytes of log entries per call. A single entry is always sent.
pub(crate) const MAX_ENTRIES_LEN: usize = 512 << 10;
/// Snapshot bytes per call.
pub(crate) const SNAPSHOT_CHUNK: usize = 512 << 10;
/// Maximum accepted snapshot size, in bytes: several times the largest catalog.
pub(crate) const MAX_SNAPSHOT_LEN: usize = 256 << 20;

/// Raft's append-entries. Each entry is a record.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AppendRequest {
    /// The receiver's expected database; `None` for a learner.
    pub(crate) disk: Option<DiskId>,
    pub(crate) ballot: StoredVote,
    pub(crate) previous: Option<EntryId>,
    pub(crate) committed: Option<EntryId>,
    pub(crate) entries: Vec<Bytes>,
}

/// The reply to [`AppendRequest`], with the responder's database ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppendReply {
    pub(crate) disk: DiskId,
    pub(crate) appended: AppendOutcome,
}

/// The result of an [`AppendRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendOutcome {
    All,
    UpTo(Option<EntryId>),
    Conflict,
    HigherVote(StoredVote),
}

/// Raft's request-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RaftVoteRequest {
    pub(crate) disk: Option<DiskId>,
    pub(crate) ballot: StoredVote,
    pub(crate) last: Option<EntryId>,
}

/// The reply to [`RaftVoteRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RaftVoteReply {
    ballot: StoredVote,
    granted: bool,
    last: Option<EntryId>,
}

impl From<VoteResponse<TypeConfig>> for RaftVoteReply {
    fn from(response: VoteResponse<TypeConfig>) -> Self {
        Self {
            ballot: response.vote.into(),
            granted: response.vote_granted,
            last: response.last_log_id.map(Into::into),
        }
    }
}

impl From<RaftVoteReply> for VoteResponse<TypeConfig> {
    fn from(voted: RaftVoteReply) -> Self {
        Self {
            vote: voted.ballot.into(),
            vote_granted: voted.granted,
            last_log_id: voted.last.map(Into::into),
        }
    }
}

/// The body of [`RegistryMethod::Elect`]. Release 0.1 refuses it as malformed. It knows only the
/// empty body, which starts an ordinary election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TransferRequest {
    /// From the leader to its successor, which campaigns once it has the log up to `last`.
    TakeOver { disk: Option<DiskId>, leader: StoredVote, last: Option<EntryId> },
    /// From the successor to the voters, which ignore the lease of `leader`.
    Vote { request: RaftVoteRequest, leader: StoredVote },
}

/// A body of [`RegistryMethod::ReadIndex`] from the leader. The member replies once it has applied
/// the log up to `index`. Releases before 0.3 know only the empty body, and refuse this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AwaitApplied {
    pub(crate) index: u64,
}

/// A chunk of a snapshot record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    pub(crate) disk: Option<DiskId>,
    pub(crate) ballot: StoredVote,
    pub(crate) head: SnapshotHeader,
    /// Byte offset within the record.
    pub(crate) offset: u64,
    pub(crate) data: Bytes,
    /// Whether this is the last chunk.
    pub(crate) done: bool,
}

/// The reply to [`SnapshotChunk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SnapshotChunkReply {
    /// The chunk was accepted and, if it was the last, the snapshot is installed. A higher vote
    /// instead means that the sender is no longer the leader.
    Taken(StoredVote),
    /// Earlier chunks are missing: restart the transfer.
    StartAgain,
}

/// A membership change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MemberChange {
    Add(NodeId),
    Remove(NodeId),
    Vote(BTreeSet<NodeId>),
}

/// A request that only the leader can execute.
#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "one at a time")]
pub(crate) enum LeaderRequest {
    Propose(Command),
    Members(MemberChange),
    ReadIndex,
}

impl LeaderRequest {
    pub(crate) fn method(&self) -> RegistryMethod {
        match self {
            Self::Propose(_) => RegistryMethod::Propose,
            Self::Members(_) => RegistryMethod::AddLearner,
            Self::ReadIndex => RegistryMethod::ReadIndex,
        }
    }

    /// Whether the request is safe to retry.
    pub(crate) fn is_idempotent(&self) -> bool {
        !matches!(self, Self::Propose(_))
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>, RaftCallError> {
        match self {
            Self::Propose(command) => encode(command),
            Self::Members(change) => encode(change),
            Self::ReadIndex => encode(&()),
        }
    }
}

/// The leader's reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LeaderReply {
    Proposed(CommittedChange),
    Done,
    /// The commit index at the time of the request.
    Index(u64),
}

/// Why a leader request failed or has an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LeaderError {
    /// Nothing was done: the node is not the leader or cannot reach a majority.
    NotLeader,
    Error(ProposeError),
}

impl From<ProposeError> for LeaderError {
    fn from(error: ProposeError) -> Self {
        Self::Error(error)
    }
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, RaftCallError> {
    let (version, bytes) = format::encode(|| to_vec(value));
    let bytes = bytes.map_err(|error| refused(error.reason(), &error))?;
    if bytes.len() >= MAX_BODY {
        let size = bytes.len() + 1;
        return Err(refused(
            ReasonCode::TooLarge,
            &format!("the body has {size} bytes, but the limit is {MAX_BODY}"),
        ));
    }
    let mut body = Vec::with_capacity(bytes.len() + 1);
    body.push(u8::try_from(version).unwrap_or(u8::MAX));
    body.extend_from_slice(&bytes);
    Ok(body)
}

pub(crate) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, RaftCallError> {
    let (&version, bytes) =
        body.split_first().ok_or_else(|| refused(ReasonCode::Malformed, &"the body is empty"))?;
    let Some(decoded) = format::decode(version.into(), || from_slice(bytes)) else {
        let known = format::header_version(format::LATEST);
        let message = format!(
            "the body has version {version}, but this release supports {known}: upgrade the older \
             gateway"
        );
        return Err(refused(ReasonCode::UnknownVersion, &message));
    };
    decoded.map_err(|error| refused(error.reason(), &error))
}

pub(crate) fn refused(reason: ReasonCode, message: &impl ToString) -> RaftCallError {
    RaftCallError::Refused { reason: reason.into(), message: message.to_string() }
}
