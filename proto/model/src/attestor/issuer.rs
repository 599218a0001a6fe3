//! Platforms that sign tokens: Kubernetes clusters, Google Cloud and Azure.

use super::{ClaimValue, KeyLocation, PemCertificates, PlatformKeys, PublicKeys};
use crate::{JwksUri, ParseError};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

/// An issuer of workload or instance tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(into = "PlatformIssuerFields")]
pub struct PlatformIssuer {
    /// The exact value required in `iss`.
    pub issuer: ClaimValue,
    /// The value that `aud` must contain.
    pub audience: ClaimValue,
    /// The issuer's public keys.
    pub keys: PlatformKeys,
}

/// The document form of a [`PlatformIssuer`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct PlatformIssuerFields {
    issuer: Option<ClaimValue>,
    audience: Option<ClaimValue>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    jwks: Option<PublicKeys>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    jwks_uri: Option<JwksUri>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    certificate_authority: Option<PemCertificates>,
}

impl PlatformIssuer {
    /// The default audience for Kubernetes and Google Cloud.
    pub const AUDIENCE: &str = "causeway";
    /// The default audience for Azure, which only issues tokens for the URIs of registered
    /// applications.
    pub const AZURE_AUDIENCE: &str = "api://causeway";
    /// The issuer of Google Cloud instance tokens.
    const GOOGLE: &str = "https://accounts.google.com";

    pub(super) fn kubernetes<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Self>, D::Error> {
        Self::read(deserializer, None, Self::AUDIENCE)
    }

    pub(super) fn gcp<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Self>, D::Error> {
        Self::read(deserializer, Some(Self::GOOGLE), Self::AUDIENCE)
    }

    pub(super) fn azure<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Self>, D::Error> {
        Self::read(deserializer, None, Self::AZURE_AUDIENCE)
    }

    fn read<'de, D: Deserializer<'de>>(
        deserializer: D,
        issuer: Option<&str>,
        audience: &str,
    ) -> Result<Option<Self>, D::Error> {
        let fields = PlatformIssuerFields::deserialize(deserializer)?;
        let usual = |text: &str| text.parse::<ClaimValue>().map_err(D::Error::custom);
        let issuer = match (fields.issuer, issuer) {
            (Some(issuer), _) => issuer,
            (None, Some(issuer)) => usual(issuer)?,
            (None, None) => return Err(D::Error::missing_field("issuer")),
        };
        let audience = fields.audience.map_or_else(|| usual(audience), Ok)?;
        let keys: Result<_, ParseError> = PlatformKeys::from_fields(
            &issuer,
            fields.jwks,
            fields.jwks_uri,
            fields.certificate_authority,
        );
        Ok(Some(Self { issuer, audience, keys: keys.map_err(D::Error::custom)? }))
    }
}

impl From<PlatformIssuer> for PlatformIssuerFields {
    fn from(PlatformIssuer { issuer, audience, keys }: PlatformIssuer) -> Self {
        let (jwks, source) = match keys {
            PlatformKeys::Inline(keys) => (Some(keys), None),
            PlatformKeys::Published(source) => (None, Some(source)),
        };
        let (place, certificate_authority) =
            source.map_or((None, None), |source| (Some(source.location), source.authority));
        let jwks_uri = match place {
            Some(KeyLocation::Keys(uri)) => Some(uri),
            // The discovery URI is derived from the issuer.
            Some(KeyLocation::Discovery { .. }) | None => None,
        };
        Self {
            issuer: Some(issuer),
            audience: Some(audience),
            jwks,
            jwks_uri,
            certificate_authority,
        }
    }
}
