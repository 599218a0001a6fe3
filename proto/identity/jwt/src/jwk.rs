//! A single JSON Web Key (RFC 7517 section 4).

use crate::algorithm::JwsAlgorithm;
use aws_lc_rs::signature::{ED25519, ParsedPublicKey, RsaPublicKeyComponents};
use data_encoding::BASE64URL_NOPAD;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// An unvalidated key of any type.
#[derive(Deserialize)]
pub(crate) struct Jwk {
    kty: String,
    #[serde(default)]
    pub(crate) kid: Option<String>,
    #[serde(default)]
    alg: Option<String>,
    #[serde(default, rename = "use")]
    purpose: Option<String>,
    #[serde(default)]
    crv: Option<String>,
    #[serde(default)]
    n: Option<String>,
    #[serde(default)]
    e: Option<String>,
    #[serde(default)]
    x: Option<String>,
    #[serde(default)]
    y: Option<String>,
    #[serde(default)]
    d: Option<IgnoredAny>,
}

/// A public key, parsed once for each algorithm that it supports (at least one).
#[derive(Clone, Debug)]
pub(crate) struct VerifyingKey {
    pub(crate) kid: Option<String>,
    public: Vec<(JwsAlgorithm, ParsedPublicKey)>,
}

impl VerifyingKey {
    /// Whether the key supports the algorithm named `alg`.
    pub(crate) fn supports(&self, alg: &str) -> bool {
        self.public.iter().any(|(algorithm, _)| algorithm.has_name(alg))
    }

    /// The name of the key's first algorithm.
    pub(crate) fn default_algorithm(&self) -> &'static str {
        self.public.first().map_or("none", |(algorithm, _)| algorithm.name())
    }

    /// Whether `signature` is this key's signature of `message` with `alg`.
    pub(crate) fn verify(&self, alg: &str, message: &[u8], signature: &[u8]) -> bool {
        let mut candidates = self.public.iter().filter(|(algorithm, _)| algorithm.has_name(alg));
        candidates.any(|(_, public)| public.verify_sig(message, signature).is_ok())
    }
}

impl Jwk {
    /// Issuers also publish encryption keys, which never sign tokens.
    pub(crate) fn is_signing_key(&self) -> bool {
        self.purpose.as_deref().is_none_or(|purpose| purpose == "sig")
    }

    /// Validates and parses the key.
    pub(crate) fn into_key(self) -> Result<VerifyingKey, &'static str> {
        if self.d.is_some() {
            return Err(
                "it is a private key (`d`), which must never leave the issuer: rotate it there, \
                 and provide only the public key",
            );
        }
        let public = match self.kty.as_str() {
            "RSA" => self.rsa()?,
            "EC" => vec![self.ec()?],
            "OKP" => vec![self.ed25519()?],
            "oct" => {
                return Err(
                    "it is symmetric, so any verifier could also sign tokens; configure the issuer \
                     to use RS256 or ES256",
                );
            }
            _ => return Err("its `kty` must be RSA, EC or OKP"),
        };
        Ok(VerifyingKey { kid: self.kid, public })
    }

    fn rsa(&self) -> Result<Vec<(JwsAlgorithm, ParsedPublicKey)>, &'static str> {
        const RULE: &str = "an RSA key must have `n` and `e` in base64url";
        let cause = "the `alg` of an RSA key must be RS256, RS384, RS512, PS256, PS384 or PS512";
        let algorithms: Vec<JwsAlgorithm> =
            JwsAlgorithm::for_rsa_key(self.alg.as_deref()).collect();
        if algorithms.is_empty() {
            return Err(cause);
        }
        // Some issuers add a leading zero, which RFC 7518 section 6.3.1.1 forbids but acknowledges.
        let number = |part: &Option<String>| {
            let bytes = decoded(part)?;
            let zeros = bytes.iter().take_while(|&&byte| byte == 0).count();
            Some(bytes.into_iter().skip(zeros).collect::<Vec<u8>>())
        };
        let (n, e) = number(&self.n).zip(number(&self.e)).ok_or(RULE)?;
        let bits = n.len() * 8 - n.first().map_or(0, |first| first.leading_zeros() as usize);
        if !(2048..=8192).contains(&bits) {
            return Err("an RSA key must have 2048 to 8192 bits");
        }
        let components = RsaPublicKeyComponents { n, e };
        let public = |algorithm: JwsAlgorithm| {
            let parameters = algorithm.rsa().ok_or(cause)?;
            Ok((algorithm, components.to_parsed_public_key(parameters).map_err(|_| RULE)?))
        };
        algorithms.into_iter().map(public).collect()
    }

    fn ec(&self) -> Result<(JwsAlgorithm, ParsedPublicKey), &'static str> {
        let algorithm = match self.crv.as_deref() {
            Some("P-256") => JwsAlgorithm::Es256,
            Some("P-384") => JwsAlgorithm::Es384,
            _ => return Err("the curve (`crv`) of an EC key must be P-256 or P-384"),
        };
        let cause = "`x` and `y` must be a point on its curve, both in base64url";
        let (checked_by, length) = algorithm.ecdsa().ok_or(cause)?;
        let (x, y) = decoded(&self.x).zip(decoded(&self.y)).ok_or(cause)?;
        if x.len() != length || y.len() != length {
            return Err(cause);
        }
        // Uncompressed point encoding (SEC 1 section 2.3.3).
        let point = [&[4][..], &x, &y].concat();
        let public = ParsedPublicKey::new(checked_by, point).map_err(|_| cause)?;
        Ok((self.check_alg(algorithm)?, public))
    }

    fn ed25519(&self) -> Result<(JwsAlgorithm, ParsedPublicKey), &'static str> {
        if self.crv.as_deref() != Some("Ed25519") {
            return Err("the curve (`crv`) of an OKP key must be Ed25519");
        }
        let cause = "`x` must be a key on Ed25519, in base64url";
        let x = decoded(&self.x).filter(|x| x.len() == 32).ok_or(cause)?;
        let public = ParsedPublicKey::new(&ED25519, x).map_err(|_| cause)?;
        Ok((self.check_alg(JwsAlgorithm::Ed25519)?, public))
    }

    /// Checks that `alg`, if present, names `algorithm`, the only one for this key type.
    fn check_alg(&self, algorithm: JwsAlgorithm) -> Result<JwsAlgorithm, &'static str> {
        let agrees = self.alg.as_deref().is_none_or(|alg| algorithm.has_name(alg));
        agrees
            .then_some(algorithm)
            .ok_or("its `alg` does not match its curve: correct it or remove it")
    }
}

fn decoded(part: &Option<String>) -> Option<Vec<u8>> {
    BASE64URL_NOPAD.decode(part.as_ref()?.as_bytes()).ok()
}
