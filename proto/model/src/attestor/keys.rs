//! A platform's token signing keys: inline in the attestor, or published by the platform.

use super::ClaimValue;
use crate::text::string_conversions;
use crate::{JwksUri, ParseError};
use derive_more::Display;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::fmt;
use std::str::FromStr;

/// The source of a platform's keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlatformKeys {
    /// Inline in the attestor.
    Inline(PublicKeys),
    /// Published by the platform, which may rotate them.
    Published(KeySource),
}

/// Where keys are published, and how to verify that server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeySource {
    /// Where to fetch the keys.
    pub location: KeyLocation,
    /// The server's CAs. If unset, the system roots are used.
    pub authority: Option<PemCertificates>,
}

/// How to locate a key set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeyLocation {
    /// The URI of the key set itself.
    Keys(JwksUri),
    /// The issuer's discovery document, which contains the key set's URI (OpenID Connect Discovery
    /// 1.0, section 4).
    Discovery {
        /// The URI of the discovery document.
        uri: JwksUri,
        /// The issuer that the document must name.
        issuer: String,
    },
}

impl KeyLocation {
    /// The location of the discovery document of `issuer`.
    fn discovery(issuer: &ClaimValue) -> Result<Self, ParseError> {
        const RULE: &str = "its signing keys are missing: set jwksUri or jwks; keys are only \
            discovered for an issuer that is an https:// URL";
        let location =
            format!("{}/.well-known/openid-configuration", issuer.as_str().trim_end_matches('/'));
        let uri = location.parse().map_err(|_| ParseError::new("issuer", issuer.as_str(), RULE))?;
        Ok(Self::Discovery { uri, issuer: issuer.to_string() })
    }

    /// The first URI to fetch.
    pub fn uri(&self) -> &JwksUri {
        match self {
            Self::Keys(uri) | Self::Discovery { uri, .. } => uri,
        }
    }
}

impl PlatformKeys {
    /// Builds the key source of `issuer` from the document fields.
    pub(super) fn from_fields(
        issuer: &ClaimValue,
        inline: Option<PublicKeys>,
        uri: Option<JwksUri>,
        authority: Option<PemCertificates>,
    ) -> Result<Self, ParseError> {
        let error = |rule| Err(ParseError::new("issuer", issuer.as_str(), rule));
        let location = match (inline, uri) {
            (Some(_), Some(_)) => return error("set either jwks or jwksUri, not both"),
            (Some(_), None) if authority.is_some() => {
                return error("the keys in jwks are not fetched: remove certificateAuthority");
            }
            (Some(keys), None) => return Ok(Self::Inline(keys)),
            (None, Some(uri)) => KeyLocation::Keys(uri),
            (None, None) => KeyLocation::discovery(issuer)?,
        };
        Ok(Self::Published(KeySource { location, authority }))
    }
}

/// A JSON Web Key Set (RFC 7517, section 5), written as a mapping or as text. Its keys are not
/// validated here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct PublicKeys(Value);

impl PublicKeys {
    /// The key set as a JSON value.
    pub fn as_value(&self) -> &Value {
        &self.0
    }
}

impl<'de> Deserialize<'de> for PublicKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        const RULE: &str = "expected a JSON Web Key Set, a mapping with the field keys, as printed \
            by `kubectl get --raw /openid/v1/jwks`";
        let set = match Value::deserialize(deserializer)? {
            Value::String(text) => {
                serde_json::from_str(&text).map_err(|_| D::Error::custom(RULE))?
            }
            other => other,
        };
        if set.get("keys").is_some_and(Value::is_array) {
            Ok(Self(set))
        } else {
            Err(D::Error::custom(RULE))
        }
    }
}

/// PEM certificates (RFC 7468) as text. They are not parsed here.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
pub struct PemCertificates(Box<str>);

impl PemCertificates {
    const MAX_LEN: usize = 32 * 1024;

    /// The PEM text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for PemCertificates {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str = "expected the CA certificates as PEM, at most 32768 bytes, starting \
            with -----BEGIN CERTIFICATE-----";
        let text = text.trim();
        if text.len() > Self::MAX_LEN || !text.contains("-----BEGIN CERTIFICATE-----") {
            return Err(ParseError::new("certificateAuthority", text, RULE));
        }
        Ok(Self(text.into()))
    }
}

string_conversions!(PemCertificates);

impl fmt::Debug for PemCertificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Certificates({} bytes)", self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use super::super::Attestor;
    use super::*;
    use serde_json::json;

    const PEM: &str = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----";

    fn read(kubernetes: &Value) -> Result<Attestor, String> {
        serde_json::from_value(json!({ "kubernetes": kubernetes }))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn keys_are_inline_at_a_uri_or_discovered() {
        for (fields, location) in [
            (
                json!({ "issuer": "x", "jwksUri": "https://k8s.example/openid/v1/jwks" }),
                "https://k8s.example/openid/v1/jwks",
            ),
            (
                json!({ "issuer": "https://k8s.example/" }),
                "https://k8s.example/.well-known/openid-configuration",
            ),
            (
                json!({ "issuer": "https://k8s.example/id/7", "certificateAuthority": PEM }),
                "https://k8s.example/id/7/.well-known/openid-configuration",
            ),
        ] {
            let attestor = read(&fields).unwrap();
            let PlatformKeys::Published(source) = &attestor.platform.issuer().unwrap().keys else {
                panic!("{fields}")
            };
            assert_eq!(source.location.uri().to_string(), location);
            assert_eq!(source.authority.is_some(), fields.get("certificateAuthority").is_some());
            let shown = serde_json::to_value(&attestor).unwrap();
            assert_eq!(shown["kubernetes"].get("jwksUri"), fields.get("jwksUri"));
            assert_eq!(serde_json::from_value::<Attestor>(shown).unwrap(), attestor);
        }
        for (fields, part) in [
            (json!({ "issuer": "x" }), "jwksUri"),
            (json!({ "issuer": "x", "jwks": { "keys": [] }, "jwksUri": "https://a/" }), "not both"),
            (
                json!({ "issuer": "x", "jwks": { "keys": [] }, "certificateAuthority": PEM }),
                "remove certificateAuthority",
            ),
            (json!({ "issuer": "https://a", "certificateAuthority": "/etc/ca.pem" }), "PEM"),
            (json!({ "issuer": "https://a", "jwksUri": "http://a/" }), "https://HOST/PATH"),
            (json!({ "issuer": "https://a", "jwksURI": "https://a/" }), "jwksURI"),
        ] {
            let error = read(&fields).unwrap_err();
            assert!(error.contains(part), "{fields}: {error}");
        }
    }
}
