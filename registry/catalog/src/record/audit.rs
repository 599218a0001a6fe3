//! The audit log.

use crate::CommandRefusal;
use causeway_model::Revision;
use serde::{Deserialize, Serialize};

/// One command that was applied or refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// Its revision.
    pub revision: Revision,
    /// The proposer's clock, in seconds since the Unix epoch.
    pub at: u64,
    /// The actor; at most [`crate::MAX_ACTOR_LEN`] bytes.
    pub by: String,
    /// The command's name ([`crate::CommandBody::name`]).
    pub command: String,
    /// The command's subject; at most 256 bytes.
    pub subject: String,
    /// Why it was refused, if it was.
    pub refused: Option<CommandRefusal>,
}
