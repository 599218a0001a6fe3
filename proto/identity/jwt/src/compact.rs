//! The form of a token: a JSON Web Signature in its compact serialization (RFC 7515 section 7.1).

use crate::{JwtError, MAX_TOKEN_LEN};
use data_encoding::BASE64URL_NOPAD;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value};

/// A token whose signature nobody has checked yet.
pub(crate) struct CompactJws<'a> {
    /// What it says of its signature.
    pub(crate) header: JwsHeader,
    /// What it says.
    pub(crate) claims: Map<String, Value>,
    /// What is signed.
    pub(crate) signing_input: &'a [u8],
    /// The signature.
    pub(crate) signature: Vec<u8>,
}

/// What a token says of its signature. Keys and addresses of keys in it (`jwk`, `jku`, `x5c`) are not read: its writer chose them.
#[derive(Deserialize)]
pub(crate) struct JwsHeader {
    /// The algorithm, which has to be that of the key.
    pub(crate) alg: String,
    /// The name of the key.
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
        let cause = "it must have three parts with dots between them";
        let (signing_input, header, claims, signature) = parts.ok_or(JwtError::Malformed { cause })?;

        let header: JwsHeader = json(header, "its header must be a JSON object with `alg`, in base64url")?;
        // extensions that have to be understood (RFC 7515 section 4.1.11), and none is
        if header.crit.is_some() {
            return Err(JwtError::Malformed {
                cause: "its header has `crit`, of which nothing is supported",
            });
        }
        let claims =
            json(claims, "its claims must be a JSON object in base64url; an encrypted token has none")?;
        let signature = bytes(signature, "its signature must be in base64url")?;
        Ok(Self { header, claims, signing_input: signing_input.as_bytes(), signature })
    }
}

fn json<T: DeserializeOwned>(part: &str, cause: &'static str) -> Result<T, JwtError> {
    serde_json::from_slice(&bytes(part, cause)?).map_err(|_| JwtError::Malformed { cause })
}

fn bytes(part: &str, cause: &'static str) -> Result<Vec<u8>, JwtError> {
    BASE64URL_NOPAD.decode(part.as_bytes()).map_err(|_| JwtError::Malformed { cause })
}
