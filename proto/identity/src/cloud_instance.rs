//! Certificates that clouds give to their instances, and what instances and clouds sign with such
//! keys.
//!
//! None of them is a certificate of the mesh: their CAs are the operator's choice, and what they
//! say is for others to judge.

use crate::cert::CertInfo;
use crate::{MAX_CHAIN_LEN, MAX_CLOCK_SKEW, timestamp, tls};
use aws_lc_rs::signature::{RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY, UnparsedPublicKey};
use rustls::SignatureScheme;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::time::SystemTime;
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

/// What the certificate of an instance says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceCertificate {
    /// The organizational units of its subject.
    pub units: Vec<String>,
    /// When it begins, in seconds since 1970.
    pub not_before: u64,
}

/// Why an instance has not proved who it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InstanceError {
    /// It is no chain of certificates.
    #[error("its certificate cannot be read: {0}")]
    Malformed(String),
    /// It expired.
    #[error("its certificate expired on {0}")]
    Expired(String),
    /// It is of the future.
    #[error("its certificate is not valid before {0}")]
    NotYetValid(String),
    /// It is of another CA, or was changed.
    #[error("its certificate was not signed by one of the given roots")]
    UnknownIssuer,
    /// It may not be used for this.
    #[error("its certificate chain is not valid: {0}")]
    Chain(String),
    /// Whoever shows it does not have its key, or did not sign for this connection.
    #[error("the signature does not match the key of the certificate, or this connection")]
    BadSignature,
    /// The key of this instance is of no use.
    #[error("its private key cannot be used: {0}")]
    Key(String),
}

impl InstanceError {
    /// A stable word for it.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Malformed(_) => "bad-evidence",
            Self::Expired(_) => "expired",
            Self::NotYetValid(_) => "not-yet-valid",
            Self::UnknownIssuer => "other-issuer",
            Self::Chain(_) => "bad-chain",
            Self::BadSignature => "bad-signature",
            Self::Key(_) => "bad-key",
        }
    }
}

/// What the instance's certificate says that begins `chain` (PEM), if it leads to one of `roots`,
/// is valid at `now`, give or take [`MAX_CLOCK_SKEW`], and `signature` is that of its key over
/// `message`.
///
/// # Errors
/// The first thing that is wrong.
pub fn verify_instance(
    chain: &str,
    roots: &[CertificateDer<'_>],
    (message, signature): (&[u8], &[u8]),
    now: SystemTime,
) -> Result<InstanceCertificate, InstanceError> {
    let read: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(chain.as_bytes()).take(MAX_CHAIN_LEN + 1).collect();
    let chain = read.map_err(|error| InstanceError::Malformed(error.to_string()))?;
    let Some((leaf, rest)) = chain.split_first().filter(|(_, rest)| rest.len() < MAX_CHAIN_LEN) else {
        let cause = format!("it has {} certificates, 1 to {MAX_CHAIN_LEN} are accepted", chain.len());
        return Err(InstanceError::Malformed(cause));
    };
    let facts = CertInfo::parse(leaf).map_err(InstanceError::Malformed)?;
    // its own dates are judged once a root vouches for it: of several CAs, only one can say that it
    // expired
    let at = now.min(facts.not_after).max(facts.not_before);
    // a root that cannot be read is one less
    let anchors: Vec<_> = roots.iter().filter_map(|root| anchor_from_trusted_cert(root).ok()).collect();
    let algorithms = tls::provider().signature_verification_algorithms.all;
    let parsed = EndEntityCert::try_from(leaf).map_err(chain_error)?;
    let usage = KeyUsage::client_auth();
    parsed
        .verify_for_usage(algorithms, &anchors, rest, timestamp::to_tls(at), usage, None, None)
        .map_err(chain_error)?;
    check_dates(&facts, now)?;
    let signed = algorithms.iter().any(|by| parsed.verify_signature(*by, message, signature).is_ok());
    if !signed {
        return Err(InstanceError::BadSignature);
    }
    Ok(InstanceCertificate { units: units(leaf)?, not_before: timestamp::to_unix(facts.not_before) })
}

/// Whether a certificate is valid at `now`, give or take [`MAX_CLOCK_SKEW`].
fn check_dates(facts: &CertInfo, now: SystemTime) -> Result<(), InstanceError> {
    let beyond =
        |from: SystemTime, to: SystemTime| to.duration_since(from).is_ok_and(|gap| gap > MAX_CLOCK_SKEW);
    if beyond(facts.not_after, now) {
        return Err(InstanceError::Expired(timestamp::to_rfc3339(facts.not_after)));
    }
    if beyond(now, facts.not_before) {
        return Err(InstanceError::NotYetValid(timestamp::to_rfc3339(facts.not_before)));
    }
    Ok(())
}

fn chain_error(error: webpki::Error) -> InstanceError {
    use webpki::Error as E;
    let show = |time| timestamp::to_rfc3339(timestamp::from_tls(time));
    match error {
        // the leaf is valid at the time that is judged, so this is an intermediate's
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

/// Whether one of `certificates` has the RSA key that signed `document`, with SHA-256. Amazon's
/// keys have 1,024 bits in many regions. The dates of the certificates do not matter.
pub fn is_signed_by(certificates: &[CertificateDer<'_>], document: &[u8], signature: &[u8]) -> bool {
    let algorithm = &RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY;
    certificates.iter().any(|der| {
        X509Certificate::from_der(der).is_ok_and(|(_, cert)| {
            let key = UnparsedPublicKey::new(algorithm, &cert.public_key().subject_public_key.data);
            key.verify(document, signature).is_ok()
        })
    })
}

/// That all of `certificates` have expired at `now`, and when the last one did.
pub fn all_expired(certificates: &[CertificateDer<'_>], now: SystemTime) -> Option<String> {
    let ends = certificates.iter().filter_map(|der| CertInfo::parse(der).ok()).map(|facts| facts.not_after);
    ends.max().filter(|last| *last < now).map(timestamp::to_rfc3339)
}

/// The signature over `message` by the private key in `pem`, which an instance has from its cloud.
///
/// # Errors
/// [`InstanceError::Key`] if it cannot sign.
pub fn sign_as_instance(pem: &str, message: &[u8]) -> Result<Vec<u8>, InstanceError> {
    // RSA-PSS first: the cloud's own requests are signed with PKCS #1, and none can be made of this
    // signature
    const SCHEMES: [SignatureScheme; 4] = [
        SignatureScheme::RSA_PSS_SHA256,
        SignatureScheme::ECDSA_NISTP256_SHA256,
        SignatureScheme::ECDSA_NISTP384_SHA384,
        SignatureScheme::ED25519,
    ];
    let failed = |cause: String| InstanceError::Key(cause);
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|error| failed(error.to_string()))?;
    let key = tls::any_key(&key).map_err(|error| failed(error.to_string()))?;
    let signer = key.choose_scheme(&SCHEMES).ok_or_else(|| failed("it is of an unknown kind".to_owned()))?;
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
            let error = verify_instance(&chain, &[], (b"", &der), SystemTime::now()).unwrap_err();
            prop_assert_eq!(error.reason(), "bad-evidence");
            prop_assert!(!is_signed_by(&[der.clone().into()], &der, &der));
        }
    }

    #[test]
    fn a_key_that_cannot_sign_is_refused_and_not_shown() {
        let secret = "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----";
        for pem in ["", secret] {
            let error = sign_as_instance(pem, b"message").unwrap_err();
            assert!(error.reason() == "bad-key" && !error.to_string().contains("c2Vj"), "{error}");
        }
    }
}
