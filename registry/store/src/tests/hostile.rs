//! Calls that a well-behaved member of this release never makes.

use super::mesh::{Mesh, init, set_port};
use crate::format::{EntryId, LogEntry, StoredVote};
use crate::member::DiskId;
use crate::message::{
    AppendOutcome, AppendReply, AppendRequest, RaftVoteRequest, SnapshotChunk, SnapshotChunkReply,
    TransferRequest, decode, encode,
};
use crate::raft::{RaftEntry, SnapshotMeta};
use crate::record::{RecordKind, encode_record};
use crate::{RaftCallError, Registry};
use bytes::Bytes;
use causeway_model::NodeId;
use causeway_wire::peer::RegistryMethod;
use openraft::entry::RaftEntry as _;
use proptest::prelude::*;
use std::sync::Arc;
use tempfile::TempDir;

const METHODS: [RegistryMethod; 7] = [
    RegistryMethod::Append,
    RegistryMethod::Vote,
    RegistryMethod::Snapshot,
    RegistryMethod::Propose,
    RegistryMethod::AddLearner,
    RegistryMethod::ReadIndex,
    RegistryMethod::Elect,
];

async fn node() -> (TempDir, Arc<Mesh>, Registry) {
    let dir = tempfile::tempdir().unwrap();
    let mesh = Arc::new(Mesh::default());
    let registry = mesh.open(dir.path(), 1).await;
    registry.initialise(init()).await.unwrap();
    (dir, mesh, registry)
}

fn ballot(node: u64) -> StoredVote {
    StoredVote { term: 9, node, committed: true }
}

fn record(index: u64) -> Bytes {
    let entry = RaftEntry::new_blank(EntryId { term: 9, node: 2, index }.into());
    encode_record(RecordKind::Entry, &LogEntry::from(entry)).unwrap().into()
}

fn append(previous: Option<u64>, entries: Vec<Bytes>) -> Vec<u8> {
    let previous = previous.map(|index| EntryId { term: 1, node: 1, index });
    encode(&AppendRequest { disk: None, ballot: ballot(2), previous, committed: None, entries })
        .unwrap()
}

async fn refusal(registry: &Registry, from: u64, method: RegistryMethod, body: Vec<u8>) -> String {
    match registry.handle_call(NodeId(from), method, body).await {
        Err(RaftCallError::Refused { reason, .. }) => reason.to_string(),
        other => panic!("{method:?} from {from}: {other:?}"),
    }
}

#[tokio::test]
async fn inconsistent_calls_are_refused() {
    let (_dir, mesh, registry) = node().await;
    let vote = encode(&RaftVoteRequest { disk: None, ballot: ballot(2), last: None }).unwrap();
    assert_eq!(refusal(&registry, 3, RegistryMethod::Vote, vote).await, "wrong-speaker");
    assert_eq!(
        refusal(&registry, 3, RegistryMethod::Append, append(None, vec![])).await,
        "wrong-speaker"
    );
    for (previous, entries) in [
        (None, vec![record(1)]),
        (Some(3), vec![record(3)]),
        (Some(3), vec![record(4), record(6)]),
        (Some(u64::MAX), vec![record(0)]),
        (Some(3), vec![Bytes::from_static(b"noise")]),
    ] {
        assert_eq!(
            refusal(&registry, 2, RegistryMethod::Append, append(previous, entries)).await,
            "bad-entry"
        );
    }
    let elect = encode(&()).unwrap();
    assert_eq!(refusal(&registry, 2, RegistryMethod::Elect, elect).await, "not-the-leader");
    let take_over = TransferRequest::TakeOver { disk: None, leader: ballot(2), last: None };
    for (from, reason) in [(2, "not-the-leader"), (1, "wrong-speaker")] {
        let body = encode(&take_over).unwrap();
        assert_eq!(refusal(&registry, from, RegistryMethod::Elect, body).await, reason);
    }
    let mut vote = RaftVoteRequest { disk: Some(DiskId(1)), ballot: ballot(2), last: None };
    assert_eq!(
        refusal(&registry, 2, RegistryMethod::Vote, encode(&vote).unwrap()).await,
        "wrong-disk"
    );
    vote.disk = None;
    assert!(
        registry.handle_call(NodeId(2), RegistryMethod::Vote, encode(&vote).unwrap()).await.is_ok()
    );
    let propose = encode(&set_port(2)).unwrap();
    assert_eq!(refusal(&registry, 7, RegistryMethod::Propose, propose).await, "not-a-member");
    let add = encode(&crate::message::MemberChange::Add(NodeId(8))).unwrap();
    assert_eq!(refusal(&registry, 7, RegistryMethod::AddLearner, add).await, "not-a-member");
    assert_eq!(refusal(&registry, 1, RegistryMethod::ReadIndex, vec![2]).await, "unknown-version");
    assert_eq!(refusal(&registry, 1, RegistryMethod::ReadIndex, vec![]).await, "malformed");
    assert_eq!(
        registry.propose(set_port(5)).await.unwrap().outcome,
        causeway_catalog::CommandOutcome::Done
    );
    mesh.stop(1).await;
}

#[tokio::test]
async fn an_invalid_snapshot_does_not_stop_the_node() {
    let (_dir, mesh, registry) = node().await;
    let meta = SnapshotMeta {
        last_log_id: Some(EntryId { term: 9, node: 2, index: 500 }.into()),
        ..SnapshotMeta::default()
    };
    let data = Bytes::from_static(b"noise");
    let chunk = SnapshotChunk {
        disk: None,
        ballot: ballot(2),
        head: (&meta).into(),
        offset: 0,
        data,
        done: true,
    };
    assert_eq!(
        refusal(&registry, 2, RegistryMethod::Snapshot, encode(&chunk).unwrap()).await,
        "bad-snapshot"
    );
    assert_eq!(*registry.failure().borrow(), None);
    assert_eq!(
        registry.propose(set_port(5)).await.unwrap().outcome,
        causeway_catalog::CommandOutcome::Done
    );
    mesh.stop(1).await;
}

#[tokio::test]
async fn a_replaced_leader_is_ignored() {
    let (_dir, mesh, registry) = node().await;
    let stale = StoredVote { term: 0, ..ballot(2) };
    let append = |ballot| {
        let append =
            AppendRequest { disk: None, ballot, previous: None, committed: None, entries: vec![] };
        encode(&append).unwrap()
    };
    let chunk = |ballot, done| {
        let head = (&SnapshotMeta::default()).into();
        let data = Bytes::from_static(b"the beginning of one");
        encode(&SnapshotChunk { disk: None, ballot, head, offset: 0, data, done }).unwrap()
    };
    let call = async |method, body| registry.handle_call(NodeId(2), method, body).await.unwrap();
    let appended =
        decode::<AppendReply>(&call(RegistryMethod::Append, append(stale)).await).unwrap().appended;
    let AppendOutcome::HigherVote(own) = appended else { panic!("{appended:?}") };
    for done in [false, true] {
        let taken =
            decode::<SnapshotChunkReply>(&call(RegistryMethod::Snapshot, chunk(stale, done)).await)
                .unwrap();
        assert_eq!(taken, SnapshotChunkReply::Taken(own), "it is told of the vote");
    }
    assert!(!registry.leader_seen_recently(NodeId(2)));
    assert_eq!(registry.status().leader, Some(NodeId(1)));

    // A leader with a newer term counts as seen after a snapshot chunk or an append.
    let newer = StoredVote { term: own.term + 1, ..ballot(2) };
    let taken =
        decode::<SnapshotChunkReply>(&call(RegistryMethod::Snapshot, chunk(newer, false)).await)
            .unwrap();
    assert_eq!(taken, SnapshotChunkReply::Taken(newer));
    assert!(registry.leader_seen_recently(NodeId(2)));
    mesh.stop(1).await;

    let (_dir, mesh, registry) = node().await;
    let appended =
        registry.handle_call(NodeId(2), RegistryMethod::Append, append(newer)).await.unwrap();
    let appended = decode::<AppendReply>(&appended).unwrap().appended;
    assert!(!matches!(appended, AppendOutcome::HigherVote(_)), "{appended:?}");
    assert!(registry.leader_seen_recently(NodeId(2)));
    mesh.stop(1).await;
}

#[test]
fn random_bytes_are_refused() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (_dir, mesh, registry) = runtime.block_on(node());
    proptest!(|(method in prop::sample::select(&METHODS[..]), noise: Vec<u8>, versioned: bool)| {
        let mut body = noise;
        if versioned {
            body.insert(0, 1);
        }
        // An empty read index request is the only call that random bytes can form, and node 2 is
        // not the leader.
        if !(method == RegistryMethod::ReadIndex && body == [1]) {
            prop_assert!(runtime.block_on(registry.handle_call(NodeId(2), method, body)).is_err());
        }
    });
    assert_eq!(*registry.failure().borrow(), None);
    runtime.block_on(mesh.stop(1));
}
