//! Errors of calls between the nodes of a Raft group.

/// The refusal reason of a voter whose database differs from the one its vote is bound to.
pub(crate) const WRONG_DISK: &str = "wrong-disk";
/// The refusal reason of a node that has stopped participating.
pub(crate) const STOPPED: &str = "registry-stopped";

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
        reason: String,
        /// A message for the operator.
        message: String,
    },
}

impl RaftCallError {
    /// Whether the other node could not decode the call.
    pub(crate) fn is_malformed(&self) -> bool {
        self.reason() == "malformed"
    }

    /// The stable code for logs, metrics and responses.
    pub fn reason(&self) -> &str {
        match self {
            Self::Unreachable(_) => "unreachable",
            Self::Timeout => "timeout",
            Self::Refused { reason, .. } => reason,
        }
    }
}
