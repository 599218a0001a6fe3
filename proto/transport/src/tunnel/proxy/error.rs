//! A failure of the proxy, with the remedies that are specific to gateways.

use causeway_http_client::proxy::{self, ProxyError};
use std::fmt;

/// Why the HTTP proxy did not connect to a gateway. The text names the proxy and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyFailure(pub(super) proxy::ProxyFailure);

impl fmt::Display for ProxyFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let proxy = &self.0.proxy;
        match &self.0.error {
            ProxyError::Refused(status) => write!(
                f,
                "{proxy} refuses the connection ({status}): allow CONNECT to the gateway's IP \
                 address and port; if only port 443 is allowed, start that gateway with \
                 --tcp-listen 0.0.0.0:443"
            ),
            ProxyError::NotConnected(cause) => write!(
                f,
                "{proxy} does not connect to the gateway ({cause}): check that the gateway is \
                 running, and that the proxy can reach its TCP port"
            ),
            ProxyError::Handshake(cause) => write!(
                f,
                "{proxy} connects, but the TLS handshake fails ({cause}): check that the gateway \
                 is running, and exempt its address from TLS inspection"
            ),
            _ => self.0.fmt(f),
        }
    }
}
