//! Types for admin credentials.

use crate::states::CredentialState;
use causeway_model::MaybeKnown;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Request to create a credential for a person or a program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateCredentialRequest {
    /// Name of the holder, as shown in the audit log. Must be a DNS label.
    pub name: String,
    /// `viewer` can read, `operator` can also configure services, `admin` can also change what the
    /// cluster trusts.
    pub role: String,
    /// Lifetime, in seconds. Defaults to 90 days; at most 366 days.
    pub ttl_seconds: Option<u64>,
    /// Limits a `viewer` or `operator` to these namespaces, of which there are 1 to 64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<Vec<String>>,
    /// Signs the credential instead of storing it, so that no quorum is needed. It must have
    /// `namespaces`, lasts at most an hour, is not listed, and is revoked with `gateways`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub temporary: bool,
}

/// A newly created credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CreatedCredential {
    /// Credential ID.
    pub id: String,
    /// The credential itself. It is returned once and never stored.
    pub credential: String,
    /// Expiry, in Unix seconds.
    pub expires_at: u64,
}

/// A credential in the registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CredentialInfo {
    /// Name of the holder. `gateways` is the shared credential that gateways write into their
    /// hosts' contexts.
    pub name: String,
    /// Credential ID; `None` for the shared credential until it is first replaced.
    pub id: Option<String>,
    /// As in [`CreateCredentialRequest`].
    pub role: String,
    /// Expiry, in Unix seconds; `None` if it never expires.
    pub expires_at: Option<u64>,
    /// `valid`, `expired` or `revoked`.
    pub state: MaybeKnown<CredentialState>,
    /// Who created it.
    pub created_by: Option<String>,
    /// The namespaces that it is limited to, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<Vec<String>>,
}
