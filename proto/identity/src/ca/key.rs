//! CA private keys: generated on P-256, or provided by an operator.

use crate::error::describe_pem_error;
use crate::{IdentityError, KeyPair, tls};
use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RsaKeyPair};
use rcgen::{PublicKeyData, SignatureAlgorithm, SigningKey};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use std::fmt;
use std::sync::Arc;
use zeroize::{Zeroize, Zeroizing};

/// Maximum length of the PEM input, in bytes.
const MAX_PEM_LEN: usize = 64 * 1024;
const BAD_RSA_KEY: &str = "it is an RSA key that is malformed or has an unsupported size";

/// A CA's private key: ECDSA on P-256 or P-384, Ed25519 or RSA. Clones share the key, which is
/// zeroized when the last one is dropped. `Debug` omits the key.
#[derive(Clone)]
pub struct CaKey {
    signing: CaKeyPair,
    pkcs8: Arc<Zeroizing<Vec<u8>>>,
}

#[derive(Clone)]
enum CaKeyPair {
    Ecdsa(Arc<EcdsaKeyPair>, &'static SignatureAlgorithm),
    Ed25519(Arc<Ed25519KeyPair>),
    Rsa(Arc<RsaKeyPair>),
}

impl CaKey {
    /// Parses an unencrypted PKCS#8 (RFC 5208), SEC1 (RFC 5915) or PKCS#1 (RFC 8017) key.
    ///
    /// # Errors
    /// [`IdentityError::CaKey`] if the format or key type is unsupported.
    pub fn from_der(der: &[u8]) -> Result<Self, IdentityError> {
        for (curve, name) in tls::CA_ECDSA {
            let Ok(key) = EcdsaKeyPair::from_private_key_der(curve, der) else { continue };
            let pkcs8 = key.to_pkcs8v1().map_err(|_| crypto_error())?.as_ref().to_vec();
            return Ok(Self::new(CaKeyPair::Ecdsa(Arc::new(key), name), pkcs8));
        }
        if let Ok(key) = RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der)) {
            let pkcs8 = key.as_der().map_err(|_| crypto_error())?.as_ref().to_vec();
            return Ok(Self::new(CaKeyPair::Rsa(Arc::new(key)), pkcs8));
        }
        match Ed25519KeyPair::from_pkcs8(der) {
            Ok(key) => Ok(Self::new(CaKeyPair::Ed25519(Arc::new(key)), der.to_vec())),
            Err(_) => Err(key_error(describe_unsupported_key(der))),
        }
    }

    /// Parses the single key in PEM text (RFC 7468) of at most 64 KiB. Other blocks are ignored.
    ///
    /// # Errors
    /// [`IdentityError::CaKey`] if there is not exactly one key, if it is encrypted, or if
    /// [`CaKey::from_der`] fails.
    pub fn from_pem(text: &str) -> Result<Self, IdentityError> {
        if text.len() > MAX_PEM_LEN {
            return Err(key_error(format!(
                "the PEM text has {} bytes, the limit is {MAX_PEM_LEN}",
                text.len()
            )));
        }
        if text.contains("ENCRYPTED") {
            return Err(key_error(
                "it is encrypted; decrypt it with `openssl pkey -in KEY -out DECRYPTED`",
            ));
        }
        let keys = PrivateKeyDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
        let mut keys = keys.map_err(|e| key_error(describe_pem_error(&e)))?;
        let result = match keys.as_slice() {
            [] => Err(key_error(
                "the PEM text has no BEGIN PRIVATE KEY or BEGIN EC PRIVATE KEY block",
            )),
            [key @ PrivateKeyDer::Pkcs1(_)] => {
                Self::from_der(key.secret_der()).map_err(|_| key_error(BAD_RSA_KEY))
            }
            [key] => Self::from_der(key.secret_der()),
            more => Err(key_error(format!(
                "the PEM text has {} private keys, expected one",
                more.len()
            ))),
        };
        keys.iter_mut().for_each(Zeroize::zeroize);
        result
    }

    /// The key as unencrypted PKCS#8, zeroized on drop.
    pub fn pkcs8(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::clone(&self.pkcs8)
    }

    /// The public key as a DER SubjectPublicKeyInfo (RFC 5280 section 4.1.2.7).
    pub fn public_key(&self) -> Vec<u8> {
        CaSigner(self).subject_public_key_info()
    }

    /// Whether this is an RSA key.
    pub fn is_rsa(&self) -> bool {
        matches!(self.signing, CaKeyPair::Rsa(_))
    }

    fn new(signing: CaKeyPair, pkcs8: Vec<u8>) -> Self {
        Self { signing, pkcs8: Arc::new(Zeroizing::new(pkcs8)) }
    }
}

impl From<&KeyPair> for CaKey {
    fn from(key: &KeyPair) -> Self {
        Self {
            signing: CaKeyPair::Ecdsa(key.shared(), tls::certificate_signature()),
            pkcs8: Arc::new(key.pkcs8()),
        }
    }
}

impl fmt::Debug for CaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CaKey(..)")
    }
}

/// Adapts a [`CaKey`] to rcgen's traits, which keeps rcgen out of the public API.
pub(super) struct CaSigner<'a>(pub(super) &'a CaKey);

impl PublicKeyData for CaSigner<'_> {
    fn der_bytes(&self) -> &[u8] {
        match &self.0.signing {
            CaKeyPair::Ecdsa(key, _) => key.public_key().as_ref(),
            CaKeyPair::Ed25519(key) => key.public_key().as_ref(),
            CaKeyPair::Rsa(key) => key.public_key().as_ref(),
        }
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        match &self.0.signing {
            CaKeyPair::Ecdsa(_, name) => name,
            CaKeyPair::Ed25519(_) => tls::ed25519_signature(),
            CaKeyPair::Rsa(_) => tls::CA_RSA.1,
        }
    }
}

impl SigningKey for CaSigner<'_> {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature = match &self.0.signing {
            CaKeyPair::Ecdsa(key, _) => key.sign(&SystemRandom::new(), message),
            CaKeyPair::Ed25519(key) => key.try_sign(message),
            CaKeyPair::Rsa(key) => {
                let mut signature = vec![0; key.public_modulus_len()];
                let signed = key.sign(tls::CA_RSA.0, &SystemRandom::new(), message, &mut signature);
                return signed.map(|()| signature).map_err(|_| rcgen::Error::RingUnspecified);
            }
        };
        Ok(signature.map_err(|_| rcgen::Error::RingUnspecified)?.as_ref().to_vec())
    }
}

/// Guesses the type of an unsupported key, for the error message.
fn describe_unsupported_key(der: &[u8]) -> &'static str {
    // Search for the OIDs: they are near the start in PKCS#8, and near either end in SEC1.
    const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];
    const P521: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x23];
    const K256: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x0a];
    let has = |oid: &[u8]| der.windows(oid.len()).any(|window| window == oid);
    match () {
        () if has(RSA) => BAD_RSA_KEY,
        () if has(P521) => "it is an ECDSA key on P-521",
        () if has(K256) => "it is an ECDSA key on secp256k1",
        () => "it is malformed or of an unknown type",
    }
}

fn key_error(cause: impl Into<String>) -> IdentityError {
    IdentityError::CaKey { cause: cause.into() }
}

fn crypto_error() -> IdentityError {
    IdentityError::Crypto { what: "encode a key" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use data_encoding::BASE64;

    fn block(label: &str, der: &[u8]) -> String {
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64.encode(der))
    }

    #[test]
    fn keys_of_each_kind_survive_storage() {
        for algorithm in [
            &rcgen::PKCS_ECDSA_P256_SHA256,
            &rcgen::PKCS_ECDSA_P384_SHA384,
            &rcgen::PKCS_ED25519,
            &rcgen::PKCS_RSA_SHA256,
        ] {
            let made = rcgen::KeyPair::generate_for(algorithm).unwrap();
            let key = CaKey::from_pem(&block("PRIVATE KEY", &made.serialize_der())).unwrap();
            assert_eq!(key.public_key(), made.subject_public_key_info());
            let again = CaKey::from_der(&key.pkcs8()).unwrap();
            assert_eq!(again.public_key(), key.public_key());
            assert_eq!(format!("{key:?}"), "CaKey(..)");
        }
        let ours = KeyPair::generate().unwrap();
        assert_eq!(CaKey::from(&ours).public_key(), ours.public_key());
    }

    #[test]
    fn sec1_keys_are_read() {
        use aws_lc_rs::encoding::EcPrivateKeyRfc5915Der;
        for (curve, _) in tls::CA_ECDSA {
            let key = EcdsaKeyPair::generate(curve).unwrap();
            let sec1: EcPrivateKeyRfc5915Der<'_> = key.private_key().as_der().unwrap();
            // The output format of `openssl ecparam -genkey`.
            let text = block("EC PARAMETERS", &[6, 0]) + &block("EC PRIVATE KEY", sec1.as_ref());
            let read = CaKey::from_pem(&text).unwrap();
            assert!(read.public_key().ends_with(key.public_key().as_ref()));
            assert_eq!(CaKey::from_der(&read.pkcs8()).unwrap().public_key(), read.public_key());
        }
    }

    #[test]
    fn unusable_keys_are_refused_with_the_cause() {
        let cause = |text: &str| {
            let error = CaKey::from_pem(text).unwrap_err();
            assert_eq!(error.reason().as_str(), "bad-ca-key");
            error.to_string()
        };
        let rsa = [
            &[0x30, 0x0b, 0x06, 0x09][..],
            &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01],
        ]
        .concat();
        assert!(cause(&block("PRIVATE KEY", &rsa)).contains("RSA"));
        assert!(cause(&block("RSA PRIVATE KEY", &rsa)).contains("RSA"));
        let p521 =
            rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512).unwrap().serialize_der();
        assert!(cause(&block("PRIVATE KEY", &p521)).contains("P-521"));
        assert!(cause(&block("ENCRYPTED PRIVATE KEY", &rsa)).contains("openssl pkey"));
        assert!(cause(&block("PRIVATE KEY", b"junk")).contains("malformed"));
        assert!(cause(&block("CERTIFICATE", b"junk")).contains("no BEGIN PRIVATE KEY"));
        assert!(cause("-----BEGIN PRIVATE KEY-----\nAAAA\n").contains("END PRIVATE KEY"));
        assert!(cause("").contains("no BEGIN PRIVATE KEY"));
        assert!(cause(&"x".repeat(MAX_PEM_LEN + 1)).contains("65537 bytes"));
        let key = block("PRIVATE KEY", &KeyPair::generate().unwrap().pkcs8());
        assert!(cause(&format!("{key}{key}")).contains("2 private keys"));
    }
}
