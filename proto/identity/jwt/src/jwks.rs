//! An issuer's JSON Web Key Set (RFC 7517 section 5).

use crate::compact::CompactJws;
use crate::error::truncate;
use crate::jwk::{Jwk, VerifyingKey};
use crate::{JwksError, JwtError};
use serde::Deserialize;
use std::collections::BTreeSet;

/// Public keys for verifying tokens: RSA of at least 2048 bits, ECDSA on P-256 or P-384, or
/// Ed25519. The default set is empty, so every token fails with [`JwtError::UnknownKey`].
#[derive(Clone, Debug, Default)]
pub struct Jwks {
    keys: Vec<VerifyingKey>,
    skipped: Vec<JwksError>,
}

#[derive(Deserialize)]
struct JwksDocument {
    keys: Vec<Jwk>,
}

impl Jwks {
    /// Maximum size of a configured key set, in bytes.
    pub const MAX_LEN: usize = 64 * 1024;
    /// Maximum size of a [published](Jwks::parse_published) key set, in bytes. It is larger because
    /// such sets may include certificates, and their text is not stored.
    pub const MAX_PUBLISHED_LEN: usize = 1024 * 1024;
    /// Maximum number of keys. A token without `kid` may have to be checked against all of them.
    pub const MAX_KEYS: usize = 64;

    /// Parses a key set from configuration. Encryption keys (`use`) are ignored.
    ///
    /// # Errors
    /// The set is too large, malformed or empty, or a key is symmetric, private, unsupported or has
    /// a duplicate `kid`.
    pub fn parse(json: &str) -> Result<Self, JwksError> {
        let signing = document(json.as_bytes(), Self::MAX_LEN)?
            .into_iter()
            .enumerate()
            .filter(|(_, key)| key.is_signing_key());
        let keys = signing.map(|(at, key)| parse_key(at, key)).collect::<Result<_, _>>()?;
        let set = Self { keys, skipped: Vec::new() };
        if set.is_empty() {
            return Err(JwksError::Empty);
        }
        let mut seen = BTreeSet::new();
        match set.keys.iter().filter_map(|key| key.kid.as_deref()).find(|&kid| !seen.insert(kid)) {
            Some(kid) => Err(JwksError::DuplicateKid { kid: truncate(kid) }),
            None => Ok(set),
        }
    }

    /// Parses a key set fetched from an issuer's `jwks_uri`. No operator reviews it, so unusable
    /// keys are skipped (RFC 7517 section 5) and a duplicate `kid` matches either key. An empty
    /// result is valid and withdraws the previous keys.
    ///
    /// # Errors
    /// The set is too large or malformed.
    pub fn parse_published(json: &[u8]) -> Result<Self, JwksError> {
        let keys = document(json, Self::MAX_PUBLISHED_LEN)?.into_iter();
        let mut set = Self::default();
        for (at, key) in keys.enumerate().filter(|(_, key)| key.is_signing_key()) {
            match parse_key(at, key) {
                Ok(key) => set.keys.push(key),
                Err(error) => set.skipped.push(error),
            }
        }
        Ok(set)
    }

    /// Why signing keys of a published set were skipped.
    pub fn skipped(&self) -> &[JwksError] {
        &self.skipped
    }

    /// Whether the set has no keys, so that no token verifies.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Verifies the signature with the key that the token names, or with any key of its algorithm
    /// if it names none.
    pub(crate) fn verify_signature(&self, token: &CompactJws<'_>) -> Result<(), JwtError> {
        let header = &token.header;
        let selected = |key: &&VerifyingKey| match (&key.kid, &header.kid) {
            (Some(kid), Some(named)) => kid == named,
            _ => true,
        };
        let selected: Vec<&VerifyingKey> = self.keys.iter().filter(selected).collect();
        let Some(first) = selected.first() else {
            return Err(JwtError::UnknownKey {
                kid: truncate(header.kid.as_deref().unwrap_or_default()),
            });
        };
        let mut candidates = selected.iter().filter(|key| key.supports(&header.alg)).peekable();
        if candidates.peek().is_none() {
            let expected = first.default_algorithm();
            return Err(JwtError::WrongAlgorithm { found: truncate(&header.alg), expected });
        }
        let signed =
            candidates.any(|key| key.verify(&header.alg, token.signing_input, &token.signature));
        signed.then_some(()).ok_or(JwtError::BadSignature)
    }
}

/// Parses the raw keys from `json`, which may have at most `max_len` bytes.
fn document(json: &[u8], max_len: usize) -> Result<Vec<Jwk>, JwksError> {
    if json.len() > max_len {
        return Err(JwksError::TooLong { length: json.len(), max: max_len });
    }
    let document: JwksDocument = serde_json::from_slice(json)
        .map_err(|error| JwksError::Json { cause: truncate(&error.to_string()) })?;
    match document.keys.len() {
        count if count > Jwks::MAX_KEYS => Err(JwksError::TooMany { count }),
        _ => Ok(document.keys),
    }
}

fn parse_key(at: usize, key: Jwk) -> Result<VerifyingKey, JwksError> {
    let name = key
        .kid
        .as_ref()
        .map_or_else(|| format!("key {}", at + 1), |kid| format!("the key {:?}", truncate(kid)));
    key.into_key().map_err(|cause| JwksError::Key { key: name, cause })
}
