//! Raft calls to other nodes, over an abstract transport.

mod pending_append;
mod transfer;

use crate::call_error::RaftCallError;
use crate::format::LogEntry;
use crate::member::RaftMember;
use crate::member_tracker::MemberTracker;
use crate::message::{
    AppendOutcome, AppendRequest, RaftVoteRequest, SNAPSHOT_CHUNK, SnapshotChunk,
    SnapshotChunkReply, decode, encode,
};
use crate::raft::{RaftSnapshot, RaftVote, TypeConfig};
use crate::record::{RecordKind, encode_record};
use bytes::Bytes;
use causeway_model::{NodeId, ReasonCode};
use causeway_wire::peer::RegistryMethod;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{RPCTypes, RaftNetworkFactory};
use pending_append::PendingAppend;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// Delay before a leader retries an unreachable member. Shorter than the time after which the
/// member starts an election.
const UNREACHABLE_BACKOFF: Duration = Duration::from_millis(150);

/// The pending response to a call.
pub type RaftCallFuture = Pin<Box<dyn Future<Output = Result<Vec<u8>, RaftCallError>> + Send>>;

/// Sends calls to other nodes of the group. The receiver passes each to
/// [`crate::Registry::handle_call`] with the caller's *authenticated* node ID.
///
/// A call completes or fails within `timeout`; late responses are dropped. Calls may be reordered.
/// Bodies have at most [`crate::MAX_BODY`] bytes.
pub trait RaftTransport: Send + Sync + 'static {
    /// Calls `method` on the node `to`.
    fn call(
        &self,
        to: NodeId,
        method: RegistryMethod,
        body: Vec<u8>,
        timeout: Duration,
    ) -> RaftCallFuture;
}

/// Creates openraft's clients for other nodes.
#[derive(Clone)]
pub(crate) struct RaftClientFactory {
    pub(crate) me: NodeId,
    /// The duration of a leader's lease.
    pub(crate) lease: Duration,
    pub(crate) peers: Arc<dyn RaftTransport>,
    pub(crate) tracker: Arc<MemberTracker>,
}

impl RaftNetworkFactory<TypeConfig> for RaftClientFactory {
    type Network = RaftClient;

    async fn new_client(&mut self, target: u64, member: &RaftMember) -> RaftClient {
        let pending = PendingAppend::default();
        RaftClient { shared: self.clone(), target: NodeId(target), member: *member, pending }
    }
}

/// A client for one other node.
pub(crate) struct RaftClient {
    shared: RaftClientFactory,
    target: NodeId,
    member: RaftMember,
    pending: PendingAppend,
}

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

impl RaftClient {
    async fn call<A: DeserializeOwned>(
        &self,
        method: RegistryMethod,
        term: u64,
        request: &(impl Serialize + Sync),
        timeout: Duration,
    ) -> Result<A, RaftCallError> {
        self.shared.tracker.record_request(self.target, term);
        let body = self.shared.peers.call(self.target, method, encode(request)?, timeout).await;
        let reply = body.and_then(|body| decode(&body));
        self.record_outcome(method, term, reply.as_ref().err());
        reply
    }

    fn record_outcome(&self, method: RegistryMethod, term: u64, error: Option<&RaftCallError>) {
        match error {
            None => self.shared.tracker.record_response(self.target, term),
            Some(RaftCallError::Timeout) => {}
            Some(RaftCallError::Refused { reason, message })
                if *reason == ReasonCode::WrongDisk =>
            {
                tracing::warn!(
                    to = %self.target, %message,
                    "a member returned with a different database"
                );
            }
            Some(error) => {
                tracing::debug!(to = %self.target, ?method, %error, "a call to a member failed");
            }
        }
    }

    /// Sends `snapshot` in chunks. Returns the member's vote.
    async fn send_snapshot(
        &self,
        vote: RaftVote,
        snapshot: RaftSnapshot,
        chunk_timeout: Duration,
    ) -> Result<RaftVote, Unreachable<TypeConfig>> {
        let record = Bytes::from(snapshot.snapshot);
        for offset in (0..record.len()).step_by(SNAPSHOT_CHUNK) {
            let end = record.len().min(offset + SNAPSHOT_CHUNK);
            let chunk = SnapshotChunk {
                disk: self.member.disk,
                ballot: vote.into(),
                head: (&snapshot.meta).into(),
                offset: offset as u64,
                data: record.slice(offset..end),
                done: end == record.len(),
            };
            let call =
                self.call(RegistryMethod::Snapshot, chunk.ballot.term, &chunk, chunk_timeout);
            match call.await.map_err(|error| Unreachable::new(&error))? {
                SnapshotChunkReply::Taken(own) if own == chunk.ballot && !chunk.done => {}
                SnapshotChunkReply::Taken(own) => return Ok(own.into()),
                SnapshotChunkReply::StartAgain => break,
            }
        }
        Err(Unreachable::from_string("the member lacks earlier chunks of the snapshot"))
    }
}

impl RaftNetworkV2<TypeConfig> for RaftClient {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        // ends before the next heartbeat is due: one that is sent late renews less of the lease
        let term = rpc.vote.leader_id.term;
        let timeout = option.soft_ttl();
        let last = rpc.entries.last().map(|entry| entry.log_id.into());
        let record =
            |entry| encode_record(RecordKind::Entry, &LogEntry::from(entry)).map(Bytes::from);
        let records: Result<Vec<Bytes>, _> = rpc.entries.into_iter().map(record).collect();
        let append = AppendRequest {
            disk: self.member.disk,
            ballot: rpc.vote.into(),
            previous: rpc.prev_log_id.map(Into::into),
            committed: rpc.leader_commit.map(Into::into),
            entries: records.map_err(|error| Unreachable::new(&error))?,
        };
        self.shared.tracker.record_request(self.target, term);
        let call = self.pending.send(&*self.shared.peers, self.target, &append, last);
        let reply =
            tokio::time::timeout(timeout, call).await.unwrap_or(Err(RaftCallError::Timeout));
        self.record_outcome(RegistryMethod::Append, term, reply.as_ref().err());
        let reply = reply.map_err(|error| match error {
            RaftCallError::Timeout => {
                let id = self.shared.me.0;
                let target = self.target.0;
                RPCError::Timeout(Timeout { action: RPCTypes::AppendEntries, id, target, timeout })
            }
            // makes openraft back off; an immediate retry would be refused again
            error => Unreachable::new(&error).into(),
        })?;
        self.shared.tracker.record_disk(self.target, reply.disk);
        Ok(match reply.appended {
            AppendOutcome::All => Ok(last.or(append.previous).map(Into::into)),
            AppendOutcome::UpTo(last) => Ok(last.map(Into::into)),
            AppendOutcome::HigherVote(ballot) => Err(AppendError::HigherVote(ballot.into())),
            AppendOutcome::Conflict => {
                let invalid = || Unreachable::from_string("a conflict before the first log entry");
                let log_id = rpc.prev_log_id.ok_or_else(invalid)?;
                Err(AppendError::Conflict { log_id, hint: None })
            }
        })
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sent = self.send_snapshot(vote, snapshot, option.hard_ttl());
        tokio::select! {
            vote = sent => Ok(SnapshotResponse::new(vote?)),
            closed = cancel => Err(closed.into()),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let request = RaftVoteRequest {
            disk: self.member.disk,
            ballot: rpc.vote.into(),
            last: rpc.last_log_id.map(Into::into),
        };
        let voted = self.request_vote(request, rpc.leadership_transfer_from.map(Into::into)).await;
        Ok(voted.map_err(|error| Unreachable::new(&error))?.into())
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        // The other voters learn of it from the successor. If they dropped their lease now, they
        // could campaign against a slow successor.
        if *rpc.to_node_id() == self.target.0 {
            let last = rpc.last_log_id().map(|&id| id.into());
            let asked = self.request_takeover((*rpc.from_leader()).into(), last).await;
            asked.map_err(|error| Unreachable::new(&error))?;
        }
        Ok(Ok(()))
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(UNREACHABLE_BACKOFF)))
    }
}

/// Whether the node responds at all, even with a refusal.
pub(crate) async fn ping(peers: &dyn RaftTransport, node: NodeId, time_limit: Duration) -> bool {
    // every release refuses an empty body at once, without waiting for other nodes
    let call = peers.call(node, RegistryMethod::ReadIndex, Vec::new(), time_limit);
    matches!(
        tokio::time::timeout(time_limit, call).await,
        Ok(Ok(_) | Err(RaftCallError::Refused { .. }))
    )
}
