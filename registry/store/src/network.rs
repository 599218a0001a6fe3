//! Raft's calls to other nodes, over whatever carries them.

use crate::format::LogEntry;
use crate::member::RaftMember;
use crate::member_tracker::MemberTracker;
use crate::message::{
    self, AppendReply, AppendRequest, RaftVoteReply, RaftVoteRequest, SnapshotChunk, SnapshotChunkReply,
    decode, encode,
};
use crate::raft::{RaftVote, TypeConfig};
use crate::record::{RecordKind, encode_record};
use bytes::Bytes;
use causeway_model::NodeId;
use causeway_wire::peer::RegistryMethod;
use openraft::error::{
    InstallSnapshotError, RPCError, RaftError, RemoteError, SnapshotMismatch, Timeout, Unreachable,
};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{RPCTypes, RaftNetwork, RaftNetworkFactory, SnapshotSegmentId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// How long a leader leaves a member alone that it could not reach: less than it takes the member to miss it.
const UNREACHABLE_BACKOFF: Duration = Duration::from_millis(150);

/// How much earlier than openraft this side gives up a request for a vote.
const VOTE_MARGIN: Duration = Duration::from_millis(5);

/// The reason of a refusal by a node that has another database than its vote is bound to.
pub(crate) const WRONG_DISK: &str = "wrong-disk";

/// Why a call to another node brought no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RaftCallError {
    /// It was not sent: there is no connection to the node. The other side did nothing.
    #[error("the node is not reachable: {0}")]
    Unreachable(String),
    /// It may have been sent, and no answer came in time.
    #[error("the node did not answer in time")]
    Timeout,
    /// The other side answered that it does not do this.
    #[error("refused ({reason}): {message}")]
    Refused {
        /// A stable word.
        reason: String,
        /// For the operator.
        message: String,
    },
}

impl RaftCallError {
    /// The stable word for logs, metrics and answers.
    pub fn reason(&self) -> &str {
        match self {
            Self::Unreachable(_) => "unreachable",
            Self::Timeout => "timeout",
            Self::Refused { reason, .. } => reason,
        }
    }
}

/// The answer to a call, to come.
pub type RaftCallFuture = Pin<Box<dyn Future<Output = Result<Vec<u8>, RaftCallError>> + Send>>;

/// Carries calls to the other nodes of the group. Whoever receives one hands it to [`crate::Registry::handle_call`], with
/// the caller's *authenticated* node id.
///
/// A call is answered or fails within `timeout`; an answer that comes later is dropped. Calls may overtake each other.
/// Bodies have at most [`crate::MAX_BODY`] bytes.
pub trait RaftTransport: Send + Sync + 'static {
    /// Calls `method` of `to`.
    fn call(&self, to: NodeId, method: RegistryMethod, body: Vec<u8>, timeout: Duration) -> RaftCallFuture;
}

/// Makes the clients that openraft calls other nodes with.
pub(crate) struct RaftClientFactory {
    me: NodeId,
    peers: Arc<dyn RaftTransport>,
    tracker: Arc<MemberTracker>,
}

impl RaftClientFactory {
    pub(crate) fn new(me: NodeId, peers: Arc<dyn RaftTransport>, tracker: Arc<MemberTracker>) -> Self {
        Self { me, peers, tracker }
    }
}

impl RaftNetworkFactory<TypeConfig> for RaftClientFactory {
    type Network = RaftClient;

    async fn new_client(&mut self, target: u64, member: &RaftMember) -> RaftClient {
        RaftClient {
            me: self.me,
            target: NodeId(target),
            member: *member,
            peers: self.peers.clone(),
            tracker: self.tracker.clone(),
        }
    }
}

/// Calls one other node.
pub(crate) struct RaftClient {
    me: NodeId,
    target: NodeId,
    member: RaftMember,
    peers: Arc<dyn RaftTransport>,
    tracker: Arc<MemberTracker>,
}

type RpcError<E> = RPCError<u64, RaftMember, E>;

impl RaftClient {
    async fn call<Q, A, E>(
        &self,
        method: RegistryMethod,
        action: RPCTypes,
        (term, request): (u64, &Q),
        timeout: Duration,
    ) -> Result<A, RpcError<E>>
    where
        Q: Serialize + Sync,
        A: DeserializeOwned,
        E: std::error::Error,
    {
        self.tracker.record_request(self.target, term);
        let call = async {
            let body = encode(request)?;
            decode(&self.peers.call(self.target, method, body, timeout).await?)
        };
        let reply = call.await.inspect(|_| self.tracker.record_response(self.target, term));
        reply.map_err(|error| match error {
            RaftCallError::Refused { reason, message } if reason == WRONG_DISK => {
                tracing::warn!(to = %self.target, %message, "a member came back without its disk");
                Unreachable::new(&RaftCallError::Refused { reason, message }).into()
            }
            RaftCallError::Timeout => {
                Timeout { action, id: self.me.0, target: self.target.0, timeout }.into()
            }
            // openraft answers this with a pause; what was refused once would be refused again at once
            error => {
                tracing::debug!(to = %self.target, ?method, %error, "a call to a member failed");
                Unreachable::new(&error).into()
            }
        })
    }
}

impl RaftNetwork<TypeConfig> for RaftClient {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RpcError<RaftError<u64>>> {
        let term = rpc.vote.leader_id.term;
        let record = |entry| encode_record(RecordKind::Entry, &LogEntry::from(entry)).map(Bytes::from);
        let records: Result<Vec<Bytes>, _> = rpc.entries.into_iter().map(record).collect();
        let append = AppendRequest {
            disk: self.member.disk,
            ballot: rpc.vote.into(),
            previous: rpc.prev_log_id.map(Into::into),
            committed: rpc.leader_commit.map(Into::into),
            entries: records.map_err(|error| Unreachable::new(&error))?,
        };
        let reply: AppendReply = self
            .call(RegistryMethod::Append, RPCTypes::AppendEntries, (term, &append), option.hard_ttl())
            .await?;
        self.tracker.record_disk(self.target, reply.disk);
        Ok(reply.appended.into())
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, RpcError<RaftError<u64, InstallSnapshotError>>> {
        let term = rpc.vote.leader_id.term;
        let chunk = SnapshotChunk {
            disk: self.member.disk,
            ballot: rpc.vote.into(),
            head: (&rpc.meta).into(),
            offset: rpc.offset,
            data: rpc.data.into(),
            done: rpc.done,
        };
        let taken: SnapshotChunkReply = self
            .call(RegistryMethod::Snapshot, RPCTypes::InstallSnapshot, (term, &chunk), option.hard_ttl())
            .await?;
        match taken {
            SnapshotChunkReply::Taken(ballot) => Ok(InstallSnapshotResponse { vote: ballot.into() }),
            SnapshotChunkReply::StartAgain => {
                let segment = |offset| SnapshotSegmentId { id: rpc.meta.snapshot_id.clone(), offset };
                let mismatch = SnapshotMismatch { expect: segment(0), got: segment(rpc.offset) };
                let error = RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch));
                Err(RemoteError::new(self.target.0, error).into())
            }
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, RpcError<RaftError<u64>>> {
        let term = rpc.vote.leader_id.term;
        let request = RaftVoteRequest {
            disk: self.member.disk,
            ballot: rpc.vote.into(),
            last: rpc.last_log_id.map(Into::into),
        };
        let time_limit = option.hard_ttl().saturating_sub(VOTE_MARGIN);
        let voted: Result<RaftVoteReply, RpcError<RaftError<u64>>> =
            self.call(RegistryMethod::Vote, RPCTypes::Vote, (term, &request), time_limit).await;
        // openraft logs an error for each call that fails, several times a second as long as there is no majority; and a member that
        // does not answer has granted nothing
        let refused = VoteResponse { vote: RaftVote::new(0, 0), vote_granted: false, last_log_id: None };
        Ok(voted.map_or(refused, Into::into))
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(UNREACHABLE_BACKOFF))
    }
}

/// Whether the node answers calls at all, be it with a refusal.
pub(crate) async fn ping(peers: &dyn RaftTransport, node: NodeId, time_limit: Duration) -> bool {
    let Ok(body) = message::LeaderRequest::ReadIndex.encode() else { return false };
    let call = peers.call(node, RegistryMethod::ReadIndex, body, time_limit);
    matches!(tokio::time::timeout(time_limit, call).await, Ok(Ok(_) | Err(RaftCallError::Refused { .. })))
}
