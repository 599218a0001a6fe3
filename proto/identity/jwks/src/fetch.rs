//! Fetches the keys that an issuer publishes: a request over HTTPS, and one before where the issuer has to say where they are. Both are bounded
//! in time and size. Redirects are not followed.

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

/// How long it may take, from the name of the server to the last byte.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest head of an answer, in bytes.
const MAX_HEAD_LEN: usize = 64 * 1024;
/// The longest file of certificates, in bytes.
const MAX_CA_FILE_LEN: u64 = 4 << 20;

/// By which certificates servers are known whose sources name none.
#[derive(Clone, Debug)]
pub struct ServerTrust {
    /// More than those that the machine trusts (PEM).
    pub ca_file: Option<PathBuf>,
    /// The setting for CAs of one's own, for messages.
    pub setting: &'static str,
}

/// Asks issuers. None waits for another, which may be slow.
#[derive(Debug)]
pub(super) struct JwksFetcher {
    trust: ServerTrust,
}

/// Why there are no keys.
#[derive(Debug, thiserror::Error)]
pub enum JwksFetchError {
    /// It took too long.
    #[error("nobody answered within {FETCH_TIMEOUT:?}")]
    TimedOut,
    /// The CAs that were given are of no use.
    #[error("cannot read the certificates in {place}: {cause}")]
    Authority {
        /// The setting or file.
        place: String,
        /// What is wrong with them.
        cause: String,
    },
    /// There is no CA at all.
    #[error(
        "this machine trusts no certificate: install its package ca-certificates, or give {setting} ({cause})"
    )]
    NoRoots {
        /// The setting for others.
        setting: &'static str,
        /// What the system says.
        cause: String,
    },
    /// There is no TLS with these CAs.
    #[error(transparent)]
    Tls(#[from] IdentityError),
    /// Nobody takes a connection.
    #[error("cannot connect: {0}")]
    Unreachable(io::Error),
    /// The server is not known, or speaks something else.
    #[error(
        "no TLS with the server: {cause}; if a CA of your own signed its certificate, give that as {setting}"
    )]
    Handshake {
        /// The setting for that.
        setting: &'static str,
        /// What went wrong.
        cause: io::Error,
    },
    /// The connection ended too early, or what came is no HTTP.
    #[error("the answer broke off: {0}")]
    BadResponse(Box<dyn std::error::Error + Send + Sync>),
    /// It is no success.
    #[error("the answer of {uri} has the status {status}, not 200{}", hint(*status))]
    Status {
        /// What was asked.
        uri: JwksUri,
        /// The status.
        status: StatusCode,
    },
    /// It is not read to its end.
    #[error("the answer has more than {} bytes", Jwks::MAX_PUBLISHED_LEN)]
    TooLong,
    /// What the issuer says of itself is of no use.
    #[error("{uri} does not say where the keys are: {cause}")]
    Discovery {
        /// What was asked.
        uri: JwksUri,
        /// What is wrong with its answer.
        cause: String,
    },
    /// It is no key set.
    #[error(transparent)]
    Keys(#[from] JwksError),
}

/// What to do about a status.
fn hint(status: StatusCode) -> &'static str {
    match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            "; Kubernetes tells its keys to everybody once the cluster role system:service-account-issuer-discovery is bound to the group \
             system:unauthenticated"
        }
        status if status.is_redirection() => {
            "; redirects are not followed: name the place where the keys are"
        }
        _ => "",
    }
}

impl JwksFetchError {
    /// A stable word for it.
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

/// What an issuer says of itself (OpenID Connect Discovery 1.0, section 3), as far as it matters here.
#[derive(Deserialize)]
struct DiscoveryDocument {
    issuer: String,
    jwks_uri: String,
}

impl JwksFetcher {
    pub(super) fn new(trust: ServerTrust) -> Self {
        Self { trust }
    }

    /// The key set at `source` as it is written there, and its keys.
    pub(super) async fn fetch(&self, source: &KeySource) -> Result<(Bytes, Jwks), JwksFetchError> {
        let text =
            timeout(FETCH_TIMEOUT, self.download(source)).await.map_err(|_| JwksFetchError::TimedOut)??;
        let keys = Jwks::parse_published(&text)?;
        Ok((text, keys))
    }

    async fn download(&self, source: &KeySource) -> Result<Bytes, JwksFetchError> {
        let (trust, authority) = (self.trust.clone(), source.authority.clone());
        // read each time: they change, and would take memory meanwhile
        let download = spawn_blocking(move || match authority {
            Some(own) => parse_certificates(own.as_str().as_bytes())
                .map_err(|cause| JwksFetchError::Authority { place: trust.setting.to_owned(), cause }),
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
                let place = place.map_err(|cause| JwksFetchError::Discovery { uri: uri.clone(), cause })?;
                self.request(&tls, &place).await
            }
        }
    }

    async fn request(&self, tls: &TlsConnector, uri: &JwksUri) -> Result<Bytes, JwksFetchError> {
        let server = uri.server();
        let name = ServerName::try_from(server.host().to_owned());
        let name = name.map_err(|error| JwksFetchError::Unreachable(io::Error::other(error)))?;
        let tcp =
            TcpStream::connect((server.host(), server.port())).await.map_err(JwksFetchError::Unreachable)?;
        let failed = |cause| JwksFetchError::Handshake { setting: self.trust.setting, cause };
        let tls = tls.connect(name, tcp).await.map_err(failed)?;
        get(TokioIo::new(tls), uri).await
    }
}

/// Where the keys of `issuer` are by what it says of itself, or why that is of no use.
fn discovered_jwks_uri(document: &[u8], issuer: &str) -> Result<JwksUri, String> {
    let metadata: DiscoveryDocument = serde_json::from_slice(document).map_err(|error| error.to_string())?;
    if metadata.issuer != issuer {
        return Err(format!("it is of the issuer {:?}, not of {issuer:?}", metadata.issuer));
    }
    metadata.jwks_uri.parse().map_err(|error: ParseError| error.to_string())
}

/// What the server on `io` answers.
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
        let long = |error: Box<dyn std::error::Error + Send + Sync>| match error.is::<LengthLimitError>() {
            true => JwksFetchError::TooLong,
            false => JwksFetchError::BadResponse(error),
        };
        body.map(|body| body.to_bytes()).map_err(long)
    };
    let drive_connection = async {
        // what went wrong is told to who waits for the answer
        let _ = connection.await;
        pending().await
    };
    tokio::select! {
        exchange = exchange => exchange,
        never = drive_connection => never,
    }
}

/// The certificates in `pem`.
///
/// # Errors
/// Why they cannot be read; there has to be one.
pub fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match read.map_err(|error| error.to_string())? {
        none if none.is_empty() => Err("it has none (PEM)".to_owned()),
        all => Ok(all),
    }
}

/// The certificates that servers may lead to.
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
        let cause = found.errors.first().map_or_else(|| "none was found".to_owned(), ToString::to_string);
        return Err(JwksFetchError::NoRoots { setting: trust.setting, cause });
    }
    Ok(roots)
}
