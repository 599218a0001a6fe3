//! Terminates the TLS of clients.

use arc_swap::ArcSwap;
use causeway_identity::{ClientAuthorities, IdentityError, PublicCertificateSet};
use rustls::{CertificateError, PeerIncompatible};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// The configuration from files, which changes with them.
pub(crate) type SharedTls = Arc<ArcSwap<ListenerTls>>;

/// The TLS configuration of a listener.
pub(crate) struct ListenerTls {
    acceptor: TlsAcceptor,
    /// Set if clients are asked for a certificate.
    pub(super) clients: Option<Arc<ClientAuthorities>>,
}

impl ListenerTls {
    pub(crate) fn new(
        certificates: Arc<PublicCertificateSet>,
        clients: Option<Arc<ClientAuthorities>>,
    ) -> Result<Self, IdentityError> {
        Ok(Self { acceptor: certificates.server_config(clients.clone())?.into(), clients })
    }

    pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        socket: S,
    ) -> io::Result<TlsStream<S>> {
        self.acceptor.accept(socket).await.map_err(|error| {
            let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
            match cause.and_then(explain) {
                Some(text) => io::Error::new(ErrorKind::InvalidData, text),
                None => error,
            }
        })
    }
}

/// What an operator can do about `error`, where rustls does not say so.
fn explain(error: &rustls::Error) -> Option<&'static str> {
    use PeerIncompatible::{
        SignatureAlgorithmsExtensionRequired, Tls12NotOffered, Tls12NotOfferedOrEnabled,
    };
    Some(match error {
        rustls::Error::PeerIncompatible(
            SignatureAlgorithmsExtensionRequired | Tls12NotOffered | Tls12NotOfferedOrEnabled,
        ) => "it offers neither TLS 1.2 nor 1.3: only tls-passthrough can serve it",
        rustls::Error::General(text) if text.contains("no server certificate") => {
            "there is no certificate with a key type that it accepts"
        }
        rustls::Error::NoCertificatesPresented => {
            "it has sent no certificate: it has none from these CAs, or an RSA-PSS key"
        }
        rustls::Error::InvalidCertificate(CertificateError::Other(cause)) => {
            // rustls passes these on without a type that it exports
            match cause.to_string().as_str() {
                "UnsupportedCertVersion" => "its certificate is not of X.509 version 3: reissue it",
                "UnsupportedCriticalExtension" => {
                    "its certificate has a critical extension that is not supported, such as \
                     certificatePolicies: reissue it with that extension as non-critical"
                }
                _ => return None,
            }
        }
        _ => return None,
    })
}
