//! Loads an operator-provided CA from PEM.

use super::chain::{MAX_INTERMEDIATES, chain_error, is_self_signed, subject};
use super::{CaKey, ClusterCa};
use crate::error::describe_pem_error;
use crate::{IdentityError, MAX_CERTIFICATE_LEN};
use causeway_model::TrustDomain;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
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
    /// Parses PEM (RFC 7468) certificates, ordered from the signer to the root, and the signer's
    /// unencrypted PKCS#8 or SEC1 key. Other blocks are ignored, so both can come from the same
    /// file.
    ///
    /// # Errors
    /// [`IdentityError::CaChain`] for invalid certificates, [`IdentityError::CaKey`] for an invalid
    /// key.
    pub fn from_pem(certificates: &str, key: &str) -> Result<Self, IdentityError> {
        if certificates.len() > MAX_PEM_LEN {
            let size = certificates.len();
            return Err(chain_error(format!(
                "the PEM text has {size} bytes, the limit is {MAX_PEM_LEN}"
            )));
        }
        let certs = CertificateDer::pem_slice_iter(certificates.as_bytes());
        let certs = certs.map(|cert| cert.map(|cert| cert.to_vec())).collect::<Result<Vec<_>, _>>();
        let mut chain = certs.map_err(|e| chain_error(describe_pem_error(&e)))?;
        let root = chain
            .pop()
            .ok_or_else(|| chain_error("the PEM text has no BEGIN CERTIFICATE block".into()))?;
        if let Some(at) = chain.iter().position(|der| is_self_signed(der)) {
            let (at, name) = (at + 1, subject(&chain[at]));
            return Err(chain_error(format!(
                "certificate {at} ({name}) is a root; only the last certificate may be a root"
            )));
        }
        if !is_self_signed(&root) {
            let (last, name) = (chain.len() + 1, subject(&root));
            return Err(chain_error(format!(
                "the last certificate, number {last} ({name}), is not a self-signed root; append \
                 the root"
            )));
        }
        Ok(Self { chain, root, key: CaKey::from_pem(key)? })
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
