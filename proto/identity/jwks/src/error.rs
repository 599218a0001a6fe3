//! Why a fetch failed, with its stable reason.

use causeway_http_client::HttpClientError;
use causeway_http_client::proxy::ProxyError;
use causeway_identity::IdentityError;
use causeway_jwt::JwksError;
use causeway_model::{JwksUri, ParseError};
use causeway_runtime::DiskError;
use http::StatusCode;
use tokio_rustls::rustls::pki_types::pem;

/// Why a key set could not be fetched.
#[derive(Debug, thiserror::Error)]
pub enum JwksFetchError {
    /// The request failed or exceeded a limit.
    #[error(transparent)]
    Request(#[from] HttpClientError),
    /// The configured CA certificates are unusable.
    #[error("cannot read the certificates in {place}: {cause}")]
    Authority {
        /// The setting or file.
        place: String,
        /// What is wrong with them.
        cause: CaCertificatesError,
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
    /// The TLS handshake failed.
    #[error("{cause}; if the server's certificate is from a private CA, set {setting}")]
    Handshake {
        /// The setting for custom CAs.
        setting: &'static str,
        /// The underlying error.
        cause: HttpClientError,
    },
    /// The response status was not 200.
    #[error("{uri} returned status {status}, expected 200{}", hint(*status))]
    Status {
        /// The requested URI.
        uri: JwksUri,
        /// The status.
        status: StatusCode,
    },
    /// The discovery document is unusable.
    #[error("invalid discovery document at {uri}: {cause}")]
    Discovery {
        /// The requested URI.
        uri: JwksUri,
        /// The problem.
        cause: OidcDiscoveryError,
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
    /// Names `setting` as the remedy, if a TLS handshake failed.
    pub(crate) fn with_ca_setting(self, setting: &'static str) -> Self {
        match self {
            Self::Request(cause) if is_handshake_failure(&cause) => {
                Self::Handshake { setting, cause }
            }
            other => other,
        }
    }

    /// A stable reason code for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Request(error) => request_reason(error),
            Self::Authority { .. } | Self::NoRoots { .. } | Self::Tls(_) => "no-roots",
            Self::Handshake { .. } => "no-tls",
            Self::Status { .. } => "bad-status",
            Self::Discovery { .. } => "bad-discovery",
            Self::Keys(error) => error.reason().as_str(),
        }
    }
}

fn request_reason(error: &HttpClientError) -> &'static str {
    match error {
        HttpClientError::TimedOut(_) => "timed-out",
        HttpClientError::Connect(_) => "unreachable",
        HttpClientError::Tls(_) => "no-tls",
        HttpClientError::DirectAndProxy { direct, .. } => request_reason(direct),
        HttpClientError::InvalidRequest(_) | HttpClientError::Response(_) => "broken",
        HttpClientError::BodyTooLarge(_) => "key-set-too-long",
    }
}

fn is_handshake_failure(error: &HttpClientError) -> bool {
    match error {
        HttpClientError::Tls(_) => true,
        HttpClientError::DirectAndProxy { direct, proxy } => {
            is_handshake_failure(direct) || matches!(proxy.error, ProxyError::Handshake(_))
        }
        _ => false,
    }
}

/// Why CA certificates are unusable.
#[derive(Debug, thiserror::Error)]
pub enum CaCertificatesError {
    /// Their file cannot be read.
    #[error(transparent)]
    Read(Box<DiskError>),
    /// The text is not valid PEM.
    #[error(transparent)]
    Malformed(#[from] pem::Error),
    /// The text contains no certificate.
    #[error("no PEM certificate found")]
    Empty,
}

/// Why a discovery document is unusable.
#[derive(Debug, thiserror::Error)]
pub enum OidcDiscoveryError {
    /// It is not JSON, or lacks a field.
    #[error(transparent)]
    Malformed(#[from] serde_json::Error),
    /// It belongs to another issuer.
    #[error("it names the issuer {found:?}, expected {expected:?}")]
    WrongIssuer {
        /// The issuer in the document.
        found: String,
        /// The configured issuer.
        expected: String,
    },
    /// Its `jwks_uri` is not an HTTPS URL.
    #[error(transparent)]
    InvalidUri(#[from] ParseError),
}
