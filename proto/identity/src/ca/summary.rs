//! What a CA's certificates say, without its key and whether or not they are still valid.

use super::CA_EXPIRY_WARNING;
use crate::cert::CertInfo;
use causeway_model::TrustDomain;
use std::time::SystemTime;

/// The validity and scope of a CA's certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaSummary {
    /// When the signing certificate becomes valid.
    pub not_before: SystemTime,
    /// The earliest expiry.
    pub expires: SystemTime,
    /// When a replacement is overdue: with a quarter of a certificate's lifetime left, or
    /// [`CA_EXPIRY_WARNING`] if that is less. cert-manager renews with a third left.
    pub overdue_at: SystemTime,
    /// The trust domain that one of them names. The CA can sign for no other.
    pub trust_domain: Option<TrustDomain>,
}

impl CaSummary {
    /// Reads `chain` (DER, signer first) and `root`. `None` if a certificate is malformed.
    pub fn of(chain: &[impl AsRef<[u8]>], root: &[u8]) -> Option<Self> {
        let certs = chain.iter().map(AsRef::as_ref).chain([root]).map(CertInfo::parse);
        let certs = certs.collect::<Result<Vec<_>, _>>().ok()?;
        let overdue_at = |cert: &CertInfo| {
            let lifetime = cert.not_after.duration_since(cert.not_before).unwrap_or_default();
            cert.not_after - CA_EXPIRY_WARNING.min(lifetime / 4)
        };
        Some(Self {
            not_before: certs.first()?.not_before,
            expires: certs.iter().map(|cert| cert.not_after).min()?,
            overdue_at: certs.iter().map(overdue_at).min()?,
            trust_domain: certs.iter().find_map(|cert| cert.ca_trust_domain().ok()?),
        })
    }
}
