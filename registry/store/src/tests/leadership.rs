//! Heartbeats, the leader's lease, and membership changes while leadership is in doubt.

use super::mesh::{Cut, Mesh, SOON, set_port, until};
use super::voting::Voters;
use crate::format::{EntryId, LogEntry, StoredMembers, StoredVote};
use crate::member::{DiskId, RaftMember};
use crate::message::{
    AppendOutcome, AppendReply, AppendRequest, LeaderError, MemberChange, decode, encode,
};
use crate::raft::{EntryPayload, RaftEntry};
use crate::record::{RecordKind, encode_record};
use crate::{RaftTiming, Registry, StoreConfig};
use causeway_model::NodeId;
use causeway_wire::peer::RegistryMethod;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// One attempt to add a learner, after the leadership was confirmed.
async fn add_as_leader(registry: &Registry) -> Result<(), LeaderError> {
    registry.change_members(&MemberChange::Add(NodeId(9)), Instant::now() + SOON).await
}

#[tokio::test(start_paused = true)]
async fn an_idle_leader_calls_a_member_about_nine_times_per_second() {
    let group = Voters::alone(2).await;
    let calls = || *group.mesh.calls.lock().unwrap();
    let started = Instant::now();
    let goal = calls() + 30;
    until("heartbeats are sent", || calls() >= goal).await;
    // Some of the calls may still belong to the last commit.
    assert!(started.elapsed() > Duration::from_millis(2500), "{:?}", started.elapsed());
    group.stop(&[1, 2]).await;
}

#[tokio::test(start_paused = true)]
async fn a_membership_change_waits_for_an_expired_lease() {
    let group = Voters::new(3).await;
    let drop_replies = |cut| (2..=3).for_each(|node| group.mesh.cut_one_way(node, 1, cut));
    drop_replies(true);
    let lease = Some(RaftTiming::default().election_max);
    let expired = || group.node(1).members()[1..].iter().all(|member| member.silent > lease);
    until("the lease expires", expired).await;
    drop_replies(false);
    add_as_leader(group.node(1)).await.unwrap();
    group.stop(&[1, 2, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn a_discarded_membership_change_is_left_to_the_next_leader() {
    let group = Voters::new(3).await;
    group.caught_up().await;
    group.mesh.cut(1, Cut::Swallowed);
    let replace_leader = async {
        let leader = group.leader(&[2, 3]).await;
        group.node(leader).propose(set_port(2)).await.unwrap();
        group.mesh.heal(1);
    };
    let (added, ()) = tokio::join!(add_as_leader(group.node(1)), replace_leader);
    assert!(matches!(added, Err(LeaderError::NotLeader)), "{added:?}");
    group.stop(&[1, 2, 3]).await;
}

/// Sends `entries`, the committed start of the log, as node 2.
async fn replicate(registry: &Registry, entries: &[LogEntry]) -> AppendReply {
    let record = |entry: &LogEntry| encode_record(RecordKind::Entry, entry).unwrap().into();
    let request = AppendRequest {
        disk: None,
        ballot: StoredVote { term: 9, node: 2, committed: true },
        previous: None,
        committed: entries.last().map(|entry| entry.id),
        entries: entries.iter().map(record).collect(),
    };
    let reply = registry.handle_call(NodeId(2), RegistryMethod::Append, encode(&request).unwrap());
    decode(&reply.await.unwrap()).unwrap()
}

/// A log in which node 1 is the only voter, with its database or with a lost one.
async fn log_of_only_voter(registry: &Registry, is_lost: bool) -> [LogEntry; 1] {
    let own = replicate(registry, &[]).await.disk;
    let member = RaftMember { disk: Some(if is_lost { DiskId(!own.0) } else { own }) };
    let members = StoredMembers { voters: vec![[1].into()], all: [(1, member)].into() };
    [LogEntry::from(RaftEntry {
        log_id: EntryId { term: 9, node: 2, index: 0 }.into(),
        payload: EntryPayload::Membership(members.into()),
    })]
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_takes_over_unless_the_vote_belongs_to_a_lost_disk() {
    for is_lost in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mesh = Arc::new(Mesh::default());
        let timing = RaftTiming::with_election_timeout(SOON);
        let config = StoreConfig { timing, ..StoreConfig::new(dir.path(), NodeId(1)) };
        let registry = mesh.open_with(config).await.unwrap();
        let log = log_of_only_voter(&registry, is_lost).await;
        // The node acts on a membership in a call after the one that commits it.
        for _ in 0..50 {
            replicate(&registry, &log).await;
        }
        let outcome = replicate(&registry, &log).await.appended;
        assert_eq!(outcome == AppendOutcome::All, is_lost, "{outcome:?}");
        mesh.stop(1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_replay_does_not_use_the_vote_of_a_lost_disk() {
    for (is_lost, restarts) in [(false, false), (false, true), (true, false), (true, true)] {
        let dir = tempfile::tempdir().unwrap();
        let mesh = Arc::new(Mesh::default());
        let config = StoreConfig::new(dir.path(), NodeId(1));
        let mut registry = mesh.open_with(config.clone()).await.unwrap();
        replicate(&registry, &log_of_only_voter(&registry, is_lost).await).await;
        if restarts {
            mesh.stop(1).await;
            registry = mesh.open_with(config).await.unwrap();
        }
        // many election timeouts on the paused clock
        let elected = tokio::time::timeout(Duration::from_secs(60), async {
            let mut polls = tokio::time::interval(Duration::from_millis(100));
            while registry.status().leader != Some(NodeId(1)) {
                polls.tick().await;
            }
        });
        assert_eq!(elected.await.is_err(), is_lost, "restarts: {restarts}");
        let outcome = replicate(&registry, &[]).await.appended;
        assert_eq!(outcome == AppendOutcome::All, is_lost, "restarts: {restarts}: {outcome:?}");
        mesh.stop(1).await;
    }
}
