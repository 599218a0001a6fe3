//! rustls configurations: mesh client and server, HTTPS for the admin API, and a client for
//! external servers.
//!
//! Those for the mesh itself use TLS 1.3 with the algorithms in `tls`. Resumption, tickets,
//! early data and key logging are off: a resumed session would skip certificate verification.
//! `resumption` turns them on for callers that check the certificates themselves.

mod authorities;
mod backend;
mod client_authorities;
mod handshake_error;
mod public;
mod resumption;
mod revocation_lists;
mod root_resolver;
mod tunnel;
mod verifier;
mod web;

pub use authorities::parse_authorities;
pub use backend::backend_client_config;
pub use client_authorities::{ClientAuthorities, VerifiedClient};
pub use handshake_error::{explain_handshake_error, verify_error};
pub use public::{PublicCertificate, PublicCertificateSet};
pub use resumption::{TICKET_LIFETIME, with_resumption, with_tickets};
pub use tunnel::{tunnel_client_config, tunnel_server_config};
pub use web::{external_client_config, web_server_config};

use crate::{BundleStore, IdentityError, ServerRule, SvidSource, VerifyError, tls};
use root_resolver::RootChainResolver;
use rustls::client::Resumption;
use rustls::server::{NoServerSessionStorage, ResolvesServerCert};
use rustls::{ClientConfig, NoKeyLog, ServerConfig};
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use verifier::{ClientVerifier, ServerVerifier};

/// Whether a client must have an SVID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// A client without an SVID is refused.
    Required,
    /// A client may connect without an SVID, to join with a token. An SVID that it does present is
    /// verified.
    Optional,
}

/// Builds a mesh client configuration for `alpn`. It accepts the servers that match `rule`, and
/// reads `bundles` and `svid` at each handshake. SNI is off because it would reveal the target
/// service to the network.
///
/// # Errors
/// [`IdentityError::Tls`] if rustls refuses the configuration.
pub fn client_config(
    rule: ServerRule,
    bundles: &BundleStore,
    svid: Option<&SvidSource>,
    alpn: &[u8],
) -> Result<Arc<ClientConfig>, IdentityError> {
    reporting_client_config(rule, bundles, svid, alpn, None)
}

/// Like [`client_config`], and sends the cause of each refused server to `refusals` while it has
/// room. A QUIC connection error keeps only the text of that cause.
///
/// # Errors
/// [`IdentityError::Tls`] if rustls refuses the configuration.
pub fn reporting_client_config(
    rule: ServerRule,
    bundles: &BundleStore,
    svid: Option<&SvidSource>,
    alpn: &[u8],
    refusals: Option<SyncSender<VerifyError>>,
) -> Result<Arc<ClientConfig>, IdentityError> {
    let builder = ClientConfig::builder_with_provider(tls::provider())
        .with_protocol_versions(tls::VERSIONS)
        .map_err(IdentityError::Tls)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier {
            rule,
            refusals,
            bundles: bundles.clone(),
        }));
    let mut config = match svid {
        Some(svid) => builder.with_client_cert_resolver(Arc::new(svid.clone())),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![alpn.to_vec()];
    config.enable_sni = false;
    harden_client(&mut config);
    Ok(Arc::new(config))
}

/// Builds a mesh server configuration for `alpns`. It reads `svid` and `bundles` at each handshake.
///
/// If `root_in_chain` (DER) is set, the server appends its root to the chain. Gateways do this so
/// that a client with only a token's fingerprint can verify them. The appended root is the one in
/// `bundles` that the current SVID chains to; `root_in_chain` is the fallback.
///
/// # Errors
/// [`IdentityError::Tls`] if rustls refuses the configuration.
pub fn server_config(
    svid: &SvidSource,
    bundles: &BundleStore,
    alpns: &[&[u8]],
    client_auth: ClientAuth,
    root_in_chain: Option<Vec<u8>>,
) -> Result<Arc<ServerConfig>, IdentityError> {
    let resolver: Arc<dyn ResolvesServerCert> = match root_in_chain {
        Some(root) => Arc::new(RootChainResolver::new(svid.clone(), bundles.clone(), root.into())),
        None => Arc::new(svid.clone()),
    };
    let mut config = ServerConfig::builder_with_provider(tls::provider())
        .with_protocol_versions(tls::VERSIONS)
        .map_err(IdentityError::Tls)?
        .with_client_cert_verifier(Arc::new(ClientVerifier {
            auth: client_auth,
            bundles: bundles.clone(),
        }))
        .with_cert_resolver(resolver);
    config.alpn_protocols = alpns.iter().map(|alpn| alpn.to_vec()).collect();
    harden_server(&mut config);
    Ok(Arc::new(config))
}

fn harden_client(config: &mut ClientConfig) {
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    config.key_log = Arc::new(NoKeyLog);
}

fn harden_server(config: &mut ServerConfig) {
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.max_early_data_size = 0;
    config.key_log = Arc::new(NoKeyLog);
}
