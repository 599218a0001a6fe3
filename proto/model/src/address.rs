//! `HOST:PORT` addresses.

use crate::ParseError;
use crate::text::string_conversions;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

/// A host name or IP address with a port, as used in `--advertise`, tokens, links and the registry.
/// Names are resolved at dial time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct HostPort {
    host: String,
    port: u16,
}

impl HostPort {
    /// The host: a DNS name or an IP address without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port, never 0.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The same host with another port.
    #[must_use]
    pub fn with_port(self, port: u16) -> Self {
        Self { port, ..self }
    }

    /// Whether the host is a wildcard address (`0.0.0.0`, `::`), which cannot be dialed.
    pub fn is_unspecified(&self) -> bool {
        self.socket_addr().is_some_and(|addr| addr.ip().is_unspecified())
    }

    /// The socket address, when the host is an IP address.
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        self.host.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, self.port))
    }
}

impl From<SocketAddr> for HostPort {
    fn from(addr: SocketAddr) -> Self {
        Self { host: addr.ip().to_string(), port: addr.port() }
    }
}

impl FromStr for HostPort {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        const RULE: &str = "expected HOST:PORT, with an IPv6 address in brackets, for example \
            gw.example.org:7443 or [2001:db8::1]:7443";
        let error = || ParseError::new("address", s, RULE);
        if let Ok(addr) = s.parse::<SocketAddr>() {
            return if addr.port() == 0 { Err(error()) } else { Ok(addr.into()) };
        }
        let (host, port) = s.rsplit_once(':').ok_or_else(error)?;
        let port: u16 = port.parse().ok().filter(|&port| port != 0).ok_or_else(error)?;
        let letter = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_');
        if host.is_empty() || host.len() > 253 || !host.bytes().all(letter) {
            return Err(error());
        }
        Ok(Self { host: host.to_ascii_lowercase(), port })
    }
}

string_conversions!(HostPort);

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_port_round_trips() {
        for good in ["127.0.0.1:7443", "[2001:db8::1]:7443", "gw.example.org:1"] {
            assert_eq!(good.parse::<HostPort>().unwrap().to_string(), good);
        }
        for bad in
            ["", "host", "host:0", "host:99999", ":1", "2001:db8::1:7443", "a b:1", "127.0.0.1:0"]
        {
            assert!(bad.parse::<HostPort>().is_err(), "{bad}");
        }
    }
}
