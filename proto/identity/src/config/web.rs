//! HTTPS configurations: the admin API (hostname verification against the mesh's roots) and
//! external servers.

use super::{harden_client, harden_server};
use crate::{IdentityError, KeyPair, tls};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::CertificateDer;
use std::sync::Arc;

/// ALPN protocol of the admin API.
const HTTP: &[u8] = b"http/1.1";

/// Builds an HTTPS server configuration from a [`crate::ClusterCa::sign_web`] chain (DER, leaf
/// first) and its key. It requests no client certificates, since the admin API has its own
/// credentials.
///
/// # Errors
/// [`IdentityError::KeyMismatch`] if the key does not match, [`IdentityError::Tls`] if the chain is
/// empty.
pub fn web_server_config(
    chain: Vec<Vec<u8>>,
    key: &KeyPair,
) -> Result<Arc<ServerConfig>, IdentityError> {
    let chain = chain.into_iter().map(CertificateDer::from).collect();
    let certified = CertifiedKey::new(chain, key.handshake_key()?);
    certified.keys_match().map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            IdentityError::KeyMismatch { what: "the web certificate" }
        }
        other => IdentityError::Tls(other),
    })?;
    let mut config = ServerConfig::builder_with_provider(tls::provider())
        .with_protocol_versions(tls::VERSIONS)
        .map_err(IdentityError::Tls)?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    config.alpn_protocols = vec![HTTP.to_vec()];
    harden_server(&mut config);
    Ok(Arc::new(config))
}

/// Builds an HTTPS client configuration for servers outside the mesh. It trusts the parsable
/// certificates in `roots` and verifies the server name.
///
/// # Errors
/// [`IdentityError::Tls`] if rustls refuses the configuration.
pub fn external_client_config(
    roots: impl IntoIterator<Item = CertificateDer<'static>>,
) -> Result<Arc<ClientConfig>, IdentityError> {
    let mut trusted = RootCertStore::empty();
    trusted.add_parsable_certificates(roots);
    let mut config = ClientConfig::builder_with_provider(tls::external_provider())
        .with_protocol_versions(tls::EXTERNAL_VERSIONS)
        .map_err(IdentityError::Tls)?
        .with_root_certificates(trusted)
        .with_no_client_auth();
    config.alpn_protocols = vec![HTTP.to_vec()];
    harden_client(&mut config);
    Ok(Arc::new(config))
}
