//! Revocations.

use causeway_model::Revocation;
use serde::{Deserialize, Serialize};

/// A revocation issued by this cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevocationRecord {
    /// What is revoked.
    pub revocation: Revocation,
    /// When the record is dropped, in seconds since the Unix epoch. The revoked certificates have
    /// expired by then.
    pub ends_at: u64,
    /// Who requested it.
    pub by: String,
}
