//! Loads an operator-provided CA from PEM.

use super::chain::{MAX_INTERMEDIATES, chain_error, is_issued_by, subject};
use super::{CaKey, ClusterCa};
use crate::cert::CertInfo;
use crate::error::describe_pem_error;
use crate::pem::unindent;
use crate::{IdentityError, MAX_CERTIFICATE_LEN};
use causeway_model::TrustDomain;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use std::cmp::Reverse;
use std::time::SystemTime;

/// Maximum length of the PEM input, in bytes.
const MAX_PEM_LEN: usize = 2 * (MAX_INTERMEDIATES + 1) * MAX_CERTIFICATE_LEN;

/// An operator's root, intermediates and signing key. They are only parsed;
/// [`OperatorCa::for_trust_domain`] checks that they can sign.
#[derive(Clone, Debug)]
pub struct OperatorCa {
    /// The intermediates (DER): the signing certificate first, each followed by its issuer. Empty
    /// if the root signs directly.
    pub chain: Vec<Vec<u8>>,
    /// The root certificate, DER.
    pub root: Vec<u8>,
    /// The signing key.
    pub key: CaKey,
}

impl OperatorCa {
    /// Parses PEM (RFC 7468) certificates and the signer's unencrypted key. The certificates may be
    /// repeated and in any order. Those that are not on the way from the key to a root are ignored,
    /// like other blocks, so both can come from the same file.
    ///
    /// # Errors
    /// [`IdentityError::CaChain`] for invalid certificates, [`IdentityError::CaKey`] for an invalid
    /// key, [`IdentityError::KeyMismatch`] if no certificate belongs to it.
    pub fn from_pem(certificates: &str, key: &str) -> Result<Self, IdentityError> {
        if certificates.len() > MAX_PEM_LEN {
            let size = certificates.len();
            return Err(chain_error(format!(
                "the PEM text has {size} bytes, the limit is {MAX_PEM_LEN}"
            )));
        }
        let certificates = unindent(certificates);
        let certs = CertificateDer::pem_slice_iter(certificates.as_bytes());
        let certs = certs.map(|cert| cert.map(|cert| cert.to_vec())).collect::<Result<Vec<_>, _>>();
        let certs = certs.map_err(|e| chain_error(describe_pem_error(&e)))?;
        if certs.is_empty() {
            return Err(chain_error("the PEM text has no BEGIN CERTIFICATE block".into()));
        }
        Self::from_unordered(&certs, CaKey::from_pem(&unindent(key))?)
    }

    fn from_unordered(certs: &[Vec<u8>], key: CaKey) -> Result<Self, IdentityError> {
        let parsed = certs.iter().zip(1..).map(|(der, number)| match CertInfo::parse(der) {
            Ok(facts) => Ok((der, facts)),
            Err(cause) => Err(chain_error(format!("certificate {number}: {cause}"))),
        });
        let mut unused = parsed.collect::<Result<Vec<_>, _>>()?;
        // a bundle may also have the predecessors of its certificates
        unused.sort_by_key(|(_, facts)| Reverse(facts.not_after));
        let public_key = key.public_key();
        let signer = unused.iter().find(|(_, facts)| facts.spki == public_key);
        let mut last =
            signer.ok_or(IdentityError::KeyMismatch { what: "the signing CA certificate" })?.0;
        let mut chain = Vec::new();
        while !is_issued_by(last, last) && chain.len() <= MAX_INTERMEDIATES {
            unused.retain(|(der, _)| *der != last);
            chain.push(last.clone());
            let issuers = unused.iter().map(|(der, _)| *der).filter(|der| is_issued_by(last, der));
            // a cross-signed copy of a root would lead away from it
            last = issuers.min_by_key(|der| !is_issued_by(der, der)).ok_or_else(|| {
                chain_error(format!(
                    "the issuer of \"{}\" is missing; provide all certificates up to the \
                     self-signed root. If it is there, sign with another algorithm: RSA-PSS needs \
                     a salt as long as its digest",
                    subject(last)
                ))
            })?;
        }
        Ok(Self { chain, root: last.clone(), key })
    }

    /// Builds the CA that signs for `trust_domain` with these certificates.
    ///
    /// # Errors
    /// Same as [`ClusterCa::from_chain`].
    pub fn for_trust_domain(
        self,
        trust_domain: &TrustDomain,
        now: SystemTime,
    ) -> Result<ClusterCa, IdentityError> {
        ClusterCa::from_chain(trust_domain, self.chain, self.key, self.root, now)
    }
}
