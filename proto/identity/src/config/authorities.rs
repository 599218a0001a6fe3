//! Reads the CAs that an operator trusts for clients or servers outside the mesh.

use crate::IdentityError;
use crate::error::describe_pem_error;
use crate::pem::unindent;
use rustls::RootCertStore;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

pub(super) fn invalid_authorities(cause: String) -> IdentityError {
    IdentityError::Certificate { what: "the CA bundle", cause }
}

/// Parses the certificates in `pem`.
///
/// # Errors
/// There is none, or one is malformed.
pub fn parse_authorities(pem: &str) -> Result<RootCertStore, IdentityError> {
    let mut roots = RootCertStore::empty();
    for (index, der) in CertificateDer::pem_slice_iter(unindent(pem).as_bytes()).enumerate() {
        let der = der.map_err(|error| invalid_authorities(describe_pem_error(&error)))?;
        let malformed = |error| invalid_authorities(format!("certificate {}: {error}", index + 1));
        roots.add(der).map_err(malformed)?;
    }
    if roots.is_empty() {
        return Err(invalid_authorities("there is no BEGIN CERTIFICATE block".into()));
    }
    Ok(roots)
}
