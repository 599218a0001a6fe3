//! Types for the certificate authority and root rotation.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The cluster's certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CaInfo {
    /// The trust domain.
    pub trust_domain: String,
    /// Gateway addresses and root fingerprints for `causeway sidecar --pin`. Not a secret. `None`
    /// while no gateway advertises an address.
    pub pin: Option<String>,
    /// Trusted roots, the signing root first.
    pub roots: Vec<CaRootInfo>,
    /// SHA-256 fingerprints of the intermediate certificates.
    pub intermediates: Vec<String>,
    /// When the current signer was activated, in Unix seconds.
    pub activated_at: u64,
    /// Whether a rotation is in progress.
    pub rotating: bool,
    /// What the rotation is waiting for. Empty if it is about to advance or none is in progress.
    pub waits_for: Vec<String>,
    /// Warning about an action that is due soon.
    pub warning: Option<String>,
    /// When the signing certificate or one of its issuers expires, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<u64>,
    /// The file from which this gateway takes new intermediates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// Why its current contents are not used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_problem: Option<String>,
    /// When the seal key was last rotated, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seal_key_rotated_at: Option<u64>,
}

/// Response to a rotation of the seal key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SealKeyRotated {
    /// The gateway that answered.
    pub gateway: String,
    /// Its file with the new key.
    pub file: String,
    /// The node ids of the gateways that will fetch the key when they return.
    pub pending: Vec<String>,
}

/// A root certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CaRootInfo {
    /// SHA-256 fingerprint.
    pub fingerprint: String,
    /// `signing`, `announced` (trusted, not signing yet) or `kept` (older, still trusted).
    pub state: String,
    /// Whether a connected gateway or sidecar has a certificate issued under this root.
    pub in_use: bool,
    /// Expiry, in Unix seconds.
    pub not_after: Option<u64>,
    /// The certificate (PEM, RFC 7468).
    pub pem: String,
}

/// Request to start a root rotation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RotateRequest {
    /// How long the old root stays trusted after the last connected user has left it, in seconds.
    /// Defaults to the longest certificate lifetime plus an hour; at most 90 days.
    pub keep_seconds: Option<u64>,
    /// The certificate of an operator-provided CA, and its issuers up to the root (PEM).
    pub certificates: Option<String>,
    /// The signer's private key (PEM, not encrypted).
    pub key: Option<String>,
}

/// Response to a started rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RotateResponse {
    /// SHA-256 of the announced root.
    pub root: String,
}
