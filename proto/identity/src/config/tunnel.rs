//! TLS configurations for tunnels, which carry the overlay's datagrams over TCP.
//!
//! A tunnel replaces UDP, and is trusted as little: neither side is authenticated here, because
//! every probe and QUIC packet inside authenticates itself. A joining process has no roots to
//! verify a gateway with, and a gateway shows no identity to whoever connects to its port.

use super::verifier::{schemes, tls12_unsupported, verify_signature};
use super::{harden_client, web_server_config};
use crate::{IdentityError, KeyPair, tls};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::{ClientConfig, DigitallySignedStruct, Error, ServerConfig, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::Arc;

/// Builds the server side for `alpn`, with a new self-signed certificate.
///
/// # Errors
/// The key or the certificate cannot be generated.
pub fn tunnel_server_config(alpn: &[u8]) -> Result<Arc<ServerConfig>, IdentityError> {
    let key = KeyPair::generate()?;
    let mut config =
        Arc::unwrap_or_clone(web_server_config(vec![key.anonymous_certificate()?], &key)?);
    config.alpn_protocols = vec![alpn.to_vec()];
    Ok(Arc::new(config))
}

/// Builds the client side for `alpn`, which accepts any certificate.
///
/// # Errors
/// [`IdentityError::Tls`] if rustls refuses the configuration.
pub fn tunnel_client_config(alpn: &[u8]) -> Result<Arc<ClientConfig>, IdentityError> {
    let mut config = ClientConfig::builder_with_provider(tls::provider())
        .with_protocol_versions(tls::VERSIONS)
        .map_err(IdentityError::Tls)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate))
        .with_no_client_auth();
    config.alpn_protocols = vec![alpn.to_vec()];
    harden_client(&mut config);
    Ok(Arc::new(config))
}

#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(tls12_unsupported())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        schemes()
    }
}
