//! Syntax of the `serve` and `listen` entries.

use causeway_model::route::Hostname;
use causeway_model::{HostPort, ParseError, Protocol, ServiceName, ServicePort, splitmix64};
use causeway_runtime::serialize_as_text;
use derive_more::Display;
use std::net::{Ipv6Addr, SocketAddr};
use std::str::FromStr;

/// A served service port and the application's address:
/// `SERVICE.NAMESPACE:PORT[/PROTOCOL]=IP:PORT`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Display)]
#[display(
    "{service}:{port}={}",
    host.as_ref().map_or_else(|| upstream.to_string(), ToString::to_string)
)]
pub struct ServeSpec {
    /// The service.
    pub service: ServiceName,
    /// The service port and its protocol.
    pub port: ServicePort,
    /// The application's address. For a `host`, a placeholder that only identifies it.
    pub upstream: SocketAddr,
    /// The name of a server outside the mesh.
    pub host: Option<HostPort>,
}

/// A local listener that forwards to a service port: `IP:PORT=SERVICE.NAMESPACE:PORT[/udp]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Display)]
#[display("{addr}={service}:{port}{}", if *udp { "/udp" } else { "" })]
pub struct ListenSpec {
    /// The address to listen on; port 0 lets the system choose.
    pub addr: SocketAddr,
    /// The service.
    pub service: ServiceName,
    /// Its port.
    pub port: u16,
    /// Whether it listens for UDP instead of TCP.
    pub udp: bool,
}

const SERVE_HINT: &str = "expected SERVICE.NAMESPACE:PORT=IP:PORT, for example \
    payments.shop:80/http=127.0.0.1:8080; the protocol defaults to tcp";
const LISTEN_HINT: &str = "expected IP:PORT=SERVICE.NAMESPACE:PORT, for example \
    127.0.0.1:8080=payments.shop:80, or 127.0.0.1:5353=dns.net:53/udp for UDP";

impl FromStr for ServeSpec {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        let error = || ParseError::new("serve", s, SERVE_HINT);
        let (name, upstream) = s.split_once('=').ok_or_else(error)?;
        let (service, port) = name.rsplit_once(':').ok_or_else(error)?;
        let port: ServicePort = port.parse().map_err(|_| error())?;
        let is_outside = |server: &HostPort| {
            server.host().contains('.')
                && server.host().parse::<Hostname>().is_ok()
                && port.protocol != Protocol::Udp
        };
        let host = upstream.parse().ok().filter(is_outside);
        let upstream =
            host.as_ref().map(placeholder).or(upstream.parse().ok()).ok_or_else(error)?;
        if upstream.port() == 0 || upstream.ip().is_unspecified() {
            return Err(error());
        }
        Ok(Self { service: service.parse().map_err(|_| error())?, port, upstream, host })
    }
}

/// An address in the prefix that routers discard (RFC 6666).
fn placeholder(host: &HostPort) -> SocketAddr {
    let hash = host.host().bytes().fold(0, |hash, byte| splitmix64(hash ^ u64::from(byte)));
    (Ipv6Addr::from_bits((0x100 << 112) | u128::from(hash)), host.port()).into()
}

impl FromStr for ListenSpec {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        let error = || ParseError::new("listen", s, LISTEN_HINT);
        let (addr, name) = s.split_once('=').ok_or_else(error)?;
        let (service, port) = name.rsplit_once(':').ok_or_else(error)?;
        let (port, udp) = match port.split_once('/') {
            None => (port, false),
            Some((port, "tcp")) => (port, false),
            Some((port, "udp")) => (port, true),
            Some(_) => return Err(error()),
        };
        let port: u16 = port.parse().ok().filter(|&port| port != 0).ok_or_else(error)?;
        Ok(Self {
            addr: addr.parse().map_err(|_| error())?,
            service: service.parse().map_err(|_| error())?,
            port,
            udp,
        })
    }
}

serialize_as_text!(ServeSpec, ListenSpec);
