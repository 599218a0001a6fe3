//! The mesh's cryptographic algorithms.
//!
//! Only this file names ciphers, curves and hashes, so they can be changed in one place.

use crate::IdentityError;
use aws_lc_rs::{aead, digest, signature};
use rustls::crypto::{CryptoProvider, aws_lc_rs as lc};
use rustls::sign::SigningKey;
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};
use rustls_pki_types::PrivateKeyDer;
use std::sync::{Arc, OnceLock};

/// TLS 1.3 (RFC 8446) only.
pub(crate) static VERSIONS: &[&SupportedProtocolVersion] = &[&rustls::version::TLS13];

/// Versions for external servers. Includes TLS 1.2 (RFC 5246) because many load balancers support
/// nothing newer.
pub(crate) static EXTERNAL_VERSIONS: &[&SupportedProtocolVersion] =
    &[&rustls::version::TLS13, &rustls::version::TLS12];

/// The algorithm of all keys that this crate generates: ECDSA on P-256 with SHA-256.
pub(crate) static SIGNING: &signature::EcdsaSigningAlgorithm =
    &signature::ECDSA_P256_SHA256_ASN1_SIGNING;

/// The ECDSA curves allowed for a CA, each with its rcgen algorithm. Ed25519 is also allowed.
pub(crate) static CA_ECDSA: [(&signature::EcdsaSigningAlgorithm, &rcgen::SignatureAlgorithm); 2] = [
    (SIGNING, &rcgen::PKCS_ECDSA_P256_SHA256),
    (&signature::ECDSA_P384_SHA384_ASN1_SIGNING, &rcgen::PKCS_ECDSA_P384_SHA384),
];

/// The signatures of a CA with an RSA key, and their rcgen algorithm.
pub(crate) static CA_RSA: (&dyn signature::RsaEncoding, &rcgen::SignatureAlgorithm) =
    (&signature::RSA_PKCS1_SHA256, &rcgen::PKCS_RSA_SHA256);

/// The AEAD that seals secrets at rest: AES-256-GCM with a 96-bit nonce.
pub(crate) static SEAL: &aead::Algorithm = &aead::AES_256_GCM;

/// The rcgen equivalent of [`SIGNING`].
pub(crate) fn certificate_signature() -> &'static rcgen::SignatureAlgorithm {
    &rcgen::PKCS_ECDSA_P256_SHA256
}

/// The crypto provider for all mesh TLS and QUIC connections. Prefers AES-128-GCM (fastest with
/// hardware AES, and as strong as the P-256 keys), or ChaCha20 on a CPU without it, and hybrid
/// X25519MLKEM768 key exchange, followed by X25519 and P-256.
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();
    let build = || {
        Arc::new(CryptoProvider {
            cipher_suites: cipher_suites(has_hardware_aes()),
            kx_groups: vec![
                lc::kx_group::X25519MLKEM768,
                lc::kx_group::X25519,
                lc::kx_group::SECP256R1,
            ],
            ..lc::default_provider()
        })
    };
    Arc::clone(PROVIDER.get_or_init(build))
}

fn cipher_suites(has_hardware_aes: bool) -> Vec<SupportedCipherSuite> {
    let mut suites = vec![
        lc::cipher_suite::TLS13_AES_128_GCM_SHA256,
        lc::cipher_suite::TLS13_AES_256_GCM_SHA384,
        lc::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
    ];
    suites.rotate_right(usize::from(!has_hardware_aes));
    suites
}

fn has_hardware_aes() -> bool {
    cfg_select! {
        target_arch = "x86_64" => { std::arch::is_x86_feature_detected!("aes") }
        target_arch = "aarch64" => { std::arch::is_aarch64_feature_detected!("aes") }
        _ => { false }
    }
}

/// The crypto provider for external servers: the rustls defaults.
pub(crate) fn external_provider() -> Arc<CryptoProvider> {
    Arc::new(lc::default_provider())
}

/// The rcgen algorithm for Ed25519.
pub(crate) fn ed25519_signature() -> &'static rcgen::SignatureAlgorithm {
    &rcgen::PKCS_ED25519
}

/// Loads `pkcs8` as a rustls signing key.
pub(crate) fn handshake_key(pkcs8: &[u8]) -> Result<Arc<dyn SigningKey>, IdentityError> {
    lc::sign::any_ecdsa_type(&PrivateKeyDer::Pkcs8(pkcs8.into())).map_err(IdentityError::Tls)
}

/// Loads a key of any supported type as a rustls signing key.
pub(crate) fn any_key(key: &PrivateKeyDer<'_>) -> Result<Arc<dyn SigningKey>, rustls::Error> {
    lc::sign::any_supported_type(key)
}

pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut out = [0; 32];
    out.copy_from_slice(digest::digest(&digest::SHA256, bytes).as_ref());
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::{CipherSuite, NamedGroup};

    #[test]
    fn only_tls13_with_the_preferred_algorithms_first() {
        let provider = provider();
        assert!(provider.cipher_suites.iter().all(|suite| suite.tls13().is_some()));
        assert_eq!(cipher_suites(true)[0].suite(), CipherSuite::TLS13_AES_128_GCM_SHA256);
        assert_eq!(cipher_suites(false)[0].suite(), CipherSuite::TLS13_CHACHA20_POLY1305_SHA256);
        let groups: Vec<_> = provider.kx_groups.iter().map(|group| group.name()).collect();
        assert_eq!(groups, [NamedGroup::X25519MLKEM768, NamedGroup::X25519, NamedGroup::secp256r1]);
        assert!(Arc::ptr_eq(&provider, &super::provider()));
    }

    #[test]
    fn external_servers_may_use_older_tls_versions() {
        let suites = external_provider().cipher_suites.clone();
        for version in EXTERNAL_VERSIONS {
            assert!(suites.iter().any(|suite| suite.version().version == version.version));
        }
    }
}
