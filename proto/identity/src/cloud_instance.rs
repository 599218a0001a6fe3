//! Certificates and signatures of cloud instances.
//!
//! These are not mesh certificates. The operator chooses their CAs, and callers authorize their
//! contents.

use crate::cert::CertInfo;
use crate::{MAX_CHAIN_LEN, timestamp, tls};
use aws_lc_rs::signature::{RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY, UnparsedPublicKey};
use causeway_model::ReasonCode;
use rustls::SignatureScheme;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::time::SystemTime;
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

/// The fields of a verified instance certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceCertificate {
    /// The organizational units of its subject.
    pub units: Vec<String>,
    /// Start of validity, in Unix seconds.
    pub not_before: u64,
}

/// Why an instance failed to prove its identity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InstanceError {
    /// The certificate chain is malformed.
    #[error("its certificate cannot be read: {0}")]
    Malformed(String),
    /// A certificate has expired.
    #[error("its certificate expired on {0}")]
    Expired(String),
    /// A certificate is not valid yet.
    #[error("its certificate is not valid before {0}")]
    NotYetValid(String),
    /// The certificate was issued by another CA, or was modified.
    #[error("its certificate was not signed by any of the configured roots")]
    UnknownIssuer,
    /// The chain fails another check, such as key usage.
    #[error("its certificate chain is not valid: {0}")]
    Chain(String),
    /// The presenter does not hold the key, or signed for a different connection.
    #[error("the signature does not match the certificate's key or this connection")]
    BadSignature,
    /// This instance's private key is unusable.
    #[error("its private key cannot be used: {0}")]
    Key(String),
}

impl InstanceError {
    /// A stable reason code for logs and metrics.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Malformed(_) => ReasonCode::BadEvidence,
            Self::Expired(_) => ReasonCode::Expired,
            Self::NotYetValid(_) => ReasonCode::NotYetValid,
            Self::UnknownIssuer => ReasonCode::OtherIssuer,
            Self::Chain(_) => ReasonCode::BadChain,
            Self::BadSignature => ReasonCode::BadSignature,
            Self::Key(_) => ReasonCode::BadKey,
        }
    }
}

/// Verifies an instance's `chain` (PEM, leaf first). It must chain to one of `roots` and be valid
/// at `now` within [`crate::MAX_CLOCK_SKEW`], and the leaf's key must have made `signature` over
/// `message`.
///
/// # Errors
/// The first check that fails.
pub fn verify_instance(
    chain: &str,
    roots: &[CertificateDer<'_>],
    message: &[u8],
    signature: &[u8],
    now: SystemTime,
) -> Result<InstanceCertificate, InstanceError> {
    let read: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(chain.as_bytes()).take(MAX_CHAIN_LEN + 1).collect();
    let chain = read.map_err(|error| InstanceError::Malformed(error.to_string()))?;
    let Some((leaf, rest)) = chain.split_first().filter(|(_, rest)| rest.len() < MAX_CHAIN_LEN)
    else {
        let cause = format!("it has {} certificates, expected 1 to {MAX_CHAIN_LEN}", chain.len());
        return Err(InstanceError::Malformed(cause));
    };
    let facts = CertInfo::parse(leaf).map_err(InstanceError::Malformed)?;
    // Check the leaf's dates only after its chain, so that with several CAs only the issuing one
    // reports the expiry.
    let at = now.min(facts.not_after).max(facts.not_before);
    // Skip unparsable roots.
    let anchors: Vec<_> =
        roots.iter().filter_map(|root| anchor_from_trusted_cert(root).ok()).collect();
    let algorithms = tls::provider().signature_verification_algorithms.all;
    let parsed = EndEntityCert::try_from(leaf).map_err(chain_error)?;
    let usage = KeyUsage::client_auth();
    parsed
        .verify_for_usage(algorithms, &anchors, rest, timestamp::to_tls(at), usage, None, None)
        .map_err(chain_error)?;
    check_dates(&facts, now)?;
    let signed =
        algorithms.iter().any(|by| parsed.verify_signature(*by, message, signature).is_ok());
    if !signed {
        return Err(InstanceError::BadSignature);
    }
    Ok(InstanceCertificate {
        units: units(leaf)?,
        not_before: timestamp::to_unix(facts.not_before),
    })
}

/// Checks that a certificate is valid at `now`, within [`crate::MAX_CLOCK_SKEW`].
fn check_dates(facts: &CertInfo, now: SystemTime) -> Result<(), InstanceError> {
    if facts.is_expired(now) {
        return Err(InstanceError::Expired(timestamp::to_rfc3339(facts.not_after)));
    }
    if facts.is_not_yet_valid(now) {
        return Err(InstanceError::NotYetValid(timestamp::to_rfc3339(facts.not_before)));
    }
    Ok(())
}

fn chain_error(error: webpki::Error) -> InstanceError {
    use webpki::Error as E;
    let show = |time| timestamp::to_rfc3339(timestamp::from_tls(time));
    match error {
        // The leaf is valid at the verification time, so this concerns an intermediate.
        E::CertExpired { not_after, .. } => InstanceError::Expired(show(not_after)),
        E::CertNotValidYet { not_before, .. } => InstanceError::NotYetValid(show(not_before)),
        E::UnknownIssuer | E::InvalidSignatureForPublicKey => InstanceError::UnknownIssuer,
        other => InstanceError::Chain(format!("{other:?}")),
    }
}

fn units(der: &[u8]) -> Result<Vec<String>, InstanceError> {
    let malformed = |error: String| InstanceError::Malformed(error);
    let (_, cert) = X509Certificate::from_der(der).map_err(|error| malformed(error.to_string()))?;
    let units = cert.subject().iter_organizational_unit();
    Ok(units.filter_map(|unit| unit.as_str().ok().map(str::to_owned)).collect())
}

/// Whether the RSA key of one of `certificates` signed `document` with SHA-256. Allows 1024-bit
/// keys, which AWS uses in many regions. Ignores certificate validity dates.
pub fn is_signed_by(
    certificates: &[CertificateDer<'_>],
    document: &[u8],
    signature: &[u8],
) -> bool {
    let algorithm = &RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY;
    certificates.iter().any(|der| {
        X509Certificate::from_der(der).is_ok_and(|(_, cert)| {
            let key = UnparsedPublicKey::new(algorithm, &cert.public_key().subject_public_key.data);
            key.verify(document, signature).is_ok()
        })
    })
}

/// If all `certificates` have expired at `now`, returns the latest expiry as text.
pub fn all_expired(certificates: &[CertificateDer<'_>], now: SystemTime) -> Option<String> {
    let ends = certificates
        .iter()
        .filter_map(|der| CertInfo::parse(der).ok())
        .map(|facts| facts.not_after);
    ends.max().filter(|last| *last < now).map(timestamp::to_rfc3339)
}

/// Signs `message` with the cloud-provided private key in `pem`.
///
/// # Errors
/// [`InstanceError::Key`] if the key is unusable.
pub fn sign_as_instance(pem: &str, message: &[u8]) -> Result<Vec<u8>, InstanceError> {
    // Prefer RSA-PSS: the cloud's API requests use PKCS #1, so this signature cannot be replayed as
    // one.
    const SCHEMES: [SignatureScheme; 4] = [
        SignatureScheme::RSA_PSS_SHA256,
        SignatureScheme::ECDSA_NISTP256_SHA256,
        SignatureScheme::ECDSA_NISTP384_SHA384,
        SignatureScheme::ED25519,
    ];
    let failed = |cause: String| InstanceError::Key(cause);
    let key =
        PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|error| failed(error.to_string()))?;
    let key = tls::any_key(&key).map_err(|error| failed(error.to_string()))?;
    let signer =
        key.choose_scheme(&SCHEMES).ok_or_else(|| failed("unsupported key type".to_owned()))?;
    signer.sign(message).map_err(|error| failed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn noise_is_refused_without_panic(der in proptest::collection::vec(any::<u8>(), 0..300)) {
            let chain = crate::certificate_pem(&der);
            let error = verify_instance(&chain, &[], b"", &der, SystemTime::now()).unwrap_err();
            prop_assert_eq!(error.reason().as_str(), "bad-evidence");
            prop_assert!(!is_signed_by(&[der.clone().into()], &der, &der));
        }
    }

    #[test]
    fn a_key_that_cannot_sign_is_refused_and_not_shown() {
        let secret = "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----";
        for pem in ["", secret] {
            let error = sign_as_instance(pem, b"message").unwrap_err();
            assert!(
                error.reason().as_str() == "bad-key" && !error.to_string().contains("c2Vj"),
                "{error}"
            );
        }
    }
}
