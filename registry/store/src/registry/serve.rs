//! Handles calls from other nodes. Callers are authenticated but may be faulty or run another
//! release, so their input is validated first: openraft panics on some invalid input.

use super::members::MEMBERSHIP_TIMEOUT;
use super::{REQUEST_TIMEOUT, Registry};
use crate::call_error::RaftCallError;
use crate::format::{EntryId, LogEntry, StoredVote};
use crate::machine::decode_snapshot;
use crate::member::DiskId;
use crate::message::{
    AppendOutcome, AppendReply, AppendRequest, LeaderError, LeaderRequest, MAX_COMMAND_LEN,
    MemberChange, RaftVoteReply, RaftVoteRequest, SnapshotChunk, SnapshotChunkReply,
    TransferRequest, decode, encode, refused,
};
use crate::raft::{RaftEntry, RaftSnapshot};
use crate::record::{RecordKind, decode_record};
use crate::snapshot::ChunkProgress;
use causeway_model::{NodeId, ReasonCode};
use causeway_wire::peer::RegistryMethod;
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest};
use tokio::time::Instant;

impl Registry {
    /// Handles a call. `from` must be the caller's authenticated node ID.
    ///
    /// # Errors
    /// [`RaftCallError::Refused`] if the body is malformed or from another release, the caller is
    /// not authorized, or this node has stopped.
    pub async fn handle_call(
        &self,
        from: NodeId,
        method: RegistryMethod,
        body: Vec<u8>,
    ) -> Result<Vec<u8>, RaftCallError> {
        if self.inner.disk.failure().borrow().is_some() {
            return Err(self.stopped_error());
        }
        match method {
            RegistryMethod::Append => encode(&self.handle_append(from, decode(&body)?).await?),
            RegistryMethod::Vote => encode(&self.handle_vote(from, decode(&body)?, None).await?),
            RegistryMethod::Snapshot => {
                encode(&self.handle_snapshot_chunk(from, &decode(&body)?).await?)
            }
            RegistryMethod::Propose => {
                self.handle_forwarded(from, LeaderRequest::Propose(decode(&body)?), body.len())
                    .await
            }
            RegistryMethod::AddLearner => {
                self.handle_forwarded(from, LeaderRequest::Members(decode(&body)?), 0).await
            }
            RegistryMethod::ReadIndex if decode::<()>(&body).is_ok() => {
                self.handle_forwarded(from, LeaderRequest::ReadIndex, 0).await
            }
            RegistryMethod::ReadIndex => {
                let request = decode(&body)?;
                self.check_is_leader(from)?;
                encode(&self.handle_await_applied(request).await?)
            }
            RegistryMethod::Elect => self.handle_elect(from, &body).await,
        }
    }

    /// Takes part in a leadership transfer.
    async fn handle_elect(&self, from: NodeId, body: &[u8]) -> Result<Vec<u8>, RaftCallError> {
        let raft = &self.inner.raft;
        // a leader of release 0.1 has let its lease expire
        if decode::<()>(body).is_ok() {
            self.check_is_leader(from)?;
            return encode(&raft.trigger().elect(false).await.map_err(|_| self.stopped_error())?);
        }
        match decode(body)? {
            TransferRequest::Vote { request, leader } => {
                encode(&self.handle_vote(from, request, Some(leader)).await?)
            }
            TransferRequest::TakeOver { disk, leader, last } => {
                check_sender(from, leader)?;
                self.check_disk(disk)?;
                self.check_is_leader(from)?;
                self.pause_elections(from);
                let me = self.inner.node.0;
                let last = last.map(Into::into);
                let request = TransferLeaderRequest::new(leader.into(), me, last);
                let started = raft.handle_transfer_leader(request).await;
                let started = started.map_err(|_| self.stopped_error())?;
                encode(&started.map_err(|error| refused(ReasonCode::CannotTakeOver, &error))?)
            }
        }
    }

    fn check_is_leader(&self, node: NodeId) -> Result<(), RaftCallError> {
        if self.metrics().current_leader != Some(node.0) {
            let message = format!("node {node} is not the leader and cannot make this call");
            return Err(refused(ReasonCode::NotTheLeader, &message));
        }
        Ok(())
    }

    async fn handle_append(
        &self,
        from: NodeId,
        append: AppendRequest,
    ) -> Result<AppendReply, RaftCallError> {
        check_sender(from, append.ballot)?;
        self.check_disk(append.disk)?;
        let entries = decode_entries(&append)?;
        let request = AppendEntriesRequest {
            vote: append.ballot.into(),
            prev_log_id: append.previous.map(Into::into),
            entries,
            leader_commit: append.committed.map(Into::into),
        };
        let response =
            self.inner.raft.append_entries(request).await.map_err(|_| self.stopped_error())?;
        let appended = match response {
            Ok(_) => AppendOutcome::All,
            Err(AppendError::Conflict { .. }) => AppendOutcome::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendOutcome::HigherVote(vote.into()),
        };
        // a deposed leader does not count as seen
        if !matches!(appended, AppendOutcome::HigherVote(_)) {
            self.record_leader_seen(from);
            // a leader of release 0.1 that gave up the only vote expects to be replaced
            if self.holds_only_vote() {
                self.inner.raft.trigger().elect(false).await.map_err(|_| self.stopped_error())?;
            }
        }
        Ok(AppendReply { disk: self.inner.disk.id(), appended })
    }

    async fn handle_vote(
        &self,
        from: NodeId,
        vote_request: RaftVoteRequest,
        transfer_from: Option<StoredVote>,
    ) -> Result<RaftVoteReply, RaftCallError> {
        check_sender(from, vote_request.ballot)?;
        self.check_disk(vote_request.disk)?;
        if let Some(leader) = transfer_from {
            self.pause_elections(NodeId(leader.node));
        }
        let request = VoteRequest {
            vote: vote_request.ballot.into(),
            last_log_id: vote_request.last.map(Into::into),
            leadership_transfer_from: transfer_from.map(Into::into),
        };
        self.inner.raft.vote(request).await.map(Into::into).map_err(|_| self.stopped_error())
    }

    async fn handle_snapshot_chunk(
        &self,
        from: NodeId,
        chunk: &SnapshotChunk,
    ) -> Result<SnapshotChunkReply, RaftCallError> {
        check_sender(from, chunk.ballot)?;
        self.check_disk(chunk.disk)?;
        let own = self.metrics().vote;
        if own > chunk.ballot.into() {
            return Ok(SnapshotChunkReply::Taken(own.into()));
        }
        let record = match self.inner.incoming.lock().await.add_chunk(chunk)? {
            ChunkProgress::Incomplete => {
                self.record_leader_seen(from);
                return Ok(SnapshotChunkReply::Taken(chunk.ballot));
            }
            ChunkProgress::Gap => return Ok(SnapshotChunkReply::StartAgain),
            ChunkProgress::Complete(record) => record,
        };
        // openraft would treat an undecodable snapshot as a local failure
        if let Err(error) = decode_snapshot(&record) {
            return Err(refused(
                ReasonCode::BadSnapshot,
                &format!("the snapshot is damaged or from another release: {error}"),
            ));
        }
        let snapshot = RaftSnapshot { meta: chunk.head.clone().into(), snapshot: record };
        let installed = self.inner.raft.install_full_snapshot(chunk.ballot.into(), snapshot).await;
        let vote = installed.map_err(|_| self.stopped_error())?.vote;
        if vote == chunk.ballot.into() {
            self.record_leader_seen(from);
        }
        Ok(SnapshotChunkReply::Taken(vote.into()))
    }

    /// Refuses a call meant for another database: this voter has lost what it acknowledged.
    fn check_disk(&self, expected: Option<DiskId>) -> Result<(), RaftCallError> {
        let own = self.inner.disk.id();
        let Some(expected) = expected.filter(|&expected| expected != own) else { return Ok(()) };
        let node = self.inner.node;
        let message = format!(
            "the vote of gateway {node} is bound to database {expected}, but it came back with \
             {own}: put the lost file back, or remove the gateway from the cluster and join it \
             again"
        );
        let first = |reported: &mut Option<String>| reported.replace(message.clone()).is_none();
        if self.inner.disk_mismatch.send_if_modified(first) {
            tracing::error!(
                %message,
                "refused by the Raft group: this gateway's registry was replaced"
            );
        }
        Err(refused(ReasonCode::WrongDisk, &message))
    }

    /// Executes a forwarded request if this node is the leader.
    async fn handle_forwarded(
        &self,
        from: NodeId,
        request: LeaderRequest,
        size: usize,
    ) -> Result<Vec<u8>, RaftCallError> {
        let joins =
            matches!(request, LeaderRequest::Members(MemberChange::Add(node)) if node == from);
        if !joins && !self.is_member(from) {
            let message = format!("node {from} is not a member of this registry: join it first");
            return Err(refused(ReasonCode::NotAMember, &message));
        }
        if size > MAX_COMMAND_LEN + 1 {
            return Err(refused(
                ReasonCode::TooLarge,
                &format!("the command has {size} bytes, but the limit is {MAX_COMMAND_LEN}"),
            ));
        }
        let deadline = if matches!(request, LeaderRequest::Members(_)) {
            MEMBERSHIP_TIMEOUT
        } else {
            REQUEST_TIMEOUT
        };
        let reply = match self.is_leader() {
            true => self.execute_as_leader(&request, Instant::now() + deadline).await,
            false => Err(LeaderError::NotLeader),
        };
        encode(&reply)
    }

    fn record_leader_seen(&self, leader: NodeId) {
        *self.inner.leader_last_seen.lock() = Some((leader, Instant::now()));
    }

    fn stopped_error(&self) -> RaftCallError {
        refused(
            ReasonCode::RegistryStopped,
            &format!("the registry of node {} has stopped: {}", self.inner.node, self.stop_cause()),
        )
    }
}

/// Checks that the vote in a call is the caller's own.
fn check_sender(from: NodeId, ballot: StoredVote) -> Result<(), RaftCallError> {
    if ballot.node != from.0 {
        let message = format!("node {from} sent a call on behalf of node {}", NodeId(ballot.node));
        return Err(refused(ReasonCode::WrongSpeaker, &message));
    }
    Ok(())
}

/// Decodes the entries of `append` and checks that they are contiguous with its previous entry.
fn decode_entries(append: &AppendRequest) -> Result<Vec<RaftEntry>, RaftCallError> {
    let mut previous: Option<EntryId> = append.previous;
    let mut entries = Vec::with_capacity(append.entries.len());
    for record in &append.entries {
        let entry: LogEntry = decode_record(RecordKind::Entry, record).map_err(|error| {
            refused(
                ReasonCode::BadEntry,
                &format!("a log entry is damaged or from another release: {error}"),
            )
        })?;
        let expected = previous.map_or(Some(0), |previous| previous.index.checked_add(1));
        let older = previous.is_some_and(|previous| entry.id.term < previous.term);
        if expected != Some(entry.id.index) || older {
            return Err(refused(
                ReasonCode::BadEntry,
                &format!("log entry {} does not follow its predecessor", entry.id.index),
            ));
        }
        previous = Some(entry.id);
        entries.push(entry.into());
    }
    Ok(entries)
}
