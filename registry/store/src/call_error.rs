//! Errors of calls between the nodes of a Raft group.

use causeway_model::{MaybeKnown, ReasonCode};

/// Why a call to another node failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RaftCallError {
    /// The call was not sent because there is no connection to the node.
    #[error("the node is not reachable: {0}")]
    Unreachable(String),
    /// The call may have been sent, but no response arrived in time.
    #[error("the node did not respond in time")]
    Timeout,
    /// The other node refused the call.
    #[error("refused ({reason}): {message}")]
    Refused {
        /// A stable code.
        reason: MaybeKnown<ReasonCode>,
        /// A message for the operator.
        message: String,
    },
}

impl RaftCallError {
    /// Whether the other node could not decode the call.
    pub(crate) fn is_malformed(&self) -> bool {
        self.reason() == ReasonCode::Malformed
    }

    /// The stable code for logs, metrics and responses.
    pub fn reason(&self) -> MaybeKnown<ReasonCode> {
        match self {
            Self::Unreachable(_) => ReasonCode::Unreachable.into(),
            Self::Timeout => ReasonCode::Timeout.into(),
            Self::Refused { reason, .. } => reason.clone(),
        }
    }
}
