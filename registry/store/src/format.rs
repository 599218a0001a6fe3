//! Disk and wire formats of Raft's values. They are separate types, so that changes in openraft do
//! not affect them.

use crate::member::RaftMember;
use crate::raft::{
    EntryPayload, LogId, RaftEntry, RaftMembership, RaftVote, SnapshotMeta, StoredMembership,
};
use causeway_catalog::Command;
use openraft::impls::leader_id_adv::LeaderId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A log entry's ID: the term and leader that proposed it, and its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EntryId {
    pub(crate) term: u64,
    pub(crate) node: u64,
    pub(crate) index: u64,
}

impl From<LogId> for EntryId {
    fn from(id: LogId) -> Self {
        Self { term: id.leader_id.term, node: id.leader_id.node_id, index: id.index }
    }
}

impl From<EntryId> for LogId {
    fn from(id: EntryId) -> Self {
        Self::new(LeaderId { term: id.term, node_id: id.node }, id.index)
    }
}

/// A node's vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredVote {
    pub(crate) term: u64,
    pub(crate) node: u64,
    pub(crate) committed: bool,
}

impl From<RaftVote> for StoredVote {
    fn from(vote: RaftVote) -> Self {
        Self { term: vote.leader_id.term, node: vote.leader_id.node_id, committed: vote.committed }
    }
}

impl From<StoredVote> for RaftVote {
    fn from(ballot: StoredVote) -> Self {
        Self {
            leader_id: LeaderId { term: ballot.term, node_id: ballot.node },
            committed: ballot.committed,
        }
    }
}

/// Group membership: the voter sets (two during joint consensus) and all members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredMembers {
    pub(crate) voters: Vec<BTreeSet<u64>>,
    pub(crate) all: BTreeMap<u64, RaftMember>,
}

impl From<&RaftMembership> for StoredMembers {
    fn from(membership: &RaftMembership) -> Self {
        Self {
            voters: membership.get_joint_config().clone(),
            all: membership.nodes().map(|(&node, &member)| (node, member)).collect(),
        }
    }
}

impl From<StoredMembers> for RaftMembership {
    fn from(mut members: StoredMembers) -> Self {
        for &voter in members.voters.iter().flatten() {
            members.all.entry(voter).or_default();
        }
        // fails only for a voter that is not a member
        Self::new(members.voters, members.all).unwrap_or_default()
    }
}

/// A log entry's payload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "built once, encoded and dropped")]
pub(crate) enum LogPayload {
    /// A leader's first, empty entry.
    Blank,
    /// A catalog command.
    Command(Command),
    /// A membership change.
    Members(StoredMembers),
}

/// One log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogEntry {
    pub(crate) id: EntryId,
    content: LogPayload,
}

impl From<RaftEntry> for LogEntry {
    fn from(entry: RaftEntry) -> Self {
        let content = match entry.payload {
            EntryPayload::Blank => LogPayload::Blank,
            EntryPayload::Normal(command) => LogPayload::Command(command),
            EntryPayload::Membership(membership) => LogPayload::Members((&membership).into()),
        };
        Self { id: entry.log_id.into(), content }
    }
}

impl From<LogEntry> for RaftEntry {
    fn from(entry: LogEntry) -> Self {
        let payload = match entry.content {
            LogPayload::Blank => EntryPayload::Blank,
            LogPayload::Command(command) => EntryPayload::Normal(command),
            LogPayload::Members(members) => EntryPayload::Membership(members.into()),
        };
        Self { log_id: entry.id.into(), payload }
    }
}

/// Snapshot metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    pub(crate) last: Option<EntryId>,
    pub(crate) members_at: Option<EntryId>,
    pub(crate) members: StoredMembers,
    /// Unused, but part of the format.
    pub(crate) name: String,
}

impl From<&SnapshotMeta> for SnapshotHeader {
    fn from(meta: &SnapshotMeta) -> Self {
        let name =
            |id: LogId| format!("T{}-N{}-{}", id.leader_id.term, id.leader_id.node_id, id.index);
        Self {
            last: meta.last_log_id.map(Into::into),
            members_at: meta.last_membership.log_id().map(Into::into),
            members: meta.last_membership.membership().into(),
            name: meta.last_log_id.map_or_else(|| "empty".to_owned(), name),
        }
    }
}

impl From<SnapshotHeader> for SnapshotMeta {
    fn from(head: SnapshotHeader) -> Self {
        Self {
            last_log_id: head.last.map(Into::into),
            last_membership: StoredMembership::new(
                head.members_at.map(Into::into),
                head.members.into(),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::DiskId;
    use crate::record::{RecordKind, decode_record, encode_record};

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn the_layout_of_release_0_1_is_kept() {
        let id = EntryId { term: 3, node: 7, index: 300 };
        let blank =
            encode_record(RecordKind::Entry, &LogEntry { id, content: LogPayload::Blank }).unwrap();
        assert_eq!(
            hex(&blank),
            concat!("0001", "00000006", "d009d862531778690cef00dc2d5b7289", "0307fb2c0100")
        );
        let ballot =
            encode_record(RecordKind::Vote, &StoredVote { term: 3, node: 7, committed: true })
                .unwrap();
        assert_eq!(
            hex(&ballot),
            concat!("0001", "00000003", "179a5df49f3adf9ebf2707ffec2e6b70", "030701")
        );
        assert_eq!(decode_record::<LogEntry>(RecordKind::Entry, &blank).unwrap().id, id);
    }

    #[test]
    fn a_membership_entry_round_trips() {
        let membership = RaftMembership::from(StoredMembers {
            voters: vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])],
            all: BTreeMap::from([(4, RaftMember { disk: Some(DiskId(9)) })]),
        });
        let entry = RaftEntry {
            log_id: EntryId { term: 2, node: 1, index: 9 }.into(),
            payload: EntryPayload::Membership(membership),
        };
        let record = encode_record(RecordKind::Entry, &LogEntry::from(entry.clone())).unwrap();
        assert_eq!(
            RaftEntry::from(decode_record::<LogEntry>(RecordKind::Entry, &record).unwrap()),
            entry
        );
    }
}
