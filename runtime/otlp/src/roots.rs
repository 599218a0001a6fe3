//! The root certificates that verify the collector.

use crate::error::OtlpError;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::Path;
use ureq::tls::{Certificate, RootCerts};

/// Reads `ca_file`, or else the system's store.
pub(crate) fn load(ca_file: Option<&Path>) -> Result<RootCerts, OtlpError> {
    let failure = |problem: String| OtlpError::Roots {
        from: ca_file.map_or("the system's store".to_owned(), |path| path.display().to_string()),
        problem,
    };
    let roots: Vec<CertificateDer<'_>> = match ca_file {
        Some(path) => CertificateDer::pem_file_iter(path)
            .and_then(Iterator::collect)
            .map_err(|error| failure(error.to_string()))?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    if roots.is_empty() {
        return Err(failure("it contains no certificate".to_owned()));
    }
    Ok(roots.iter().map(|root| Certificate::from_der(root).to_owned()).into())
}
