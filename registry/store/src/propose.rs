//! Results of proposing a change.

use causeway_catalog::{CommandOutcome, CommandRefusal};
use causeway_model::{NodeId, ReasonCode, Revision};
use serde::{Deserialize, Serialize};

/// A committed change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedChange {
    /// Its revision. The local replica may reach it slightly later.
    pub revision: Revision,
    /// The catalog's result.
    pub outcome: CommandOutcome,
}

/// Why a change failed or has an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ProposeError {
    /// The catalog refused it. Nothing changed.
    #[error(transparent)]
    Refused(#[from] CommandRefusal),
    /// No leader with a quorum was found. Nothing changed.
    #[error(
        "the registry has no leader: {answering} of {voters} voters respond; changes are refused \
         until a majority is back; existing traffic and discovery continue"
    )]
    NoLeader {
        /// The number of voters that just responded, including this node if it is one.
        answering: usize,
        /// The total number of voters.
        voters: usize,
    },
    /// This node is not in a group. Nothing changed.
    #[error("this gateway has no registry yet: initialise a cluster with it, or join it to one")]
    NotInitialised,
    /// The command is too large for the log. Nothing changed.
    #[error("the command has {size} bytes, but the limit is {max}: split it into several")]
    TooLarge {
        /// Its encoded size in bytes.
        size: usize,
        /// The limit.
        max: usize,
    },
    /// The change may have been committed, or may still be.
    #[error(
        "the outcome of the change is unknown: {cause}; read the current state before retrying"
    )]
    Timeout {
        /// What happened.
        cause: String,
    },
    /// The registry failed here or on the leader. The outcome is unknown.
    #[error("the registry could not make the change: {cause}")]
    Failed {
        /// Why.
        cause: String,
    },
    /// A member does not support the command. Nothing changed.
    #[error(
        "gateway {node} does not support the command {command} (number {number}): update that \
         gateway first, or remove it if it is gone"
    )]
    MemberTooOld {
        /// The member, which has not announced the command.
        node: NodeId,
        /// The command's name.
        command: String,
        /// Its number.
        number: u16,
    },
    /// The membership change is not allowed. Nothing changed.
    #[error("cannot change the registry's members: {cause}")]
    Membership {
        /// Why.
        cause: String,
    },
}

impl ProposeError {
    pub(crate) fn timeout(cause: impl Into<String>) -> Self {
        Self::Timeout { cause: cause.into() }
    }

    /// The stable code for logs, metrics and responses.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Refused(refusal) => refusal.reason(),
            Self::NoLeader { .. } => ReasonCode::NoQuorum,
            Self::NotInitialised => ReasonCode::NotInitialised,
            Self::TooLarge { .. } => ReasonCode::TooLarge,
            Self::Timeout { .. } => ReasonCode::Timeout,
            Self::Failed { .. } => ReasonCode::RegistryFailed,
            Self::MemberTooOld { .. } => ReasonCode::MemberTooOld,
            Self::Membership { .. } => ReasonCode::Membership,
        }
    }

    pub(crate) fn membership(cause: impl Into<String>) -> Self {
        Self::Membership { cause: cause.into() }
    }

    pub(crate) fn failed(cause: impl Into<String>) -> Self {
        Self::Failed { cause: cause.into() }
    }
}
