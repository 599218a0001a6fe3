//! Platforms that sign tokens: Kubernetes clusters, Google Cloud and Azure.

use super::{ClaimValue, KeyLocation, PemCertificates, PlatformKeys, PublicKeys};
use crate::{JwksUri, ParseError};
use schemars::transform::Transform;
use schemars::{JsonSchema, Schema};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

/// An issuer of workload or instance tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(into = "PlatformIssuerFields")]
#[schemars(with = "PlatformIssuerFields")]
pub struct PlatformIssuer {
    /// The exact value required in `iss`.
    pub issuer: ClaimValue,
    /// The value that `aud` must contain.
    pub audience: ClaimValue,
    /// The issuer's public keys.
    pub keys: PlatformKeys,
}

/// The document form of a [`PlatformIssuer`].
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct PlatformIssuerFields {
    /// The exact issuer. Kubernetes: as shown by kubectl get --raw
    /// /.well-known/openid-configuration. azure: `https://sts.windows.net/TENANT/`, where TENANT is
    /// the tenant ID.
    #[schemars(title = "issuer")]
    issuer: Option<ClaimValue>,
    /// The token audience. Kubernetes: as set in the pods' projected volumes; use a different one
    /// for each mesh cluster that trusts the same issuer. Clouds: as passed to sidecars with
    /// --join-with PLATFORM:AUDIENCE; for azure, the URI of an application in the tenant.
    #[schemars(title = "audience")]
    audience: Option<ClaimValue>,
    /// The token signing keys; for Kubernetes, the output of kubectl get --raw /openid/v1/jwks.
    /// Issuers rotate their keys, so prefer jwksUri or omit both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    jwks: Option<PublicKeys>,
    /// URL of the published keys, for example `https://HOST/openid/v1/jwks`. If this and jwks are
    /// omitted, the URL is discovered from the issuer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    jwks_uri: Option<JwksUri>,
    /// The CA that verifies the key server, in PEM. Defaults to the system roots of the gateway
    /// hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    certificate_authority: Option<PemCertificates>,
}

/// The values that a platform gives to omitted fields.
#[derive(Clone, Copy)]
pub(super) struct IssuerDefaults {
    issuer: Option<&'static str>,
    audience: &'static str,
}

impl IssuerDefaults {
    pub(super) const KUBERNETES: Self = Self { issuer: None, audience: PlatformIssuer::AUDIENCE };
    pub(super) const GCP: Self =
        Self { issuer: Some("https://accounts.google.com"), audience: PlatformIssuer::AUDIENCE };
    pub(super) const AZURE: Self = Self { issuer: None, audience: PlatformIssuer::AZURE_AUDIENCE };

    /// Adds the defaults to an issuer's schema. A field without one is required.
    pub(super) fn in_schema(self) -> impl Transform {
        move |schema: &mut Schema| {
            for (name, default) in [("issuer", self.issuer), ("audience", Some(self.audience))] {
                match schema.pointer_mut(&format!("/properties/{name}")).zip(default) {
                    Some((field, default)) => field["default"] = default.into(),
                    None => drop(schema.insert("required".to_owned(), vec![name].into())),
                }
            }
        }
    }
}

impl PlatformIssuer {
    /// The default audience for Kubernetes and Google Cloud.
    pub const AUDIENCE: &str = "causeway";
    /// The default audience for Azure, which only issues tokens for the URIs of registered
    /// applications.
    pub const AZURE_AUDIENCE: &str = "api://causeway";

    pub(super) fn kubernetes<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Self>, D::Error> {
        Self::read(deserializer, IssuerDefaults::KUBERNETES)
    }

    pub(super) fn gcp<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Self>, D::Error> {
        Self::read(deserializer, IssuerDefaults::GCP)
    }

    pub(super) fn azure<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Self>, D::Error> {
        Self::read(deserializer, IssuerDefaults::AZURE)
    }

    fn read<'de, D: Deserializer<'de>>(
        deserializer: D,
        IssuerDefaults { issuer, audience }: IssuerDefaults,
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
