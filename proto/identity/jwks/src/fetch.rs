//! Fetches an issuer's JWKS over HTTPS, after OIDC discovery if needed. Requests have time and size
//! limits. Redirects are not followed. The environment's proxy is the fallback for each request.

use crate::error::{CaCertificatesError, JwksFetchError, OidcDiscoveryError};
use bytes::Bytes;
use causeway_http_client::proxy::ProxySettings;
use causeway_http_client::{
    HttpClient, HttpClientError, HttpConnection, HttpDeadline, HttpProtocol, read_response,
};
use causeway_identity::external_client_config;
use causeway_jwt::Jwks;
use causeway_model::{JwksUri, KeyLocation, KeySource};
use causeway_runtime::files::read_limited;
use http::header::{ACCEPT, HOST, USER_AGENT};
use http::{Request, StatusCode};
use serde::Deserialize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinError, spawn_blocking};
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

/// Timeout for a whole fetch, from DNS resolution to the last byte.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of the CA file, in bytes.
const MAX_CA_FILE_LEN: u64 = 4 << 20;

/// The CAs to trust for key sources that do not specify their own.
#[derive(Clone, Debug)]
pub struct ServerTrust {
    /// A PEM file with CAs to trust in addition to the system roots.
    pub ca_file: Option<PathBuf>,
    /// The name of the setting for custom CAs, used in error messages.
    pub setting: &'static str,
}

/// Fetches key sets. Fetches are independent, so a slow issuer does not delay others.
#[derive(Debug)]
pub(super) struct JwksFetcher {
    trust: ServerTrust,
}

/// The relevant fields of the provider metadata (OpenID Connect Discovery 1.0, section 3).
#[derive(Deserialize)]
struct DiscoveryDocument {
    issuer: String,
    jwks_uri: String,
}

impl JwksFetcher {
    pub(super) fn new(trust: ServerTrust) -> Self {
        Self { trust }
    }

    /// Fetches the key set at `source`. Returns the raw body and the parsed keys.
    pub(super) async fn fetch(&self, source: &KeySource) -> Result<(Bytes, Jwks), JwksFetchError> {
        let deadline = HttpDeadline::after(FETCH_TIMEOUT);
        let tls = deadline.run(self.tls_config(source)).await?;
        let uri = match &source.location {
            KeyLocation::Keys(uri) => uri.clone(),
            KeyLocation::Discovery { uri, issuer } => {
                let parse = |document: Bytes| {
                    discovered_jwks_uri(&document, issuer)
                        .map_err(|cause| JwksFetchError::Discovery { uri: uri.clone(), cause })
                };
                let found = self.request(&tls, uri, deadline, &parse).await?;
                tracing::debug!(server = %found.server(), "discovered the server of the keys");
                found
            }
        };
        let parse = |text: Bytes| {
            let keys = Jwks::parse_published(&text)?;
            for error in keys.skipped() {
                tracing::debug!(%error, "skipped a published key");
            }
            Ok((text, keys))
        };
        self.request(&tls, &uri, deadline, &parse).await
    }

    async fn tls_config(&self, source: &KeySource) -> Result<Arc<ClientConfig>, JwksFetchError> {
        let trust = self.trust.clone();
        let authority = source.authority.clone();
        // Reload the roots for each fetch: they can change, and caching them would waste memory.
        let loading = spawn_blocking(move || match authority {
            Some(own) => parse_certificates(own.as_str().as_bytes()).map_err(|cause| {
                JwksFetchError::Authority { place: trust.setting.to_owned(), cause }
            }),
            None => roots(&trust),
        });
        let unread = |error: JoinError| JwksFetchError::NoRoots {
            setting: self.trust.setting,
            cause: error.to_string(),
        };
        Ok(external_client_config(loading.await.map_err(unread)??)?)
    }

    /// Parsing is part of the request, so that a proxy's error page does not count as a success.
    async fn request<T>(
        &self,
        tls: &Arc<ClientConfig>,
        uri: &JwksUri,
        deadline: HttpDeadline,
        parse: &impl Fn(Bytes) -> Result<T, JwksFetchError>,
    ) -> Result<T, JwksFetchError> {
        let server = uri.server();
        let client = HttpClient::new(HttpProtocol::Http1).with_tls(Arc::clone(tls), server.host());
        let proxy = ProxySettings::from_environment();
        let exchange = |connection| async move { parse(get(connection, uri).await?) };
        let call = client.call_with_proxy_fallback(server, proxy, deadline, exchange);
        Box::pin(call).await.map_err(|error| error.with_ca_setting(self.trust.setting))
    }
}

/// Extracts the JWKS URI from the discovery document of `issuer`.
fn discovered_jwks_uri(document: &[u8], issuer: &str) -> Result<JwksUri, OidcDiscoveryError> {
    let metadata: DiscoveryDocument = serde_json::from_slice(document)?;
    if metadata.issuer != issuer {
        return Err(OidcDiscoveryError::WrongIssuer {
            found: metadata.issuer,
            expected: issuer.to_owned(),
        });
    }
    Ok(metadata.jwks_uri.parse()?)
}

/// Sends a GET request and returns the response body.
async fn get(mut connection: HttpConnection, uri: &JwksUri) -> Result<Bytes, JwksFetchError> {
    let (authority, target) = uri.parts();
    let request = Request::get(target)
        .header(HOST, authority)
        .header(ACCEPT, "application/jwk-set+json, application/json")
        .header(USER_AGENT, "causeway")
        .body(Bytes::new())
        .map_err(HttpClientError::InvalidRequest)?;
    let response = connection.send(request).await?;
    let status = response.status();
    tracing::debug!(server = %uri.server(), status = status.as_u16(), "received a response");
    if status != StatusCode::OK {
        return Err(JwksFetchError::Status { uri: uri.clone(), status });
    }
    Ok(read_response(response, Jwks::MAX_PUBLISHED_LEN).await?.into_body())
}

/// Parses the certificates in `pem`.
///
/// # Errors
/// The input is malformed or contains no certificate.
pub fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, CaCertificatesError> {
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>()?;
    if certificates.is_empty() {
        return Err(CaCertificatesError::Empty);
    }
    Ok(certificates)
}

/// The system roots plus the configured CA file.
fn roots(trust: &ServerTrust) -> Result<Vec<CertificateDer<'static>>, JwksFetchError> {
    let found = rustls_native_certs::load_native_certs();
    for error in &found.errors {
        tracing::debug!(%error, "skipped CA certificates of this machine");
    }
    let mut roots = found.certs;
    if let Some(path) = &trust.ca_file {
        let own = read_limited(path, MAX_CA_FILE_LEN)
            .map_err(|error| CaCertificatesError::Read(Box::new(error)));
        let own = own.and_then(|pem| parse_certificates(&pem));
        let place = || format!("{} ({})", path.display(), trust.setting);
        roots.extend(own.map_err(|cause| JwksFetchError::Authority { place: place(), cause })?);
    }
    if roots.is_empty() {
        let cause =
            found.errors.first().map_or_else(|| "none found".to_owned(), ToString::to_string);
        return Err(JwksFetchError::NoRoots { setting: trust.setting, cause });
    }
    Ok(roots)
}
