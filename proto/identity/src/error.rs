//! Errors in local keys, certificates, bundles and sealed secrets.

use causeway_model::{ReasonCode, SpiffeId, TrustDomain};
use rustls_pki_types::pem;

/// An error in local identity material. For errors in a *peer's* certificate, see
/// [`crate::VerifyError`].
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// A certificate is unsuitable for its purpose.
    #[error("{what} cannot be used: {cause}")]
    Certificate {
        /// Which certificate.
        what: &'static str,
        /// The problem.
        cause: String,
    },
    /// A trust bundle is invalid.
    #[error("the trust bundle of {trust_domain} cannot be used: {cause}")]
    Bundle {
        /// The bundle's trust domain.
        trust_domain: TrustDomain,
        /// The problem.
        cause: String,
    },
    /// A private key is not an unencrypted PKCS#8 key on P-256.
    #[error(
        "the private key cannot be used: {cause}; it must be an unencrypted PKCS#8 ECDSA key on \
         P-256"
    )]
    Key {
        /// The parser's error.
        cause: String,
    },
    /// A CA's private key is missing or unsupported.
    #[error(
        "the CA's private key cannot be used: {cause}; it must be an unencrypted ECDSA key on \
         P-256 or P-384, an Ed25519 key, or an RSA key of 2048 to 8192 bits"
    )]
    CaKey {
        /// The problem.
        cause: String,
    },
    /// An operator-provided CA chain is invalid.
    #[error("the CA's certificates cannot be used: {cause}")]
    CaChain {
        /// The certificate and its problem.
        cause: String,
    },
    /// A private key does not match its certificate.
    #[error(
        "the private key does not match {what}; use the key that the certificate was issued for"
    )]
    KeyMismatch {
        /// Which certificate.
        what: &'static str,
    },
    /// A CSR cannot be signed.
    #[error("invalid certificate request: {cause}")]
    Request {
        /// The problem.
        cause: String,
    },
    /// This CA must not issue the requested identity.
    #[error(
        "the CA of {trust_domain} cannot sign {id}: it only issues IDs with a path in its own \
         trust domain"
    )]
    ForeignId {
        /// The requested identity.
        id: SpiffeId,
        /// The CA's trust domain.
        trust_domain: TrustDomain,
    },
    /// A name is not allowed in a web certificate.
    #[error("invalid name {name:?} for a web certificate: {rule}")]
    WebName {
        /// The name.
        name: String,
        /// The rule that it breaks.
        rule: &'static str,
    },
    /// The validity period is impossible.
    #[error("invalid certificate lifetime: {cause}; check this machine's clock")]
    Lifetime {
        /// The problem.
        cause: String,
    },
    /// The text is not a PEM-encoded SVID.
    #[error("cannot read the stored SVID: {cause}")]
    Pem {
        /// The problem.
        cause: String,
    },
    /// A seal key is not 64 hexadecimal digits.
    #[error(
        "invalid seal key: it has {length} characters, expected 64 hexadecimal digits (32 bytes)"
    )]
    SealKey {
        /// The number of characters found.
        length: usize,
    },
    /// Sealed data cannot be decrypted with this key.
    #[error(
        "cannot open the sealed data: it was sealed with another key or for another purpose, or it \
         was modified; check that this node has the cluster's seal key"
    )]
    Unseal,
    /// The cryptographic library failed, usually for lack of randomness or memory.
    #[error("the cryptographic library failed to {what}")]
    Crypto {
        /// The operation that failed.
        what: &'static str,
    },
    /// rustls refused a configuration.
    #[error("cannot configure TLS: {0}")]
    Tls(rustls::Error),
}

impl IdentityError {
    /// A stable reason code for logs and metrics.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Certificate { .. } => ReasonCode::BadCertificate,
            Self::Bundle { .. } => ReasonCode::BadBundle,
            Self::Key { .. } => ReasonCode::BadKey,
            Self::CaKey { .. } => ReasonCode::BadCaKey,
            Self::CaChain { .. } => ReasonCode::BadCaChain,
            Self::KeyMismatch { .. } => ReasonCode::KeyMismatch,
            Self::Request { .. } => ReasonCode::BadCertificateRequest,
            Self::ForeignId { .. } => ReasonCode::ForeignId,
            Self::WebName { .. } => ReasonCode::BadWebName,
            Self::Lifetime { .. } => ReasonCode::BadLifetime,
            Self::Pem { .. } => ReasonCode::BadStoredSvid,
            Self::SealKey { .. } => ReasonCode::BadSealKey,
            Self::Unseal => ReasonCode::UnsealFailed,
            Self::Crypto { .. } => ReasonCode::CryptoFailed,
            Self::Tls(_) => ReasonCode::TlsConfig,
        }
    }
}

/// Formats a PEM error. The library would print the markers as byte values.
pub(crate) fn describe_pem_error(error: &pem::Error) -> String {
    let text = |marker: &[u8]| String::from_utf8_lossy(marker).into_owned();
    match error {
        pem::Error::MissingSectionEnd { end_marker } => {
            format!("the line -----END {}----- is missing", text(end_marker))
        }
        pem::Error::IllegalSectionStart { line } => format!("malformed line: {:?}", text(line)),
        other => other.to_string(),
    }
}
