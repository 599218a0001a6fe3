//! The keys of an issuer (RFC 7517 section 5).

use crate::compact::CompactJws;
use crate::error::truncate;
use crate::jwk::{Jwk, VerifyingKey};
use crate::{JwksError, JwtError};
use serde::Deserialize;
use std::collections::BTreeSet;

/// Public keys that sign tokens: RSA of at least 2048 bits, ECDSA on P-256 or P-384, Ed25519. The default has none, so that every token is
/// signed by an [unknown](TokenError::UnknownKey) one.
#[derive(Clone, Debug, Default)]
pub struct Jwks {
    keys: Vec<VerifyingKey>,
}

#[derive(Deserialize)]
struct JwksDocument {
    keys: Vec<Jwk>,
}

impl Jwks {
    /// The longest text of a set, in bytes.
    pub const MAX_LEN: usize = 64 * 1024;
    /// The longest text of a [published](Jwks::published) set, in bytes: it may have certificates, and is not kept.
    pub const MAX_PUBLISHED_LEN: usize = 1024 * 1024;
    /// The most keys of a set. A token that names none may have to be checked with each.
    pub const MAX_KEYS: usize = 64;

    /// The set in `json`, which somebody took from an issuer. Keys for encryption (`use`) are left out.
    ///
    /// # Errors
    /// It is too long, no key set, without any key, or has a key that cannot be used: a symmetric or private one, of another kind or curve,
    /// or with the `kid` of another.
    pub fn parse(json: &str) -> Result<Self, JwksError> {
        let signing = document(json.as_bytes(), Self::MAX_LEN)?
            .into_iter()
            .enumerate()
            .filter(|(_, key)| key.is_signing_key());
        let set = Self { keys: signing.map(|(at, key)| parse_key(at, key)).collect::<Result<_, _>>()? };
        if set.is_empty() {
            return Err(JwksError::Empty);
        }
        let mut seen = BTreeSet::new();
        match set.keys.iter().filter_map(|key| key.kid.as_deref()).find(|&kid| !seen.insert(kid)) {
            Some(kid) => Err(JwksError::DuplicateKid { kid: truncate(kid) }),
            None => Ok(set),
        }
    }

    /// The set in `json`, as an issuer publishes it at its `jwks_uri` now. Nobody looks at it before it counts, so a key that cannot be used is
    /// left out (RFC 7517 section 5), and a token that names two means either. A set of which nothing is left takes back what was there before.
    ///
    /// # Errors
    /// It is too long, or no key set.
    pub fn parse_published(json: &[u8]) -> Result<Self, JwksError> {
        let keys = document(json, Self::MAX_PUBLISHED_LEN)?.into_iter();
        Ok(Self { keys: keys.filter(Jwk::is_signing_key).filter_map(|key| key.into_key().ok()).collect() })
    }

    /// Whether it has no key, so that no token counts.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Whether one of the keys signed `token`: the one that it names, or any that signs as it says if it names none.
    pub(crate) fn verify_signature(&self, token: &CompactJws<'_>) -> Result<(), JwtError> {
        let header = &token.header;
        let selected = |key: &&VerifyingKey| match (&key.kid, &header.kid) {
            (Some(kid), Some(named)) => kid == named,
            _ => true,
        };
        let selected: Vec<&VerifyingKey> = self.keys.iter().filter(selected).collect();
        let Some(first) = selected.first() else {
            return Err(JwtError::UnknownKey { kid: truncate(header.kid.as_deref().unwrap_or_default()) });
        };
        let mut candidates = selected.iter().filter(|key| key.supports(&header.alg)).peekable();
        if candidates.peek().is_none() {
            let expected = first.default_algorithm();
            return Err(JwtError::WrongAlgorithm { found: truncate(&header.alg), expected });
        }
        let signed = candidates.any(|key| key.verify(&header.alg, token.signing_input, &token.signature));
        signed.then_some(()).ok_or(JwtError::BadSignature)
    }
}

/// The keys of the set in `json`, which may have `most` bytes.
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
