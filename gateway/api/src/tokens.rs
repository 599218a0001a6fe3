//! Types for join tokens.

use crate::error::ApiWarning;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum number of uses of a join token.
pub const MAX_TOKEN_USES: u32 = 100_000;

/// Request to create a join token.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateTokenRequest {
    /// `workload`, `gateway` or `forwarder`.
    pub role: String,
    /// The services it may serve: `SERVICE.NAMESPACE`, or `SERVICE.NAMESPACE:PORT[/PROTOCOL],...`
    /// to declare ports.
    #[serde(default)]
    pub services: Vec<String>,
    /// Namespace of the identity. Defaults to that of the first service, or `default` without
    /// services.
    pub namespace: Option<String>,
    /// Service account of the identity. Defaults to the name of the first service.
    pub account: Option<String>,
    /// Maximum number of uses.
    pub uses: Option<u32>,
    /// Lifetime, in seconds.
    pub ttl_seconds: Option<u64>,
}

/// A newly created token.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CreatedToken {
    /// Token ID.
    pub id: String,
    /// The token itself. It is returned once and never stored.
    pub token: String,
    /// Expiry, in Unix seconds.
    pub expires_at: u64,
    /// Warnings about names in the request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
}

/// A token in the registry.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TokenInfo {
    /// Token ID.
    pub id: String,
    /// `workload`, `gateway`, `forwarder`, `link` or `federation`.
    pub role: String,
    /// The SPIFFE ID it grants, for a workload token.
    pub identity: Option<String>,
    /// The services its holder may serve.
    pub services: Vec<String>,
    /// Remaining uses.
    pub uses_left: u32,
    /// Expiry, in Unix seconds.
    pub expires_at: u64,
    /// `valid`, `expired`, `used-up` or `revoked`.
    pub state: String,
}
