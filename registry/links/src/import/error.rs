//! Errors in handling export frames.

use super::rules::MAX_PEER_NODES;
use causeway_model::{Epoch, NodeId, Revision};

/// Why an export frame or a connection was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// Earlier frames are missing.
    #[error("exports of epoch {} from revision {} do not continue the local copy ({}); a snapshot \
        is needed",
        needed.0, needed.1, have.map_or_else(
            || "nothing".to_owned(), |(e, r)| format!("epoch {e}, revision {r}")
        ))]
    Gap {
        /// The local copy's position.
        have: Option<(Epoch, Revision)>,
        /// The position the frame requires, or that of a snapshot with a missing part.
        needed: (Epoch, Revision),
        /// Whether to send `SendSnapshot` now. False if one was requested recently.
        needs_snapshot: bool,
    },
    /// More exports in a frame than the protocol allows.
    #[error("protocol violation by the peer: {0} exports in one frame, but the limit is 512")]
    TooManyExports(usize),
    /// A delta that goes backward.
    #[error("protocol violation by the peer: a delta goes from revision {from} back to {to}")]
    Backwards {
        /// Its start.
        from: Revision,
        /// Its end.
        to: Revision,
    },
    /// A snapshot with too many parts.
    #[error("protocol violation by the peer: the snapshot does not end after part {0}")]
    EndlessSnapshot(u32),
    /// Too many gateways of one peer.
    #[error(
        "gateway {0} would be the peer's {n}th with imports, which exceeds the limit; the other \
         gateways' exports are used instead",
        n = MAX_PEER_NODES + 1
    )]
    TooManyNodes(NodeId),
    /// A frame from a gateway with no open connection.
    #[error("gateway {0} has no open connection; its frame is ignored")]
    NotOpen(NodeId),
}

impl ImportError {
    /// The stable code for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Gap { .. } => "export-gap",
            Self::TooManyExports(_) => "too-many-exports",
            Self::Backwards { .. } => "backwards-delta",
            Self::EndlessSnapshot(_) => "endless-snapshot",
            Self::TooManyNodes(_) => "too-many-peer-gateways",
            Self::NotOpen(_) => "not-open",
        }
    }

    /// Whether to send `SendSnapshot` on the frame's connection.
    pub fn needs_snapshot(&self) -> bool {
        matches!(self, Self::Gap { needs_snapshot: true, .. })
    }

    /// Whether the sender violated the protocol, so that its connection should be closed.
    pub fn is_violation(&self) -> bool {
        matches!(self, Self::TooManyExports(_) | Self::Backwards { .. } | Self::EndlessSnapshot(_))
    }
}
