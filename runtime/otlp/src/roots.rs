//! The root certificates that verify the collector.

use crate::error::OtlpError;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use std::path::Path;
use std::sync::Arc;

/// TLS settings that trust the roots of [`load`].
pub(crate) fn tls_config(ca_file: Option<&Path>) -> Result<ClientConfig, OtlpError> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| OtlpError::Start(error.to_string()))?;
    Ok(builder.with_root_certificates(load(ca_file)?).with_no_client_auth())
}

/// Reads `ca_file`, or else the system's store.
pub(crate) fn load(ca_file: Option<&Path>) -> Result<RootCertStore, OtlpError> {
    let failure = |problem: String| OtlpError::Roots {
        from: ca_file.map_or("the system's store".to_owned(), |path| path.display().to_string()),
        problem,
    };
    let roots: Vec<CertificateDer<'_>> = match ca_file {
        Some(path) => CertificateDer::pem_file_iter(path)
            .and_then(Iterator::collect)
            .map_err(|error| failure(error.to_string()))?,
        None => {
            let found = rustls_native_certs::load_native_certs();
            for error in &found.errors {
                tracing::debug!(%error, "skipped CA certificates of this machine");
            }
            found.certs
        }
    };
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(roots);
    if store.is_empty() {
        return Err(failure("it contains no certificate".to_owned()));
    }
    Ok(store)
}
