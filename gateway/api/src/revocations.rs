//! Types for certificate revocations.

use crate::error::ApiWarning;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Revokes the certificates of one subject. Exactly one field must be set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RevokeRequest {
    /// Revoke all certificates issued so far to this identity: a SPIFFE ID or `NAMESPACE/ACCOUNT`.
    pub identity: Option<String>,
    /// Revoke the certificates for this public key: `key:` followed by its SHA-256.
    pub key: Option<String>,
    /// Revoke this live workload's current SVID and up to three earlier ones issued by this
    /// cluster.
    pub workload: Option<String>,
}

/// Query parameters of a request to remove a revocation.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReinstateQuery {
    /// A SPIFFE ID, `NAMESPACE/ACCOUNT`, or `key:` followed by a SHA-256.
    pub subject: String,
}

/// A revocation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevocationInfo {
    /// A SPIFFE ID, or `key:` followed by a SHA-256.
    pub subject: String,
    /// Certificates issued at or before this time are refused, in Unix seconds.
    pub issued_before: u64,
    /// When the revocation is dropped, in Unix seconds. The affected certificates have expired by
    /// then.
    pub ends_at: u64,
    /// Who requested it.
    pub by: String,
    /// Warnings about names in the request; only set in responses to revoke requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
}
