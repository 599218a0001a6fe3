//! Failures of the proxy, each with its remedy. They quote neither the URL nor the proxy's
//! response, because both can contain the password.

use causeway_model::HostPort;
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProxyError {
    #[error("has an invalid URL: use http://[USER:PASSWORD@]HOST:PORT, and restart")]
    InvalidUrl,
    #[error(
        "has an unsupported scheme: use an http:// URL, and restart; SOCKS and https:// proxies \
         are not supported"
    )]
    UnsupportedScheme,
    #[error("is unreachable ({0}): check its address, and that it accepts connections from here")]
    Unreachable(String),
    #[error(
        "requires authentication (407): use http://USER:PASSWORD@HOST:PORT as its URL, and restart"
    )]
    CredentialsMissing,
    #[error(
        "rejects the credentials ({0}): check that it allows Basic authentication, or correct the \
         percent-encoded user and password in its URL and restart"
    )]
    CredentialsRejected(u16),
    #[error(
        "refuses the connection ({0}): allow CONNECT to the gateway's IP address and port; if only \
         port 443 is allowed, start that gateway with --tcp-listen 0.0.0.0:443"
    )]
    Refused(u16),
    #[error(
        "does not connect to the gateway ({0}): check that the gateway is running, and that the \
         proxy can reach its TCP port"
    )]
    NotConnected(String),
    #[error("sent an invalid or oversized response: check that this port is an HTTP proxy")]
    InvalidResponse,
    #[error(
        "connects, but the TLS handshake fails ({0}): check that the gateway is running, and \
         exempt its address from TLS inspection"
    )]
    Handshake(String),
}

/// Why the HTTP proxy did not connect to a gateway. The text names the proxy and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyFailure {
    pub(super) variable: &'static str,
    pub(super) proxy: Option<HostPort>,
    pub(super) error: ProxyError,
}

impl fmt::Display for ProxyFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { variable, proxy, error } = self;
        match proxy {
            Some(proxy) => write!(f, "the proxy {proxy} in {variable} {error}"),
            None => write!(f, "the proxy in {variable} {error}"),
        }
    }
}
