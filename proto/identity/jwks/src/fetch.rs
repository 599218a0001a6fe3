//! Fetches an issuer's JWKS over HTTPS, after OIDC discovery if needed. Requests have time and size
//! limits. Redirects are not followed.

use bytes::Bytes;
use causeway_identity::{IdentityError, external_client_config};
use causeway_jwt::{Jwks, JwksError};
use causeway_model::{JwksUri, KeyLocation, KeySource, ParseError};
use causeway_runtime::files::read_limited;
use http::header::{ACCEPT, HOST, USER_AGENT};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Empty, LengthLimitError, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use std::future::pending;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};

/// Timeout for a whole fetch, from DNS resolution to the last byte.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a response head, in bytes.
const MAX_HEAD_LEN: usize = 64 * 1024;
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

/// Why a key set could not be fetched.
#[derive(Debug, thiserror::Error)]
pub enum JwksFetchError {
    /// The fetch timed out.
    #[error("no response within {FETCH_TIMEOUT:?}")]
    TimedOut,
    /// The configured CA certificates are unusable.
    #[error("cannot read the certificates in {place}: {cause}")]
    Authority {
        /// The setting or file.
        place: String,
        /// The problem.
        cause: String,
    },
    /// No CA certificates are available.
    #[error(
        "this machine has no trusted CA certificates: install the ca-certificates package, or set \
         {setting} ({cause})"
    )]
    NoRoots {
        /// The setting for custom CAs.
        setting: &'static str,
        /// The system's error.
        cause: String,
    },
    /// TLS cannot be configured with these CAs.
    #[error(transparent)]
    Tls(#[from] IdentityError),
    /// The TCP connection failed.
    #[error("cannot connect: {0}")]
    Unreachable(io::Error),
    /// The TLS handshake failed.
    #[error(
        "TLS handshake failed: {cause}; if the server's certificate is from a private CA, set \
         {setting}"
    )]
    Handshake {
        /// The setting for custom CAs.
        setting: &'static str,
        /// The underlying error.
        cause: io::Error,
    },
    /// The response was truncated or was not HTTP.
    #[error("incomplete or invalid response: {0}")]
    BadResponse(Box<dyn std::error::Error + Send + Sync>),
    /// The response status was not 200.
    #[error("{uri} returned status {status}, expected 200{}", hint(*status))]
    Status {
        /// The requested URI.
        uri: JwksUri,
        /// The status.
        status: StatusCode,
    },
    /// The response body is too large.
    #[error("the response is larger than {} bytes", Jwks::MAX_PUBLISHED_LEN)]
    TooLong,
    /// The discovery document is unusable.
    #[error("invalid discovery document at {uri}: {cause}")]
    Discovery {
        /// The requested URI.
        uri: JwksUri,
        /// The problem.
        cause: String,
    },
    /// The response is not a valid key set.
    #[error(transparent)]
    Keys(#[from] JwksError),
}

/// Advice to append to a status error.
fn hint(status: StatusCode) -> &'static str {
    match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            "; for Kubernetes, bind the cluster role system:service-account-issuer-discovery to \
             the group system:unauthenticated to make the keys public"
        }
        status if status.is_redirection() => {
            "; redirects are not followed: configure the final URL of the keys"
        }
        _ => "",
    }
}

impl JwksFetchError {
    /// A stable reason code for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::TimedOut => "timed-out",
            Self::Authority { .. } | Self::NoRoots { .. } | Self::Tls(_) => "no-roots",
            Self::Unreachable(_) => "unreachable",
            Self::Handshake { .. } => "no-tls",
            Self::BadResponse(_) => "broken",
            Self::Status { .. } => "bad-status",
            Self::TooLong => "key-set-too-long",
            Self::Discovery { .. } => "bad-discovery",
            Self::Keys(error) => error.reason(),
        }
    }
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
        let text = timeout(FETCH_TIMEOUT, self.download(source))
            .await
            .map_err(|_| JwksFetchError::TimedOut)??;
        let keys = Jwks::parse_published(&text)?;
        Ok((text, keys))
    }

    async fn download(&self, source: &KeySource) -> Result<Bytes, JwksFetchError> {
        let trust = self.trust.clone();
        let authority = source.authority.clone();
        // Reload the roots for each fetch: they can change, and caching them would waste memory.
        let download = spawn_blocking(move || match authority {
            Some(own) => parse_certificates(own.as_str().as_bytes()).map_err(|cause| {
                JwksFetchError::Authority { place: trust.setting.to_owned(), cause }
            }),
            None => roots(&trust),
        });
        let unread = |error: JoinError| JwksFetchError::NoRoots {
            setting: self.trust.setting,
            cause: error.to_string(),
        };
        let tls = TlsConnector::from(external_client_config(download.await.map_err(unread)??)?);
        match &source.location {
            KeyLocation::Keys(uri) => self.request(&tls, uri).await,
            KeyLocation::Discovery { uri, issuer } => {
                let place = discovered_jwks_uri(&self.request(&tls, uri).await?, issuer);
                let place =
                    place.map_err(|cause| JwksFetchError::Discovery { uri: uri.clone(), cause })?;
                self.request(&tls, &place).await
            }
        }
    }

    async fn request(&self, tls: &TlsConnector, uri: &JwksUri) -> Result<Bytes, JwksFetchError> {
        let server = uri.server();
        let name = ServerName::try_from(server.host().to_owned());
        let name = name.map_err(|error| JwksFetchError::Unreachable(io::Error::other(error)))?;
        let tcp = TcpStream::connect((server.host(), server.port()))
            .await
            .map_err(JwksFetchError::Unreachable)?;
        let failed = |cause| JwksFetchError::Handshake { setting: self.trust.setting, cause };
        let tls = tls.connect(name, tcp).await.map_err(failed)?;
        get(TokioIo::new(tls), uri).await
    }
}

/// Extracts the JWKS URI from the discovery document of `issuer`.
fn discovered_jwks_uri(document: &[u8], issuer: &str) -> Result<JwksUri, String> {
    let metadata: DiscoveryDocument =
        serde_json::from_slice(document).map_err(|error| error.to_string())?;
    if metadata.issuer != issuer {
        return Err(format!("it names the issuer {:?}, expected {issuer:?}", metadata.issuer));
    }
    metadata.jwks_uri.parse().map_err(|error: ParseError| error.to_string())
}

/// Sends a GET request on `io` and returns the response body.
async fn get(io: TokioIo<TlsStream<TcpStream>>, uri: &JwksUri) -> Result<Bytes, JwksFetchError> {
    let broken = |error: hyper::Error| JwksFetchError::BadResponse(error.into());
    let (mut sender, connection) =
        http1::Builder::new().max_buf_size(MAX_HEAD_LEN).handshake(io).await.map_err(broken)?;
    let (authority, target) = uri.parts();
    let request = Request::get(target)
        .header(HOST, authority)
        .header(ACCEPT, "application/jwk-set+json, application/json")
        .header(USER_AGENT, "causeway")
        .body(Empty::<Bytes>::new());
    let request = request.map_err(|error| JwksFetchError::BadResponse(error.into()))?;
    let exchange = async {
        let response = sender.send_request(request).await.map_err(broken)?;
        if response.status() != StatusCode::OK {
            return Err(JwksFetchError::Status { uri: uri.clone(), status: response.status() });
        }
        let body = Limited::new(response.into_body(), Jwks::MAX_PUBLISHED_LEN).collect().await;
        let long = |error: Box<dyn std::error::Error + Send + Sync>| match error
            .is::<LengthLimitError>()
        {
            true => JwksFetchError::TooLong,
            false => JwksFetchError::BadResponse(error),
        };
        body.map(|body| body.to_bytes()).map_err(long)
    };
    let drive_connection = async {
        // Connection errors surface through the response future.
        let _ = connection.await;
        pending().await
    };
    tokio::select! {
        exchange = exchange => exchange,
        never = drive_connection => never,
    }
}

/// Parses the certificates in `pem`.
///
/// # Errors
/// The input is malformed or contains no certificate.
pub fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match read.map_err(|error| error.to_string())? {
        none if none.is_empty() => Err("no PEM certificate found".to_owned()),
        all => Ok(all),
    }
}

/// The system roots plus the configured CA file.
fn roots(trust: &ServerTrust) -> Result<Vec<CertificateDer<'static>>, JwksFetchError> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = found.certs;
    if let Some(path) = &trust.ca_file {
        let own = read_limited(path, MAX_CA_FILE_LEN).map_err(|error| error.to_string());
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
