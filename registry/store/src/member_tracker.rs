//! Tracks other members: when each last responded, and its database ID.
//!
//! Response times are valid for one term only. A node sends no calls while it is not the leader, so
//! idle time from that period is meaningless.

use crate::member::DiskId;
use causeway_model::NodeId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of tracked nodes: far more than a cluster has gateways.
const MAX_NODES: usize = 4096;

/// The tracked state of one other node.
#[derive(Clone, Debug, Default)]
struct TrackedMember {
    /// The term to which the timestamps belong.
    term: u64,
    first_request: Option<Instant>,
    last_response: Option<Instant>,
    disk: Option<DiskId>,
}

/// The tracked state of all other nodes.
#[derive(Debug, Default)]
pub(crate) struct MemberTracker {
    nodes: Mutex<BTreeMap<NodeId, TrackedMember>>,
}

impl MemberTracker {
    fn update(&self, node: NodeId, note: impl FnOnce(&mut TrackedMember)) {
        let mut nodes = self.nodes.lock();
        if nodes.len() < MAX_NODES || nodes.contains_key(&node) {
            note(nodes.entry(node).or_default());
        }
    }

    /// Records a Raft call to `node` in `term`.
    pub(crate) fn record_request(&self, node: NodeId, term: u64) {
        self.update(node, |member| {
            if member.term < term {
                member.term = term;
                member.first_request = None;
                member.last_response = None;
            }
            if member.term == term {
                member.first_request.get_or_insert_with(Instant::now);
            }
        });
    }

    /// Records a response from `node` in `term`.
    pub(crate) fn record_response(&self, node: NodeId, term: u64) {
        self.update(node, |member| {
            if member.term == term {
                member.last_response = Some(Instant::now());
            }
        });
    }

    /// Records the database ID that `node` reported.
    pub(crate) fn record_disk(&self, node: NodeId, disk: DiskId) {
        self.update(node, |member| member.disk = Some(disk));
    }

    /// The time since `node` last responded in `term`; `None` if it has not.
    pub(crate) fn since_last_response(&self, node: NodeId, term: u64) -> Option<Duration> {
        self.get_in_term(node, term)?.last_response.map(|when| when.elapsed())
    }

    /// The time since `node` last responded in `term`, or since the first call if it has not.
    pub(crate) fn unresponsive_for(&self, node: NodeId, term: u64) -> Option<Duration> {
        let member = self.get_in_term(node, term)?;
        member.last_response.or(member.first_request).map(|when| when.elapsed())
    }

    /// The state of `node`, if its timestamps belong to `term`.
    fn get_in_term(&self, node: NodeId, term: u64) -> Option<TrackedMember> {
        self.nodes.lock().get(&node).filter(|member| member.term == term).cloned()
    }

    /// The database ID of `node`.
    pub(crate) fn disk(&self, node: NodeId) -> Option<DiskId> {
        self.nodes.lock().get(&node)?.disk
    }

    /// Removes a node that left the group.
    pub(crate) fn remove(&self, node: NodeId) {
        self.nodes.lock().remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn unresponsiveness_in_an_earlier_term_does_not_count() {
        let contacts = MemberTracker::default();
        let node = NodeId(2);
        let short = Duration::from_secs(1);
        let long = Duration::from_secs(3600);
        contacts.record_request(node, 1);
        advance(short).await;
        assert_eq!(
            (contacts.since_last_response(node, 1), contacts.unresponsive_for(node, 1)),
            (None, Some(short))
        );
        contacts.record_response(node, 1);
        contacts.record_disk(node, DiskId(7));
        advance(long).await;
        assert_eq!(contacts.since_last_response(node, 1), Some(long));

        // Leader again in a later term, with no request sent yet.
        assert_eq!(
            (contacts.since_last_response(node, 9), contacts.unresponsive_for(node, 9)),
            (None, None)
        );
        contacts.record_request(node, 9);
        advance(short).await;
        assert_eq!(
            (contacts.since_last_response(node, 9), contacts.unresponsive_for(node, 9)),
            (None, Some(short))
        );
        // A late response from the earlier term.
        contacts.record_response(node, 1);
        assert_eq!(contacts.since_last_response(node, 9), None);
        contacts.record_response(node, 9);
        assert_eq!(contacts.since_last_response(node, 9), Some(Duration::ZERO));
        // The member's disk ID is kept.
        assert_eq!(contacts.disk(node), Some(DiskId(7)));
    }
}
