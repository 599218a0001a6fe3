//! Parsing of a context's root certificates.

use crate::error::CliError;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// Parses `pem` and checks that each certificate is usable as a root. `origin` appears in errors.
pub(crate) fn roots(pem: &str, origin: &str) -> Result<Vec<CertificateDer<'static>>, CliError> {
    let refused = |cause: String| {
        CliError::new("context_ca", format!("invalid root certificates in {origin}"))
            .cause(cause)
            .fix("copy the context file from the gateway again, or pass --ca FILE")
    };
    let mut roots = Vec::new();
    for (index, found) in CertificateDer::pem_slice_iter(pem.as_bytes()).enumerate() {
        let root = found
            .map_err(|error| refused(format!("certificate {} is not PEM: {error}", index + 1)))?;
        let usable = RootCertStore::empty().add(root.clone());
        usable
            .map_err(|error| refused(format!("certificate {} is not X.509: {error}", index + 1)))?;
        roots.push(root);
    }
    if roots.is_empty() { Err(refused("no certificate found".into())) } else { Ok(roots) }
}
