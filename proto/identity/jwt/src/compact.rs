//! Parses the JWS compact serialization (RFC 7515 section 7.1).

use crate::{JwtError, MAX_TOKEN_LEN};
use data_encoding::BASE64URL_NOPAD;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value};

/// A parsed token whose signature is not verified yet.
pub(crate) struct CompactJws<'a> {
    pub(crate) header: JwsHeader,
    pub(crate) claims: Map<String, Value>,
    /// The bytes that the signature covers.
    pub(crate) signing_input: &'a [u8],
    pub(crate) signature: Vec<u8>,
}

/// The JOSE header. Embedded keys and key URLs (`jwk`, `jku`, `x5c`) are ignored, because the
/// token's author controls them.
#[derive(Deserialize)]
pub(crate) struct JwsHeader {
    /// The algorithm, which must match the key.
    pub(crate) alg: String,
    /// The key ID.
    #[serde(default)]
    pub(crate) kid: Option<String>,
    #[serde(default)]
    crit: Option<IgnoredAny>,
}

impl<'a> CompactJws<'a> {
    pub(crate) fn parse(token: &'a str) -> Result<Self, JwtError> {
        if token.len() > MAX_TOKEN_LEN {
            return Err(JwtError::TooLong { length: token.len() });
        }
        let parts = token.rsplit_once('.').and_then(|(signing_input, signature)| {
            let (header, claims) = signing_input.split_once('.')?;
            Some((signing_input, header, claims, signature))
        });
        let cause = "it must have three parts separated by dots";
        let (signing_input, header, claims, signature) =
            parts.ok_or(JwtError::Malformed { cause })?;

        let header: JwsHeader =
            json(header, "its header must be a base64url-encoded JSON object with `alg`")?;
        // No critical extensions (RFC 7515 section 4.1.11) are supported.
        if header.crit.is_some() {
            return Err(JwtError::Malformed {
                cause: "its header has `crit`, which is not supported",
            });
        }
        let claims = json(
            claims,
            "its claims must be a base64url-encoded JSON object; encrypted tokens are not \
             supported",
        )?;
        let signature = bytes(signature, "its signature must be base64url-encoded")?;
        Ok(Self { header, claims, signing_input: signing_input.as_bytes(), signature })
    }
}

fn json<T: DeserializeOwned>(part: &str, cause: &'static str) -> Result<T, JwtError> {
    serde_json::from_slice(&bytes(part, cause)?).map_err(|_| JwtError::Malformed { cause })
}

fn bytes(part: &str, cause: &'static str) -> Result<Vec<u8>, JwtError> {
    BASE64URL_NOPAD.decode(part.as_bytes()).map_err(|_| JwtError::Malformed { cause })
}
