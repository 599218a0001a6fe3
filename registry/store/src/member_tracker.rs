//! What the calls to and from other members tell of them: who answered when, with which database, and which commands each
//! knows.
//!
//! When somebody answered counts for one term only: between two leaderships a node calls nobody, and the silence of that time
//! says nothing about the others.

use crate::member::DiskId;
use causeway_model::NodeId;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// How many other nodes are remembered: far more than a cluster has gateways.
const MAX_NODES: usize = 4096;
/// How many command numbers of one node are remembered.
const MAX_COMMANDS: usize = 1024;

/// What is known of one other node.
#[derive(Clone, Debug, Default)]
struct TrackedMember {
    /// The term of the calls that the times are of.
    term: u64,
    first_request: Option<Instant>,
    last_response: Option<Instant>,
    disk: Option<DiskId>,
    commands: Option<Vec<u16>>,
}

/// What is known of the other nodes.
#[derive(Debug, Default)]
pub(crate) struct MemberTracker {
    nodes: Mutex<BTreeMap<NodeId, TrackedMember>>,
}

impl MemberTracker {
    fn nodes(&self) -> MutexGuard<'_, BTreeMap<NodeId, TrackedMember>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, node: NodeId, note: impl FnOnce(&mut TrackedMember)) {
        let mut nodes = self.nodes();
        if nodes.len() < MAX_NODES || nodes.contains_key(&node) {
            note(nodes.entry(node).or_default());
        }
    }

    /// A Raft call of `term` to `node` is made.
    pub(crate) fn record_request(&self, node: NodeId, term: u64) {
        self.update(node, |member| {
            if member.term < term {
                (member.term, member.first_request, member.last_response) = (term, None, None);
            }
            if member.term == term {
                member.first_request.get_or_insert_with(Instant::now);
            }
        });
    }

    /// `node` answered a Raft call of `term`.
    pub(crate) fn record_response(&self, node: NodeId, term: u64) {
        self.update(node, |member| {
            if member.term == term {
                member.last_response = Some(Instant::now());
            }
        });
    }

    /// `node` said which database it has.
    pub(crate) fn record_disk(&self, node: NodeId, disk: DiskId) {
        self.update(node, |member| member.disk = Some(disk));
    }

    /// `node` said which commands it knows.
    pub(crate) fn record_commands(&self, node: NodeId, mut commands: Vec<u16>) {
        commands.truncate(MAX_COMMANDS);
        self.update(node, |member| member.commands = Some(commands));
    }

    /// How long ago `node` answered a call of `term` last; `None` if it never did.
    pub(crate) fn since_last_response(&self, node: NodeId, term: u64) -> Option<Duration> {
        self.get_in_term(node, term)?.last_response.map(|when| when.elapsed())
    }

    /// For how long `node` has not answered in `term`, at least: counted from the first call if it never did.
    pub(crate) fn unresponsive_for(&self, node: NodeId, term: u64) -> Option<Duration> {
        let member = self.get_in_term(node, term)?;
        member.last_response.or(member.first_request).map(|when| when.elapsed())
    }

    /// The contact with `node`, if its times are of `term`.
    fn get_in_term(&self, node: NodeId, term: u64) -> Option<TrackedMember> {
        self.nodes().get(&node).filter(|member| member.term == term).cloned()
    }

    /// The database that `node` has.
    pub(crate) fn disk(&self, node: NodeId) -> Option<DiskId> {
        self.nodes().get(&node)?.disk
    }

    /// Whether `node` said that it knows the command with this number.
    pub(crate) fn supports_command(&self, node: NodeId, number: u16) -> bool {
        let nodes = self.nodes();
        nodes
            .get(&node)
            .and_then(|member| member.commands.as_ref())
            .is_some_and(|known| known.contains(&number))
    }

    /// Forgets a node that left the group.
    pub(crate) fn remove(&self, node: NodeId) {
        self.nodes().remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn the_silence_of_an_earlier_leadership_does_not_count() {
        let (contacts, node) = (MemberTracker::default(), NodeId(2));
        let (short, long) = (Duration::from_secs(1), Duration::from_secs(3600));
        contacts.record_request(node, 1);
        advance(short).await;
        assert_eq!(
            (contacts.since_last_response(node, 1), contacts.unresponsive_for(node, 1)),
            (None, Some(short))
        );
        contacts.record_response(node, 1);
        contacts.record_disk(node, DiskId(7));
        contacts.record_commands(node, vec![3]);
        advance(long).await;
        assert_eq!(contacts.since_last_response(node, 1), Some(long));

        // it leads again, and has not called anybody yet
        assert_eq!((contacts.since_last_response(node, 9), contacts.unresponsive_for(node, 9)), (None, None));
        contacts.record_request(node, 9);
        advance(short).await;
        assert_eq!(
            (contacts.since_last_response(node, 9), contacts.unresponsive_for(node, 9)),
            (None, Some(short))
        );
        // an answer that was on its way
        contacts.record_response(node, 1);
        assert_eq!(contacts.since_last_response(node, 9), None);
        contacts.record_response(node, 9);
        assert_eq!(contacts.since_last_response(node, 9), Some(Duration::ZERO));
        // what else is known of it stays
        assert!(contacts.disk(node) == Some(DiskId(7)) && contacts.supports_command(node, 3));
    }
}
