//! The issuers of end-user tokens that a policy trusts.

use super::condition::is_plain;
use super::{AccessList, ApproxSize, IssuerKeys, JwksUri, KeySet, OVERHEAD};
use crate::ParseError;
use crate::text::text_type;
use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A trusted issuer of JSON Web Tokens (RFC 7519). The fields follow Istio's `jwtRules`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self")]
#[schemars(!remote, with = "TokenIssuerFields")]
pub struct TokenIssuer {
    /// The required `iss`.
    pub issuer: TokenParty,
    /// `aud` must contain one of these. If unset, any audience is accepted.
    pub audiences: Option<Audiences>,
    /// The issuer's public keys.
    pub keys: IssuerKeys,
}

/// The accepted audiences of an issuer.
type Audiences = AccessList<TokenParty, 1, { TokenIssuer::MAX_AUDIENCES }>;

/// The document form of an issuer.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("allOf" = [
    { "oneOf": [{ "required": ["jwksUri"] }, { "required": ["jwks"] }] }
]))]
struct TokenIssuerFields {
    /// The token issuer, as it appears in the iss claim.
    #[schemars(title = "issuer")]
    issuer: TokenParty,
    /// Accepted audiences (aud); a token must match one. If omitted, any audience is accepted.
    #[serde(default)]
    audiences: Option<Audiences>,
    /// The issuer's public keys, instead of jwksUri: RSA, EC (P-256 or P-384) or Ed25519.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    jwks: Option<KeySet>,
    /// URL of the issuer's public keys (jwks_uri in its openid-configuration). The service's
    /// sidecars fetch them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    jwks_uri: Option<JwksUri>,
}

impl TokenIssuer {
    /// Maximum number of audiences per issuer.
    pub const MAX_AUDIENCES: usize = 16;
}

impl TryFrom<TokenIssuerFields> for TokenIssuer {
    type Error = ParseError;

    fn try_from(
        TokenIssuerFields { issuer, audiences, jwks, jwks_uri }: TokenIssuerFields,
    ) -> Result<Self, ParseError> {
        let error = |rule| Err(ParseError::new("issuer", issuer.as_str(), rule));
        let keys = match (jwks, jwks_uri) {
            (Some(set), None) => IssuerKeys::Written(set),
            (None, Some(uri)) => IssuerKeys::Published(uri),
            (None, None) => {
                return error("its signing keys are missing: set jwksUri or jwks");
            }
            (Some(_), Some(_)) => return error("set either jwks or jwksUri, not both"),
        };
        Ok(Self { issuer, audiences, keys })
    }
}

impl From<TokenIssuer> for TokenIssuerFields {
    fn from(TokenIssuer { issuer, audiences, keys }: TokenIssuer) -> Self {
        let (jwks, jwks_uri) = match keys {
            IssuerKeys::Written(set) => (Some(set), None),
            IssuerKeys::Published(uri) => (None, Some(uri)),
        };
        Self { issuer, audiences, jwks, jwks_uri }
    }
}

impl Serialize for TokenIssuer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return TokenIssuerFields::from(self.clone()).serialize(serializer);
        }
        // In the registry log and wire messages, the keys are a single string: a release without
        // URI support reads a URI as an invalid key set and trusts no token.
        Self::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for TokenIssuer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return TokenIssuerFields::deserialize(deserializer)?
                .try_into()
                .map_err(D::Error::custom);
        }
        Self::deserialize(deserializer)
    }
}

impl ApproxSize for TokenIssuer {
    fn approx_size(&self) -> usize {
        OVERHEAD
            + self.issuer.approx_size()
            + self.audiences.approx_size()
            + self.keys.approx_size()
    }
}

text_type!(
    /// An issuer or audience, compared exactly.
    TokenParty,
    "issuer or audience",
    is_plain,
    "use 1 to 256 bytes without control characters, exactly as in the tokens"
);
