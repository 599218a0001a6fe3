//! Parses a single certificate and applies the mesh's rules for leaves and CAs.
//!
//! Signatures and paths are checked in `verify`, with webpki.

use crate::{timestamp, tls};
use causeway_model::{SpiffeId, TrustDomain};
use std::time::{Duration, SystemTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;

/// Maximum size of a certificate, in bytes of DER.
pub const MAX_CERTIFICATE_LEN: usize = 8 * 1024;
/// Maximum number of certificates that a peer may present.
pub const MAX_CHAIN_LEN: usize = 8;
/// Tolerated clock skew between machines. Certificates are backdated by this much, and validity
/// checks allow this margin. It also defines the issue time that revocations use: notBefore plus
/// this value.
pub const MAX_CLOCK_SKEW: Duration = Duration::from_secs(5 * 60);

/// SHA-256 of a certificate's DER.
pub fn fingerprint(der: &[u8]) -> [u8; 32] {
    tls::sha256(der)
}

/// The certificate fields that the mesh checks.
pub(crate) struct CertInfo {
    uris: Vec<String>,
    ca: bool,
    /// keyCertSign or cRLSign; `None` if the certificate has no key usage extension.
    can_sign_certs: Option<bool>,
    /// digitalSignature; `None` as above.
    can_authenticate: Option<bool>,
    pub(crate) not_before: SystemTime,
    pub(crate) not_after: SystemTime,
    /// The SubjectPublicKeyInfo, DER.
    pub(crate) spki: Vec<u8>,
}

impl CertInfo {
    pub(crate) fn parse(der: &[u8]) -> Result<Self, String> {
        if der.len() > MAX_CERTIFICATE_LEN {
            return Err(format!("it has {} bytes, the limit is {MAX_CERTIFICATE_LEN}", der.len()));
        }
        let (rest, cert) =
            X509Certificate::from_der(der).map_err(|e| format!("it is not X.509: {e}"))?;
        if !rest.is_empty() {
            return Err(format!("it has {} trailing bytes", rest.len()));
        }
        let extension = |e| format!("its extensions are malformed: {e}");
        let usage = cert.key_usage().map_err(extension)?.map(|usage| usage.value);
        Ok(Self {
            uris: uris(&cert)?,
            ca: cert.basic_constraints().map_err(extension)?.is_some_and(|basic| basic.value.ca),
            can_sign_certs: usage.map(|usage| usage.key_cert_sign() || usage.crl_sign()),
            can_authenticate: usage.map(|usage| usage.digital_signature()),
            not_before: timestamp::from_unix(cert.validity().not_before.timestamp()),
            not_after: timestamp::from_unix(cert.validity().not_after.timestamp()),
            spki: cert.public_key().raw.to_vec(),
        })
    }

    /// When the certificate was issued. The CA backdates notBefore by [`MAX_CLOCK_SKEW`].
    pub(crate) fn issued(&self) -> SystemTime {
        self.not_before
            .checked_add(MAX_CLOCK_SKEW)
            .map_or(self.not_after, |issued| issued.min(self.not_after))
    }

    /// Whether the certificate expired more than [`MAX_CLOCK_SKEW`] before `now`.
    pub(crate) fn is_expired(&self, now: SystemTime) -> bool {
        now.duration_since(self.not_after).is_ok_and(|gap| gap > MAX_CLOCK_SKEW)
    }

    /// Whether the certificate becomes valid more than [`MAX_CLOCK_SKEW`] after `now`.
    pub(crate) fn is_not_yet_valid(&self, now: SystemTime) -> bool {
        self.not_before.duration_since(now).is_ok_and(|gap| gap > MAX_CLOCK_SKEW)
    }

    /// SHA-256 of the SubjectPublicKeyInfo.
    pub(crate) fn key_hash(&self) -> [u8; 32] {
        tls::sha256(&self.spki)
    }

    /// Returns the SPIFFE ID of a leaf that meets the X.509-SVID specification (sections 2, 4 and
    /// 5.2): exactly one URI SAN, which is a SPIFFE ID with a path; not a CA; a key usage that
    /// allows signing handshakes but not certificates.
    pub(crate) fn svid_id(&self) -> Result<SpiffeId, String> {
        let [uri] = self.uris.as_slice() else {
            return Err(format!("it has {} URI names, an SVID has exactly one", self.uris.len()));
        };
        let id: SpiffeId = uri.parse().map_err(|e| format!("{e}"))?;
        if id.path().is_empty() {
            return Err(format!("{id} names a trust domain, not a workload or gateway"));
        }
        if self.ca || self.can_sign_certs == Some(true) {
            return Err(format!(
                "the certificate of {id} is a CA certificate, which an SVID must not be"
            ));
        }
        if self.can_authenticate == Some(false) {
            return Err(format!(
                "the certificate of {id} has a key usage without digitalSignature"
            ));
        }
        Ok(id)
    }

    /// Returns the trust domain that a CA certificate names, if any. Fails if it is not a CA.
    pub(crate) fn ca_trust_domain(&self) -> Result<Option<TrustDomain>, String> {
        if !self.ca || self.can_sign_certs == Some(false) {
            return Err("it is not a CA certificate".into());
        }
        let mut ids = self.uris.iter().filter(|uri| uri.starts_with("spiffe:"));
        let Some(uri) = ids.next() else { return Ok(None) };
        if ids.next().is_some() {
            return Err("it names more than one trust domain".into());
        }
        let id: SpiffeId = uri.parse().map_err(|e| format!("{e}"))?;
        Ok(Some(id.trust_domain().clone()))
    }
}

/// The URI subject alternative names. Fails on any malformed name, since it could hide a URI.
fn uris(cert: &X509Certificate<'_>) -> Result<Vec<String>, String> {
    let names =
        cert.subject_alternative_name().map_err(|e| format!("its names are malformed: {e}"))?;
    let mut uris = Vec::new();
    for name in names.iter().flat_map(|names| &names.value.general_names) {
        match name {
            GeneralName::URI(uri) => uris.push((*uri).to_owned()),
            GeneralName::Invalid(..) => {
                return Err("one of its subject alternative names is malformed".into());
            }
            _ => {}
        }
    }
    Ok(uris)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn fixture() -> Vec<u8> {
        let td: TrustDomain = "iad.mesh".parse().unwrap();
        crate::ClusterCa::create(&td, SystemTime::now()).unwrap().root_der().to_vec()
    }

    #[test]
    fn limits_hold() {
        assert!(
            CertInfo::parse(&vec![0x30; MAX_CERTIFICATE_LEN + 1])
                .is_err_and(|e| e.contains("8192"))
        );
        let mut der = fixture();
        der.push(0);
        assert!(CertInfo::parse(&der).is_err_and(|e| e.contains("1 trailing bytes")));
    }

    proptest! {
        #[test]
        fn noise_is_refused_without_panic(der in proptest::collection::vec(any::<u8>(), 0..300)) {
            prop_assert!(CertInfo::parse(&der).is_err());
        }

        #[test]
        fn a_changed_byte_never_panics(at in 0usize..400, byte: u8) {
            let mut der = fixture();
            let at = at % der.len();
            der[at] = byte;
            if let Ok(facts) = CertInfo::parse(&der) {
                let _ = (facts.svid_id(), facts.ca_trust_domain());
            }
        }
    }
}
