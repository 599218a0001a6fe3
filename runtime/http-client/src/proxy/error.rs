//! Failures of the proxy, each with its remedy. They quote neither the URL nor the proxy's
//! response, because both can contain the password.

/// Why a proxy did not connect to a server. Causes are text, so that repeats can be recognized.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyError {
    /// The URL has no valid host and port.
    #[error("has an invalid URL: use http://[USER:PASSWORD@]HOST:PORT, and restart")]
    InvalidUrl,
    /// The URL is not `http://`.
    #[error(
        "has an unsupported scheme: use an http:// URL, and restart; SOCKS and https:// proxies \
         are not supported"
    )]
    UnsupportedScheme,
    /// There is no TCP connection to the proxy.
    #[error("is unreachable ({0}): check its address, and that it accepts connections from here")]
    Unreachable(String),
    /// The proxy wants credentials, and the URL has none.
    #[error(
        "requires authentication (407): use http://USER:PASSWORD@HOST:PORT as its URL, and restart"
    )]
    CredentialsMissing,
    /// The proxy answered the credentials with this status.
    #[error(
        "rejects the credentials ({0}): check that it allows Basic authentication, or correct the \
         percent-encoded user and password in its URL and restart"
    )]
    CredentialsRejected(u16),
    /// The proxy does not allow the server, and answered with this status.
    #[error("refuses the connection ({0}): allow CONNECT to the server's host and port")]
    Refused(u16),
    /// The proxy cannot reach the server.
    #[error(
        "does not connect to the server ({0}): check that the server is running, and that the \
         proxy can reach its TCP port"
    )]
    NotConnected(String),
    /// The response to CONNECT is not HTTP.
    #[error("sent an invalid or oversized response: check that this port is an HTTP proxy")]
    InvalidResponse,
    /// TLS with the server failed.
    #[error("connects, but the TLS handshake fails ({0}): exempt the server from TLS inspection")]
    Handshake(String),
}

/// A [`ProxyError`] with the proxy that it is about.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{proxy} {error}")]
pub struct ProxyFailure {
    /// Names the proxy and its variable, without credentials.
    pub proxy: String,
    /// What went wrong.
    pub error: ProxyError,
}
