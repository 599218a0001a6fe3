//! The probes that the sidecar performs for the platform, and who may request them.

use causeway_model::IpNetwork;
use causeway_runtime::serialize_as_text;
use http::uri::PathAndQuery;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// A probe of the application, such as `http:8080/healthz`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeSpec {
    /// The application's port.
    pub port: u16,
    /// What to do there.
    pub action: ProbeAction,
}

/// What a probe does once it is connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeAction {
    /// Nothing more.
    Tcp,
    /// Requests this path.
    Http(PathAndQuery),
    /// Requests this path over TLS.
    Https(PathAndQuery),
    /// Asks for the health of this gRPC service; empty for the whole server.
    Grpc(String),
}

/// An address from which probes may be requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum ProbeSource {
    /// The default gateways. In a pod, these usually belong to the node.
    #[display("gateway")]
    Gateway,
    /// The addresses after those, from which OVN-Kubernetes sends what the node sends.
    #[display("gateway+1")]
    AfterGateway,
    /// One address.
    Address(IpAddr),
    /// All addresses of a network.
    Network(IpNetwork),
}

/// Why a probe setting is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProbeSyntaxError {
    /// Not a [`ProbeSpec`].
    #[error("expected http:PORT/PATH, https:PORT/PATH, tcp:PORT or grpc:PORT[/SERVICE]")]
    Probe,
    /// Not a [`ProbeSource`].
    #[error("expected an IP address, a network, gateway for the default gateways, or gateway+1")]
    Source,
}

impl FromStr for ProbeSpec {
    type Err = ProbeSyntaxError;

    fn from_str(text: &str) -> Result<Self, ProbeSyntaxError> {
        let invalid = ProbeSyntaxError::Probe;
        let (kind, rest) = text.split_once(':').ok_or(invalid)?;
        let (port, rest) = rest.split_once('/').unwrap_or((rest, ""));
        let path = || format!("/{rest}").parse().map_err(|_| invalid);
        let action = match kind {
            "tcp" if rest.is_empty() => ProbeAction::Tcp,
            "http" => ProbeAction::Http(path()?),
            "https" => ProbeAction::Https(path()?),
            "grpc" => ProbeAction::Grpc(rest.to_owned()),
            _ => return Err(invalid),
        };
        Ok(Self { port: port.parse().ok().filter(|port| *port != 0).ok_or(invalid)?, action })
    }
}

impl fmt::Display for ProbeSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let port = self.port;
        match &self.action {
            ProbeAction::Tcp => write!(f, "tcp:{port}"),
            ProbeAction::Http(path) => write!(f, "http:{port}{path}"),
            ProbeAction::Https(path) => write!(f, "https:{port}{path}"),
            ProbeAction::Grpc(service) if service.is_empty() => write!(f, "grpc:{port}"),
            ProbeAction::Grpc(service) => write!(f, "grpc:{port}/{service}"),
        }
    }
}

impl FromStr for ProbeSource {
    type Err = ProbeSyntaxError;

    fn from_str(text: &str) -> Result<Self, ProbeSyntaxError> {
        match text {
            "gateway" => Ok(Self::Gateway),
            "gateway+1" => Ok(Self::AfterGateway),
            _ if text.contains('/') => {
                text.parse().map(Self::Network).map_err(|_| ProbeSyntaxError::Source)
            }
            _ => text.parse().map(Self::Address).map_err(|_| ProbeSyntaxError::Source),
        }
    }
}

impl ProbeSource {
    /// Whether it includes `ip`, on a host with these default `gateways`.
    pub fn includes(self, ip: IpAddr, gateways: &[IpAddr]) -> bool {
        match self {
            Self::Gateway => gateways.contains(&ip),
            Self::AfterGateway => gateways.contains(&match ip {
                IpAddr::V4(ip) => IpAddr::V4(ip.to_bits().wrapping_sub(1).into()),
                IpAddr::V6(ip) => IpAddr::V6(ip.to_bits().wrapping_sub(1).into()),
            }),
            Self::Address(own) => own.to_canonical() == ip,
            Self::Network(network) => network.contains(ip),
        }
    }
}

serialize_as_text!(ProbeSpec, ProbeSource);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_source_includes_only_its_addresses() {
        let gateways = ["10.128.2.1", "fd01::1"].map(|ip| ip.parse().unwrap());
        let all = ["10.128.2.1", "10.128.2.2", "10.128.2.3", "fd01::2", "169.254.4.6"];
        for (text, expected) in [
            ("gateway", &["10.128.2.1"][..]),
            ("gateway+1", &["10.128.2.2", "fd01::2"]),
            ("10.128.2.3", &["10.128.2.3"]),
            ("169.254.0.0/16", &["169.254.4.6"]),
        ] {
            let source: ProbeSource = text.parse().unwrap();
            let included =
                all.into_iter().filter(|ip| source.includes(ip.parse().unwrap(), &gateways));
            assert_eq!(Vec::from_iter(included), expected);
            assert_eq!(source.to_string(), text);
        }
    }

    #[test]
    fn probes_round_trip_through_text() {
        for text in ["tcp:1", "http:80/", "https:8443/a/b?c=d", "grpc:9000", "grpc:9000/a.B"] {
            assert_eq!(text.parse::<ProbeSpec>().unwrap().to_string(), text);
        }
        for text in ["", "80", "tcp:0", "tcp:80/a", "udp:53", "http:web/", "http:80/a b"] {
            assert_eq!(text.parse::<ProbeSpec>(), Err(ProbeSyntaxError::Probe), "{text}");
        }
    }
}
