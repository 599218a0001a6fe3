//! A token issuer's public keys: inline in the policy, or at a URI.

use super::{AccessPolicy, checked_text};
use crate::text::text_form;
use crate::{HostPort, ParseError};
use derive_more::Display;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use std::fmt;
use std::str::FromStr;

/// The source of an issuer's keys. Serialized as a single string, which is unambiguous because a
/// key set never starts like a URI.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
pub enum IssuerKeys {
    /// Inline in the policy.
    Written(KeySet),
    /// Published by the issuer, which may rotate them.
    Published(JwksUri),
}

impl FromStr for IssuerKeys {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        if text.starts_with(JwksUri::SCHEME) {
            return text.parse().map(Self::Published);
        }
        text.parse().map(Self::Written)
    }
}

/// A JSON Web Key Set (RFC 7517) as text. Its keys are not validated here. Documents may also write
/// it as a mapping.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Display)]
#[serde(into = "String")]
pub struct KeySet(Box<str>);

impl KeySet {
    /// The JSON text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for KeySet {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str =
            "use 1 to 16384 bytes: remove certificates (x5c) and keys that no longer sign tokens";
        let text = text.trim();
        if text.starts_with(JwksUri::SCHEME) {
            return Err(ParseError::new("key set", text, "this is a URL: put it in jwksUri"));
        }
        checked_text("key set", text, RULE, (1..=AccessPolicy::MAX_SIZE).contains(&text.len()))
            .map(Self)
    }
}

impl<'de> Deserialize<'de> for KeySet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct KeySetVisitor;

        impl<'de> Visitor<'de> for KeySetVisitor {
            type Value = KeySet;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON Web Key Set, for example {\"keys\": [...]}")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<KeySet, E> {
                text.parse().map_err(E::custom)
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<KeySet, A::Error> {
                let map = Map::deserialize(MapAccessDeserializer::new(map))?;
                self.visit_str(&Value::Object(map).to_string())
            }
        }

        deserializer.deserialize_any(KeySetVisitor)
    }
}

/// The URI of an issuer's keys (`jwks_uri` in OpenID Connect Discovery 1.0, section 3). It must use
/// HTTPS, because anyone who can alter the keys in transit can forge tokens.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
#[display("{text}")]
pub struct JwksUri {
    text: Box<str>,
    server: HostPort,
}

impl JwksUri {
    const SCHEME: &str = "https://";
    const MAX_LEN: usize = 512;

    /// The server's host and port.
    pub fn server(&self) -> &HostPort {
        &self.server
    }

    /// The authority as written, and the request target (path and optional query).
    pub fn parts(&self) -> (&str, &str) {
        parts(&self.text).unwrap_or_default()
    }
}

/// Splits an HTTPS URI into authority and request target.
fn parts(uri: &str) -> Option<(&str, &str)> {
    let rest = uri.strip_prefix(JwksUri::SCHEME)?;
    let (authority, target) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    Some((authority, if target.is_empty() { "/" } else { target }))
}

impl FromStr for JwksUri {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str = "use the jwks_uri from the issuer's .well-known/openid-configuration: \
            https://HOST/PATH, at most 512 ASCII characters, without user info or fragment";
        let error = || ParseError::new("jwksUri", text, RULE);
        let letter = |b: u8| b.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@/?%".contains(&b);
        let (authority, target) = parts(text).ok_or_else(error)?;
        if text.len() > Self::MAX_LEN || !target.bytes().all(letter) {
            return Err(error());
        }
        let usual = || format!("{authority}:443").parse();
        let server = authority.parse::<HostPort>().or_else(|_| usual()).map_err(|_| error())?;
        Ok(Self { text: text.into(), server })
    }
}

text_form!(KeySet, IssuerKeys, JwksUri);
