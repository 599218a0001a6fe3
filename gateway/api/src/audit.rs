//! Types for the audit log.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Query parameters of `/v1/audit`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AuditQuery {
    /// Maximum number of entries. Defaults to 50; at most 1,000.
    pub limit: Option<usize>,
}

/// An applied or refused change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntryInfo {
    /// Registry revision of the entry.
    pub revision: u64,
    /// Time on the gateway that received the request, in Unix seconds.
    pub at: u64,
    /// Who requested it: an operator with the source address, a workload or a gateway.
    pub by: String,
    /// Name of the command, such as `export`.
    pub command: String,
    /// What the command applied to.
    pub subject: String,
    /// The reason, if it was refused.
    pub refused: Option<String>,
}
