//! Table replication messages between gateways of one cluster.

use crate::{TableDigest, WorkloadRow};
use causeway_model::{NodeId, ReasonCode, WorkloadId};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// Identifies one process of a gateway node. A newer incarnation fences the older one: its messages
/// are ignored, and its rows are removed after the dead-gateway grace period.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Incarnation(pub u64);

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A change to the sender's table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowChange {
    /// The row is new or changed; its `seq` is the version of the change.
    Up(Arc<WorkloadRow>),
    /// The workload is no longer attached to the sender.
    Gone {
        /// The workload.
        workload: WorkloadId,
        /// The version of the change.
        seq: u64,
    },
}

impl RowChange {
    /// The version of the change.
    pub fn seq(&self) -> u64 {
        match self {
            Self::Up(row) => row.seq,
            Self::Gone { seq, .. } => *seq,
        }
    }

    pub(crate) fn encoded_len(&self) -> usize {
        match self {
            Self::Up(row) => row.encoded_len() + 9,
            Self::Gone { .. } => 27,
        }
    }
}

/// A message between sibling gateways. All describe the *sender's* table, except `SnapshotRequest`,
/// which refers to the receiver's. The transport identifies the sender. A message has at most
/// [`PresenceMessage::MAX_ROWS`] rows and about [`PresenceMessage::MAX_BYTES`] bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PresenceMessage {
    /// The first message on a connection.
    Hello {
        /// The sender's incarnation.
        incarnation: Incarnation,
        /// The version of the sender's table, incremented by each change.
        version: u64,
        /// The digest of the sender's table at that version.
        digest: TableDigest,
    },
    /// The changes between two versions. Only the last change to each workload is sent.
    Deltas {
        /// The sender's incarnation.
        incarnation: Incarnation,
        /// The minimum replica version to which the changes apply.
        from: u64,
        /// The replica's version afterward.
        to: u64,
        /// The changes, in the order of their versions, all in (`from`, `to`].
        changes: Vec<RowChange>,
    },
    /// A periodic digest of the sender's table.
    Digest {
        /// The sender's incarnation.
        incarnation: Incarnation,
        /// The version of the sender's table.
        version: u64,
        /// The digest of the sender's table at that version.
        digest: TableDigest,
    },
    /// Requests missing rows. The reply is deltas, or a snapshot if `full` is set or the journal
    /// does not go back far enough.
    SnapshotRequest {
        /// The receiver's incarnation, as known to the sender.
        incarnation: Incarnation,
        /// The version of the sender's replica; 0 if it has none.
        have: u64,
        /// Whether the whole table is needed because the digests differ.
        full: bool,
    },
    /// One part of a snapshot of the sender's table.
    Snapshot {
        /// The sender's incarnation.
        incarnation: Incarnation,
        /// The version at which the snapshot was taken.
        version: u64,
        /// The number of this part, from 0.
        part: u32,
        /// Whether this is the last part. Rows absent from all parts are removed.
        last: bool,
        /// Rows, each with its `seq` at most `version`.
        rows: Vec<Arc<WorkloadRow>>,
    },
    /// The sender is alive.
    Heartbeat {
        /// The sender's incarnation.
        incarnation: Incarnation,
        /// The version of the sender's table.
        version: u64,
    },
}

/// Why a message was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PresenceMessageError {
    /// The sender is not a known sibling.
    #[error(
        "presence message from node {node}, which is not a gateway of this cluster or was removed \
         from it"
    )]
    NotASibling {
        /// The sender.
        node: NodeId,
    },
    /// The message has too many rows.
    #[error(
        "message has {count} rows, but the limit is 256: the sender is faulty or runs an \
         incompatible release"
    )]
    TooManyRows {
        /// The number of rows.
        count: usize,
    },
    /// The version numbers are inconsistent.
    #[error(
        "message for versions {from} to {to} is inconsistent: the sender is faulty or runs an \
         incompatible release"
    )]
    BadVersions {
        /// The lower version.
        from: u64,
        /// The upper version.
        to: u64,
    },
}

impl PresenceMessageError {
    /// The stable code for logs and metrics.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::NotASibling { .. } => ReasonCode::NotASibling,
            Self::TooManyRows { .. } => ReasonCode::TooManyRows,
            Self::BadVersions { .. } => ReasonCode::BadVersions,
        }
    }
}

impl PresenceMessage {
    /// Maximum number of rows per message.
    pub const MAX_ROWS: usize = 256;
    /// No more rows are added once a message reaches this size: a quarter of the control frame
    /// limit.
    pub const MAX_BYTES: usize = 256 * 1024;

    /// Checks the row count and version order. Rows are validated individually later, so that one
    /// invalid row does not block the others.
    ///
    /// # Errors
    /// The first violation found.
    pub fn check(&self) -> Result<(), PresenceMessageError> {
        match self {
            Self::Deltas { from, to, changes, .. } => check_deltas(*from, *to, changes),
            Self::Snapshot { version, last, rows, .. } => check_snapshot(*version, *last, rows),
            Self::Hello { .. }
            | Self::Digest { .. }
            | Self::SnapshotRequest { .. }
            | Self::Heartbeat { .. } => Ok(()),
        }
    }
}

fn check_deltas(from: u64, to: u64, changes: &[RowChange]) -> Result<(), PresenceMessageError> {
    if changes.len() > PresenceMessage::MAX_ROWS {
        return Err(PresenceMessageError::TooManyRows { count: changes.len() });
    }
    let mut previous = from;
    for change in changes {
        if change.seq() <= previous {
            return Err(PresenceMessageError::BadVersions { from, to });
        }
        previous = change.seq();
    }
    if changes.is_empty() || previous != to {
        return Err(PresenceMessageError::BadVersions { from, to });
    }
    Ok(())
}

fn check_snapshot(
    version: u64,
    last: bool,
    rows: &[Arc<WorkloadRow>],
) -> Result<(), PresenceMessageError> {
    if rows.len() > PresenceMessage::MAX_ROWS {
        return Err(PresenceMessageError::TooManyRows { count: rows.len() });
    }
    // empty non-final parts would let a snapshot go on forever
    if rows.is_empty() && !last {
        return Err(PresenceMessageError::BadVersions { from: 0, to: version });
    }
    for row in rows {
        if row.seq == 0 || row.seq > version {
            return Err(PresenceMessageError::BadVersions { from: row.seq, to: version });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::tests::row;

    fn up(workload: u64, seq: u64) -> RowChange {
        RowChange::Up(Arc::new(WorkloadRow { seq, ..row(workload, &["a.b"]) }))
    }

    fn deltas(from: u64, to: u64, changes: Vec<RowChange>) -> PresenceMessage {
        PresenceMessage::Deltas { incarnation: Incarnation(1), from, to, changes }
    }

    #[test]
    fn versions_of_deltas_ascend_and_end_at_the_upper_one() {
        assert_eq!(deltas(3, 9, vec![up(1, 5), up(2, 9)]).check(), Ok(()));
        for bad in [
            deltas(3, 3, vec![]),
            deltas(3, 9, vec![up(1, 3), up(2, 9)]),
            deltas(3, 9, vec![up(1, 6), up(2, 6), up(3, 9)]),
            deltas(3, 9, vec![up(1, 8)]),
            deltas(3, 9, vec![up(1, 10)]),
        ] {
            assert_eq!(bad.check().unwrap_err().reason().as_str(), "bad_versions");
        }
        let many = (4..=260).map(|seq| up(seq, seq)).collect();
        assert_eq!(deltas(3, 260, many).check().unwrap_err().reason().as_str(), "too_many_rows");
    }

    #[test]
    fn a_snapshot_part_is_not_empty_and_not_from_the_future() {
        let part = |last, rows| PresenceMessage::Snapshot {
            incarnation: Incarnation(1),
            version: 5,
            part: 0,
            last,
            rows,
        };
        let at = |seq| Arc::new(WorkloadRow { seq, ..row(1, &[]) });
        assert_eq!(part(true, vec![]).check(), Ok(()));
        assert_eq!(part(false, vec![at(5)]).check(), Ok(()));
        assert!(part(false, vec![]).check().is_err());
        assert!(part(true, vec![at(6)]).check().is_err());
        assert!(part(true, vec![at(0)]).check().is_err());
    }

    #[test]
    fn the_largest_message_fits_a_control_frame() {
        let largest = PresenceMessage::MAX_BYTES + WorkloadRow::MAX_ENCODED + 64;
        assert!(largest < 1 << 20);
        let message =
            deltas(3, 9, vec![up(1, 5), RowChange::Gone { workload: WorkloadId(2), seq: 9 }]);
        let back: PresenceMessage =
            serde_json::from_slice(&serde_json::to_vec(&message).unwrap()).unwrap();
        assert_eq!(back, message);
    }
}
