//! Why a key set or a token is refused. No text holds a signature, so that a log of them lets nobody in.

use crate::MAX_TOKEN_LEN;

/// What is wrong with a set of keys.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JwksError {
    /// Its text is too long.
    #[error(
        "the key set has {length} bytes, and may have {max}: leave out the certificates (x5c) and keys that no longer sign"
    )]
    TooLong {
        /// How long it is, in bytes.
        length: usize,
        /// How long it may be.
        max: usize,
    },
    /// It is no JSON of the right form.
    #[error("the key set cannot be read: {cause}; it must be a JSON object with `keys` (RFC 7517 section 5)")]
    Json {
        /// What the parser said.
        cause: String,
    },
    /// It has too many keys.
    #[error("the key set has {count} keys, and may have 64: leave out those that no longer sign")]
    TooMany {
        /// How many it has.
        count: usize,
    },
    /// No key in it signs.
    #[error(
        "the key set has no key that signs: give the public keys that the issuer publishes at its jwks_uri"
    )]
    Empty,
    /// Two keys have one name.
    #[error("the key set has two keys of the kid {kid:?}: a token could mean either, so leave one out")]
    DuplicateKid {
        /// The name, cut to 128 characters.
        kid: String,
    },
    /// A key that cannot be used.
    #[error("{key} of the key set is refused: {cause}")]
    Key {
        /// Which one: by its `kid`, or its place if it has none.
        key: String,
        /// What is wrong with it, and what to do.
        cause: &'static str,
    },
}

impl JwksError {
    /// A stable name of the kind of error, for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::TooLong { .. } => "key-set-too-long",
            Self::Json { .. } => "bad-key-set",
            Self::TooMany { .. } => "too-many-keys",
            Self::Empty => "no-keys",
            Self::DuplicateKid { .. } => "duplicate-kid",
            Self::Key { .. } => "bad-key",
        }
    }
}

/// What is wrong with a token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JwtError {
    /// It is too long.
    #[error("the token has {length} bytes, and may have {MAX_TOKEN_LEN}")]
    TooLong {
        /// How long it is, in bytes.
        length: usize,
    },
    /// It is no signed token.
    #[error("this is no signed JSON Web Token: {cause}")]
    Malformed {
        /// What is wrong with its form.
        cause: &'static str,
    },
    /// A claim is missing, or of a kind that it may not be.
    #[error("the token's claim `{claim}` {cause}")]
    Claim {
        /// The claim's name.
        claim: &'static str,
        /// What is wrong with it.
        cause: &'static str,
    },
    /// Somebody else issued it, or says so.
    #[error("the token is of the issuer {found:?}, not of {expected:?}")]
    WrongIssuer {
        /// What it says, cut to 128 characters.
        found: String,
        /// The one that was asked for.
        expected: String,
    },
    /// The issuer has no such key.
    #[error(
        "the token is signed by the key {kid:?}, which the issuer's key set does not have: it may have new keys"
    )]
    UnknownKey {
        /// The key's name, cut to 128 characters.
        kid: String,
    },
    /// It names an algorithm that is not that of the key.
    #[error("the token says that it is signed with {found:?}, and the issuer's key signs with {expected}")]
    WrongAlgorithm {
        /// What it says, cut to 128 characters.
        found: String,
        /// How the key signs.
        expected: &'static str,
    },
    /// The signature is not that of the key.
    #[error("the token's signature is not that of the issuer's key")]
    BadSignature,
    /// It is for others.
    #[error("the token is for {found:?}, and must be for one of {expected:?}")]
    WrongAudience {
        /// Whom it is for: of its audiences the first, cut to 128 characters.
        found: String,
        /// Whom it may be for.
        expected: Vec<String>,
    },
    /// It was valid.
    #[error("the token expired {seconds} seconds ago")]
    Expired {
        /// Since when.
        seconds: u64,
    },
    /// It will be valid.
    #[error(
        "the token is not valid before {seconds} seconds from now: check the clocks of its issuer and this machine"
    )]
    NotYetValid {
        /// How long until then.
        seconds: u64,
    },
}

impl JwtError {
    /// A stable name of the kind of error, for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::TooLong { .. } => "token-too-long",
            Self::Malformed { .. } => "no-token",
            Self::Claim { .. } => "bad-claim",
            Self::WrongIssuer { .. } => "other-issuer",
            Self::UnknownKey { .. } => "unknown-key",
            Self::WrongAlgorithm { .. } => "other-algorithm",
            Self::BadSignature => "bad-signature",
            Self::WrongAudience { .. } => "other-audience",
            Self::Expired { .. } => "expired",
            Self::NotYetValid { .. } => "not-yet-valid",
        }
    }
}

/// As much of a text that others wrote as an error shows.
pub(crate) fn truncate(text: &str) -> String {
    text.chars().take(128).collect()
}
