//! One key of a set (RFC 7517 section 4).

use crate::algorithm::JwsAlgorithm;
use aws_lc_rs::signature::{ED25519, ParsedPublicKey, RsaPublicKeyComponents};
use data_encoding::BASE64URL_NOPAD;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// A key as it is written, of whatever kind.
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

/// A public key, for each algorithm that it may sign with; there is one at least.
#[derive(Clone, Debug)]
pub(crate) struct VerifyingKey {
    pub(crate) kid: Option<String>,
    public: Vec<(JwsAlgorithm, ParsedPublicKey)>,
}

impl VerifyingKey {
    /// Whether it may sign as a token says that calls its algorithm `alg`.
    pub(crate) fn supports(&self, alg: &str) -> bool {
        self.public.iter().any(|(algorithm, _)| algorithm.has_name(alg))
    }

    /// The usual one of its algorithms.
    pub(crate) fn default_algorithm(&self) -> &'static str {
        self.public.first().map_or("none", |(algorithm, _)| algorithm.name())
    }

    /// Whether `signature` is its signature of `message` by `alg`.
    pub(crate) fn verify(&self, alg: &str, message: &[u8], signature: &[u8]) -> bool {
        let mut candidates = self.public.iter().filter(|(algorithm, _)| algorithm.has_name(alg));
        candidates.any(|(_, public)| public.verify_sig(message, signature).is_ok())
    }
}

impl Jwk {
    /// Whether it signs. Issuers publish keys for encryption beside those that do, and tokens never mean them.
    pub(crate) fn is_signing_key(&self) -> bool {
        self.purpose.as_deref().is_none_or(|purpose| purpose == "sig")
    }

    /// The key, if it can be used; else what is wrong with it.
    pub(crate) fn into_key(self) -> Result<VerifyingKey, &'static str> {
        if self.d.is_some() {
            return Err(
                "it is a private key (`d`), which nobody but its issuer may have: replace it there, and give the public part",
            );
        }
        let public = match self.kty.as_str() {
            "RSA" => self.rsa()?,
            "EC" => vec![self.ec()?],
            "OKP" => vec![self.ed25519()?],
            "oct" => {
                return Err(
                    "it is symmetric: who checks with it can sign with it, too; let the issuer sign with RS256 or ES256",
                );
            }
            _ => return Err("its `kty` must be RSA, EC or OKP"),
        };
        Ok(VerifyingKey { kid: self.kid, public })
    }

    fn rsa(&self) -> Result<Vec<(JwsAlgorithm, ParsedPublicKey)>, &'static str> {
        const RULE: &str = "an RSA key must have `n` and `e` in base64url";
        let cause = "an RSA key signs with RS256, RS384, RS512, PS256, PS384 or PS512: mend its `alg`";
        let algorithms: Vec<JwsAlgorithm> = JwsAlgorithm::for_rsa_key(self.alg.as_deref()).collect();
        if algorithms.is_empty() {
            return Err(cause);
        }
        // some put a zero in front, which the standard forbids and forgives (RFC 7518 section 6.3.1.1)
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
        // a point that is not compressed (SEC 1 section 2.3.3)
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

    /// `algorithm`, which is the only one of this kind of key.
    fn check_alg(&self, algorithm: JwsAlgorithm) -> Result<JwsAlgorithm, &'static str> {
        let agrees = self.alg.as_deref().is_none_or(|alg| algorithm.has_name(alg));
        agrees.then_some(algorithm).ok_or("its `alg` is not that of its curve: mend it, or leave it out")
    }
}

fn decoded(part: &Option<String>) -> Option<Vec<u8>> {
    BASE64URL_NOPAD.decode(part.as_ref()?.as_bytes()).ok()
}
