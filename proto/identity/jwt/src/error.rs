//! Key set and token errors. Messages never include a signature, so logs cannot leak a usable
//! token.

use crate::MAX_TOKEN_LEN;
use causeway_model::ReasonCode;

/// Why a key set is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JwksError {
    /// The key set is too large.
    #[error(
        "the key set has {length} bytes, the limit is {max}: remove certificates (x5c) and keys \
         that no longer sign"
    )]
    TooLong {
        /// The size in bytes.
        length: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The JSON is malformed or has the wrong shape.
    #[error(
        "cannot parse the key set: {cause}; it must be a JSON object with `keys` (RFC 7517 section \
         5)"
    )]
    Json {
        /// The parser's error.
        cause: String,
    },
    /// The key set has too many keys.
    #[error("the key set has {count} keys, the limit is 64: remove keys that no longer sign")]
    TooMany {
        /// The number of keys.
        count: usize,
    },
    /// The key set has no signing key.
    #[error(
        "the key set has no signing key: use the public keys that the issuer publishes at its \
         jwks_uri"
    )]
    Empty,
    /// Two keys have the same key ID.
    #[error("the key set has two keys with the kid {kid:?}, which is ambiguous: remove one")]
    DuplicateKid {
        /// The key ID, truncated to 128 characters.
        kid: String,
    },
    /// A key is unusable.
    #[error("{key} of the key set is unusable: {cause}")]
    Key {
        /// The key's `kid`, or its position if it has none.
        key: String,
        /// The problem and how to fix it.
        cause: &'static str,
    },
}

impl JwksError {
    /// A stable reason code for logs and metrics.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::TooLong { .. } => ReasonCode::KeySetTooLong,
            Self::Json { .. } => ReasonCode::BadKeySet,
            Self::TooMany { .. } => ReasonCode::TooManyKeys,
            Self::Empty => ReasonCode::NoKeys,
            Self::DuplicateKid { .. } => ReasonCode::DuplicateKid,
            Self::Key { .. } => ReasonCode::BadKey,
        }
    }
}

/// Why a token is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JwtError {
    /// The token is too large.
    #[error("the token has {length} bytes, the limit is {MAX_TOKEN_LEN}")]
    TooLong {
        /// The size in bytes.
        length: usize,
    },
    /// The input is not a signed JWT.
    #[error("not a signed JSON Web Token: {cause}")]
    Malformed {
        /// The problem.
        cause: &'static str,
    },
    /// A claim is missing or has the wrong type.
    #[error("the token's claim `{claim}` {cause}")]
    Claim {
        /// The claim's name.
        claim: &'static str,
        /// The problem.
        cause: &'static str,
    },
    /// The token names a different issuer.
    #[error("the token's issuer is {found:?}, expected {expected:?}")]
    WrongIssuer {
        /// The token's `iss`, truncated to 128 characters.
        found: String,
        /// The expected issuer.
        expected: String,
    },
    /// The issuer has no such key.
    #[error(
        "the token is signed by key {kid:?}, which is not in the issuer's key set: the issuer may \
         have rotated its keys"
    )]
    UnknownKey {
        /// The key ID, truncated to 128 characters.
        kid: String,
    },
    /// The token's algorithm does not match the key.
    #[error("the token's algorithm is {found:?}, but the issuer's key uses {expected}")]
    WrongAlgorithm {
        /// The token's `alg`, truncated to 128 characters.
        found: String,
        /// The key's algorithm.
        expected: &'static str,
    },
    /// The signature is invalid.
    #[error("the token's signature does not match the issuer's key")]
    BadSignature,
    /// The token is for a different audience.
    #[error("the token's audience is {found:?}, expected one of {expected:?}")]
    WrongAudience {
        /// The token's first audience, truncated to 128 characters.
        found: String,
        /// The accepted audiences.
        expected: Vec<String>,
    },
    /// The token has expired.
    #[error("the token expired {seconds} seconds ago")]
    Expired {
        /// Seconds since it expired.
        seconds: u64,
    },
    /// The token is not valid yet.
    #[error(
        "the token is not valid for another {seconds} seconds: check the clocks of its issuer and \
         this machine"
    )]
    NotYetValid {
        /// Seconds until it becomes valid.
        seconds: u64,
    },
}

impl JwtError {
    /// A stable reason code for logs and metrics.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::TooLong { .. } => ReasonCode::TokenTooLong,
            Self::Malformed { .. } => ReasonCode::NoToken,
            Self::Claim { .. } => ReasonCode::BadClaim,
            Self::WrongIssuer { .. } => ReasonCode::OtherIssuer,
            Self::UnknownKey { .. } => ReasonCode::UnknownKey,
            Self::WrongAlgorithm { .. } => ReasonCode::OtherAlgorithm,
            Self::BadSignature => ReasonCode::BadSignature,
            Self::WrongAudience { .. } => ReasonCode::OtherAudience,
            Self::Expired { .. } => ReasonCode::Expired,
            Self::NotYetValid { .. } => ReasonCode::NotYetValid,
        }
    }
}

/// Truncates untrusted text for use in an error message.
pub(crate) fn truncate(text: &str) -> String {
    text.chars().take(128).collect()
}
