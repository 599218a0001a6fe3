//! Token signers for each key type.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _, RsaEncoding,
    RsaKeyPair,
};
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};
use std::sync::LazyLock;

/// The current Unix time in these tests.
pub(crate) const NOW: u64 = 1_800_000_000;

/// Signs a message.
type Sign = Box<dyn Fn(&[u8]) -> Vec<u8>>;

/// A private key and its public JWK.
pub(crate) struct Signer {
    pub(crate) alg: &'static str,
    pub(crate) jwk: Value,
    pub(crate) sign: Sign,
}

/// Shared, because generating an RSA key is slow.
static RSA: LazyLock<RsaKeyPair> =
    LazyLock::new(|| RsaKeyPair::generate(KeySize::Rsa2048).unwrap());

impl Signer {
    pub(crate) fn all() -> Vec<Self> {
        let p384 =
            Self::ecdsa("p384", &signature::ECDSA_P384_SHA384_FIXED_SIGNING, "P-384", "ES384");
        let mut all = vec![Self::p256("p256"), p384, Self::ed25519("ed25519")];
        let encodings: [(&'static str, &'static dyn RsaEncoding); 6] = [
            ("RS256", &signature::RSA_PKCS1_SHA256),
            ("RS384", &signature::RSA_PKCS1_SHA384),
            ("RS512", &signature::RSA_PKCS1_SHA512),
            ("PS256", &signature::RSA_PSS_SHA256),
            ("PS384", &signature::RSA_PSS_SHA384),
            ("PS512", &signature::RSA_PSS_SHA512),
        ];
        all.extend(encodings.into_iter().map(|(alg, encoding)| Self::rsa(alg, encoding)));
        all
    }

    pub(crate) fn p256(kid: &str) -> Self {
        Self::ecdsa(kid, &signature::ECDSA_P256_SHA256_FIXED_SIGNING, "P-256", "ES256")
    }

    fn ecdsa(
        kid: &str,
        algorithm: &'static EcdsaSigningAlgorithm,
        crv: &str,
        alg: &'static str,
    ) -> Self {
        let pair = EcdsaKeyPair::generate(algorithm).unwrap();
        let (x, y) = pair.public_key().as_ref()[1..].split_at(pair.public_key().as_ref().len() / 2);
        let jwk = json!({
            "kty": "EC", "kid": kid, "use": "sig", "crv": crv, "x": text(x), "y": text(y)
        });
        let sign = move |message: &[u8]| {
            pair.sign(&SystemRandom::new(), message).unwrap().as_ref().to_vec()
        };
        Self { alg, jwk, sign: Box::new(sign) }
    }

    fn ed25519(kid: &str) -> Self {
        let pair = Ed25519KeyPair::generate().unwrap();
        let jwk = json!({
            "kty": "OKP", "kid": kid, "crv": "Ed25519", "x": text(pair.public_key().as_ref())
        });
        Self {
            alg: "EdDSA",
            jwk,
            sign: Box::new(move |message| pair.sign(message).as_ref().to_vec()),
        }
    }

    /// Uses the algorithm name as `kid`. All RSA signers share one key.
    pub(crate) fn rsa(alg: &'static str, encoding: &'static dyn RsaEncoding) -> Self {
        let (n, e) = rsa_numbers();
        let jwk = json!({ "kty": "RSA", "kid": alg, "alg": alg, "n": n, "e": e });
        let sign = move |message: &[u8]| {
            let mut signature = vec![0; RSA.public_modulus_len()];
            RSA.sign(encoding, &SystemRandom::new(), message, &mut signature).unwrap();
            signature
        };
        Self { alg, jwk, sign: Box::new(sign) }
    }
}

/// The modulus and exponent of the key. Its PKCS#1 encoding (RFC 8017 appendix A.1.1) ends with the
/// 256-byte modulus, a 2-byte DER header and the 3-byte exponent.
fn rsa_numbers() -> (String, String) {
    let der = RSA.public_key().as_ref();
    let (rest, exponent) = der.split_at(der.len() - 3);
    (text(&rest[rest.len() - 2 - 256..rest.len() - 2]), text(exponent))
}

/// Signs a token with `claims` and a header that matches the key.
pub(crate) fn token(signer: &Signer, claims: &Value) -> String {
    sign(signer, &json!({ "alg": signer.alg, "kid": signer.jwk["kid"], "typ": "JWT" }), claims)
}

/// Signs a token with an arbitrary `header`.
pub(crate) fn sign(signer: &Signer, header: &Value, claims: &Value) -> String {
    let signed =
        format!("{}.{}", text(header.to_string().as_bytes()), text(claims.to_string().as_bytes()));
    let signature = (signer.sign)(signed.as_bytes());
    format!("{signed}.{}", text(&signature))
}

/// Encodes bytes as unpadded base64url.
pub(crate) fn text(bytes: &[u8]) -> String {
    BASE64URL_NOPAD.encode(bytes)
}
