//! Calls from other nodes. They are authenticated members of the cluster, and still may be of another release or in the
//! wrong: what they send is checked before openraft sees it, which would panic over some of it.

use super::members::MEMBERSHIP_TIMEOUT;
use super::{REQUEST_TIMEOUT, Registry};
use crate::RaftCallError;
use crate::format::{EntryId, LogEntry, StoredVote};
use crate::machine::decode_snapshot;
use crate::member::DiskId;
use crate::message::{
    AppendReply, AppendRequest, LeaderError, LeaderRequest, MAX_COMMAND_LEN, MemberChange, RaftVoteReply,
    RaftVoteRequest, SnapshotChunk, SnapshotChunkReply, decode, encode, refused,
};
use crate::network::WRONG_DISK;
use crate::raft::{RaftEntry, RaftSnapshot};
use crate::record::{RecordKind, decode_record};
use crate::snapshot::ChunkProgress;
use causeway_model::NodeId;
use causeway_wire::peer::RegistryMethod;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest};
use std::io::Cursor;
use std::sync::PoisonError;
use tokio::time::Instant;

/// The reason of a refusal by a node that takes no part any more.
pub(super) const STOPPED: &str = "registry-stopped";

impl Registry {
    /// Answers a call of `from`, which must be the caller's authenticated node id.
    ///
    /// # Errors
    /// [`RaftCallError::Refused`]: the body is malformed or of another release, the caller may not
    /// ask this, or this node takes no part any more.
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
            RegistryMethod::Vote => encode(&self.handle_vote(from, decode(&body)?).await?),
            RegistryMethod::Snapshot => encode(&self.handle_snapshot_chunk(from, &decode(&body)?).await?),
            RegistryMethod::Propose => {
                self.handle_forwarded(from, LeaderRequest::Propose(decode(&body)?), body.len()).await
            }
            RegistryMethod::AddLearner => {
                self.handle_forwarded(from, LeaderRequest::Members(decode(&body)?), 0).await
            }
            RegistryMethod::ReadIndex => {
                decode::<()>(&body)?;
                self.handle_forwarded(from, LeaderRequest::ReadIndex, 0).await
            }
            RegistryMethod::Elect => {
                decode::<()>(&body)?;
                encode(&self.handle_elect(from).await?)
            }
        }
    }

    async fn handle_append(
        &self,
        from: NodeId,
        handle_append: AppendRequest,
    ) -> Result<AppendReply, RaftCallError> {
        check_sender(from, handle_append.ballot)?;
        self.check_disk(handle_append.disk)?;
        let entries = decode_entries(&handle_append)?;
        let request = AppendEntriesRequest {
            vote: handle_append.ballot.into(),
            prev_log_id: handle_append.previous.map(Into::into),
            entries,
            leader_commit: handle_append.committed.map(Into::into),
        };
        let response = self.inner.raft.append_entries(request).await.map_err(|_| self.stopped_error())?;
        // one that was replaced and does not know it leads nobody
        if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
            self.record_leader_seen(from);
        }
        Ok(AppendReply { disk: self.inner.disk.id(), appended: response.into() })
    }

    async fn handle_vote(
        &self,
        from: NodeId,
        vote_request: RaftVoteRequest,
    ) -> Result<RaftVoteReply, RaftCallError> {
        check_sender(from, vote_request.ballot)?;
        self.check_disk(vote_request.disk)?;
        let request =
            VoteRequest { vote: vote_request.ballot.into(), last_log_id: vote_request.last.map(Into::into) };
        self.inner.raft.vote(request).await.map(Into::into).map_err(|_| self.stopped_error())
    }

    async fn handle_snapshot_chunk(
        &self,
        from: NodeId,
        chunk: &SnapshotChunk,
    ) -> Result<SnapshotChunkReply, RaftCallError> {
        check_sender(from, chunk.ballot)?;
        self.check_disk(chunk.disk)?;
        let own = self.inner.raft.metrics().borrow().vote;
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
        // openraft would take a snapshot that does not decode for a failure of this node
        if let Err(error) = decode_snapshot(&record) {
            return Err(refused(
                "bad-snapshot",
                &format!("the snapshot is damaged or of another release: {error}"),
            ));
        }
        let snapshot =
            RaftSnapshot { meta: chunk.head.clone().into(), snapshot: Box::new(Cursor::new(record)) };
        let installed = self.inner.raft.install_full_snapshot(chunk.ballot.into(), snapshot).await;
        let handle_vote = installed.map_err(|_| self.stopped_error())?.vote;
        if handle_vote == chunk.ballot.into() {
            self.record_leader_seen(from);
        }
        Ok(SnapshotChunkReply::Taken(handle_vote.into()))
    }

    /// A voter that has another database than the one its vote is bound to has forgotten what it acknowledged.
    fn check_disk(&self, expected: Option<DiskId>) -> Result<(), RaftCallError> {
        let own = self.inner.disk.id();
        let Some(expected) = expected.filter(|&expected| expected != own) else { return Ok(()) };
        let node = self.inner.node;
        let message = format!(
            "gateway {node} votes with database {expected} and came back with {own}: put the lost file back, or remove the \
             gateway from the cluster and let it join again"
        );
        let first = |reported: &mut Option<String>| reported.replace(message.clone()).is_none();
        if self.inner.disk_mismatch.send_if_modified(first) {
            tracing::error!(%message, "the registry takes no part");
        }
        Err(refused(WRONG_DISK, &message))
    }

    /// Does for another node what only the leader can, if this node leads.
    async fn handle_forwarded(
        &self,
        from: NodeId,
        request: LeaderRequest,
        size: usize,
    ) -> Result<Vec<u8>, RaftCallError> {
        let joins = matches!(request, LeaderRequest::Members(MemberChange::Add(node)) if node == from);
        if !joins && !self.is_member(from) {
            let message = format!("node {from} is not a member of this registry: let it join first");
            return Err(refused("not-a-member", &message));
        }
        if size > MAX_COMMAND_LEN + 1 {
            return Err(refused(
                "too-large",
                &format!("a command of {size} bytes; the most is {MAX_COMMAND_LEN}"),
            ));
        }
        let leads = self.inner.raft.metrics().borrow().state.is_leader();
        let deadline =
            if matches!(request, LeaderRequest::Members(_)) { MEMBERSHIP_TIMEOUT } else { REQUEST_TIMEOUT };
        let reply = match leads {
            true => self.execute_as_leader(&request, Instant::now() + deadline).await,
            false => Err(LeaderError::NotLeader),
        };
        encode(&reply)
    }

    fn record_leader_seen(&self, leader: NodeId) {
        let mut last_seen = self.inner.leader_last_seen.lock().unwrap_or_else(PoisonError::into_inner);
        *last_seen = Some((leader, Instant::now()));
    }

    pub(super) fn stopped_error(&self) -> RaftCallError {
        refused(STOPPED, &format!("node {} takes no part any more: {}", self.inner.node, self.stop_cause()))
    }
}

/// Nobody speaks for another leader or candidate.
fn check_sender(from: NodeId, ballot: StoredVote) -> Result<(), RaftCallError> {
    if ballot.node != from.0 {
        let message = format!("node {from} speaks for node {}", NodeId(ballot.node));
        return Err(refused("wrong-speaker", &message));
    }
    Ok(())
}

/// The entries of `append`, which must follow each other and what is said to be before them.
fn decode_entries(append: &AppendRequest) -> Result<Vec<RaftEntry>, RaftCallError> {
    let mut previous: Option<EntryId> = append.previous;
    let mut entries = Vec::with_capacity(append.entries.len());
    for record in &append.entries {
        let entry: LogEntry = decode_record(RecordKind::Entry, record).map_err(|error| {
            refused("bad-entry", &format!("a log entry is damaged or of another release: {error}"))
        })?;
        let expected = previous.map_or(Some(0), |previous| previous.index.checked_add(1));
        let older = previous.is_some_and(|previous| entry.id.term < previous.term);
        if expected != Some(entry.id.index) || older {
            return Err(refused(
                "bad-entry",
                &format!("log entry {} does not follow its predecessor", entry.id.index),
            ));
        }
        previous = Some(entry.id);
        entries.push(entry.into());
    }
    Ok(entries)
}
