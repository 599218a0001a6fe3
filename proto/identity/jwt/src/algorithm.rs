//! Supported signature algorithms, all asymmetric.

use aws_lc_rs::signature::{self, EcdsaVerificationAlgorithm, RsaParameters};

/// A signature algorithm (RFC 7518 section 3.1, RFC 8037 section 3.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JwsAlgorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    Ed25519,
}

impl JwsAlgorithm {
    /// The algorithms allowed for an RSA key with this `alg`. A key without `alg` may use any (RFC
    /// 7517 section 4.4).
    pub(crate) fn for_rsa_key(alg: Option<&str>) -> impl Iterator<Item = Self> {
        let all = [Self::Rs256, Self::Rs384, Self::Rs512, Self::Ps256, Self::Ps384, Self::Ps512];
        all.into_iter().filter(move |algorithm| alg.is_none_or(|alg| algorithm.has_name(alg)))
    }

    /// Whether `alg` names this algorithm.
    pub(crate) fn has_name(self, alg: &str) -> bool {
        // RFC 9864 adds a separate name for EdDSA on this curve.
        alg == self.name() || (self == Self::Ed25519 && alg == "Ed25519")
    }

    /// The `alg` value.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Rs256 => "RS256",
            Self::Rs384 => "RS384",
            Self::Rs512 => "RS512",
            Self::Ps256 => "PS256",
            Self::Ps384 => "PS384",
            Self::Ps512 => "PS512",
            Self::Es256 => "ES256",
            Self::Es384 => "ES384",
            Self::Ed25519 => "EdDSA",
        }
    }

    /// The verification parameters, for RSA algorithms.
    pub(crate) fn rsa(self) -> Option<&'static RsaParameters> {
        match self {
            Self::Rs256 => Some(&signature::RSA_PKCS1_2048_8192_SHA256),
            Self::Rs384 => Some(&signature::RSA_PKCS1_2048_8192_SHA384),
            Self::Rs512 => Some(&signature::RSA_PKCS1_2048_8192_SHA512),
            Self::Ps256 => Some(&signature::RSA_PSS_2048_8192_SHA256),
            Self::Ps384 => Some(&signature::RSA_PSS_2048_8192_SHA384),
            Self::Ps512 => Some(&signature::RSA_PSS_2048_8192_SHA512),
            Self::Es256 | Self::Es384 | Self::Ed25519 => None,
        }
    }

    /// The verification algorithm and coordinate length in bytes, for ECDSA algorithms.
    pub(crate) fn ecdsa(self) -> Option<(&'static EcdsaVerificationAlgorithm, usize)> {
        match self {
            Self::Es256 => Some((&signature::ECDSA_P256_SHA256_FIXED, 32)),
            Self::Es384 => Some((&signature::ECDSA_P384_SHA384_FIXED, 48)),
            _ => None,
        }
    }
}
