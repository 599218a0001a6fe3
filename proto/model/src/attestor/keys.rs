//! The public keys of a platform that issues tokens: as an attestor has them, or where the platform publishes them.

use super::ClaimValue;
use crate::{JwksUri, ParseError};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::fmt;
use std::str::FromStr;

/// Where the keys of a platform are to be had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlatformKeys {
    /// In the attestor.
    Inline(PublicKeys),
    /// At the platform, which may change them.
    Published(KeySource),
}

/// A place where keys are published, and how its server is known.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeySource {
    /// The place.
    pub location: KeyLocation,
    /// The CAs of its server; without them, it is one that the machine trusts.
    pub authority: Option<PemCertificates>,
}

/// What is published at a place.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeyLocation {
    /// The keys.
    Keys(JwksUri),
    /// What an issuer says of itself, the place of its keys among it (OpenID Connect Discovery 1.0, section 4).
    Discovery {
        /// Where that is.
        uri: JwksUri,
        /// The issuer that it has to name.
        issuer: String,
    },
}

impl KeyLocation {
    /// Where `issuer` says where its keys are.
    fn discovery(issuer: &ClaimValue) -> Result<Self, ParseError> {
        const RULE: &str = "say which keys sign its tokens: give jwksUri, or the keys as jwks; only an issuer that is an https:// address \
                            is asked for them";
        let location = format!("{}/.well-known/openid-configuration", issuer.as_str().trim_end_matches('/'));
        let uri = location.parse().map_err(|_| ParseError::new("issuer", issuer.as_str(), RULE))?;
        Ok(Self::Discovery { uri, issuer: issuer.to_string() })
    }

    /// The address that is asked first.
    pub fn uri(&self) -> &JwksUri {
        match self {
            Self::Keys(uri) | Self::Discovery { uri, .. } => uri,
        }
    }
}

impl PlatformKeys {
    /// Those of `issuer`, by the fields that documents have for that.
    pub(super) fn from_fields(
        issuer: &ClaimValue,
        inline: Option<PublicKeys>,
        uri: Option<JwksUri>,
        authority: Option<PemCertificates>,
    ) -> Result<Self, ParseError> {
        let error = |rule| Err(ParseError::new("issuer", issuer.as_str(), rule));
        let location = match (inline, uri) {
            (Some(_), Some(_)) => return error("give either jwks or jwksUri, not both"),
            (Some(_), None) if authority.is_some() => {
                return error("nobody is asked for the keys in jwks: leave certificateAuthority out");
            }
            (Some(keys), None) => return Ok(Self::Inline(keys)),
            (None, Some(uri)) => KeyLocation::Keys(uri),
            (None, None) => KeyLocation::discovery(issuer)?,
        };
        Ok(Self::Published(KeySource { location, authority }))
    }
}

/// A JSON Web Key Set (RFC 7517, section 5): a mapping, or its text. Whether its keys can be used is not looked at here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct PublicKeys(Value);

impl PublicKeys {
    /// It as a mapping.
    pub fn as_value(&self) -> &Value {
        &self.0
    }
}

impl<'de> Deserialize<'de> for PublicKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        const RULE: &str = "write a JSON Web Key Set, a mapping with the field keys: what `kubectl get --raw /openid/v1/jwks` prints";
        let set = match Value::deserialize(deserializer)? {
            Value::String(text) => serde_json::from_str(&text).map_err(|_| D::Error::custom(RULE))?,
            other => other,
        };
        if set.get("keys").is_some_and(Value::is_array) { Ok(Self(set)) } else { Err(D::Error::custom(RULE)) }
    }
}

/// Certificates in PEM (RFC 7468), as text. Whether they can be read is not looked at here.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PemCertificates(Box<str>);

impl PemCertificates {
    const MAX_LEN: usize = 32 * 1024;

    /// They as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for PemCertificates {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str = "write the certificates of the CA as PEM, at most 32768 bytes that begin with -----BEGIN CERTIFICATE-----";
        let text = text.trim();
        if text.len() > Self::MAX_LEN || !text.contains("-----BEGIN CERTIFICATE-----") {
            return Err(ParseError::new("certificateAuthority", text, RULE));
        }
        Ok(Self(text.into()))
    }
}

impl TryFrom<String> for PemCertificates {
    type Error = ParseError;

    fn try_from(text: String) -> Result<Self, ParseError> {
        text.parse()
    }
}

impl From<PemCertificates> for String {
    fn from(certificates: PemCertificates) -> Self {
        certificates.0.into()
    }
}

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
        serde_json::from_value(json!({ "kubernetes": kubernetes })).map_err(|error| error.to_string())
    }

    #[test]
    fn keys_are_written_or_published_at_a_place_or_found_by_the_issuer() {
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
                "leave certificateAuthority out",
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
