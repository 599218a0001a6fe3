//! Services: ports, protocols, health.

use crate::ParseError;
use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// The protocol of a port.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    Display,
)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// TCP with protocol detection: HTTP if the connection starts like HTTP, otherwise opaque.
    #[default]
    #[display("tcp")]
    Tcp,
    /// Datagrams.
    #[display("udp")]
    Udp,
    /// HTTP/1.1 or HTTP/2.
    #[display("http")]
    Http,
    /// gRPC over HTTP/2.
    #[display("grpc")]
    Grpc,
    /// Opaque TCP, without protocol detection.
    #[display("opaque")]
    Opaque,
}

impl FromStr for Protocol {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        match s {
            "tcp" => Ok(Self::Tcp),
            "udp" => Ok(Self::Udp),
            "http" => Ok(Self::Http),
            "grpc" => Ok(Self::Grpc),
            "opaque" => Ok(Self::Opaque),
            _ => Err(ParseError::new("protocol", s, "expected tcp, udp, http, grpc or opaque")),
        }
    }
}

impl Protocol {
    /// The underlying transport.
    pub fn transport(self) -> Transport {
        match self {
            Self::Udp => Transport::Udp,
            Self::Tcp | Self::Http | Self::Grpc | Self::Opaque => Transport::Tcp,
        }
    }

    /// Whether HTTP requests on such a port are parsed and handled individually.
    pub fn may_carry_http(self) -> bool {
        matches!(self, Self::Tcp | Self::Http | Self::Grpc)
    }
}

/// A transport protocol. Each has its own port space (RFC 6335 section 6), so TCP 53 and UDP 53 are
/// different ports.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Transport {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
}

/// A port number and transport, displayed as `53` or `53/udp`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub struct PortKey {
    /// The number.
    pub port: u16,
    /// The transport.
    pub transport: Transport,
}

impl PortKey {
    /// A TCP port.
    pub fn tcp(port: u16) -> Self {
        Self { port, transport: Transport::Tcp }
    }

    /// A UDP port.
    pub fn udp(port: u16) -> Self {
        Self { port, transport: Transport::Udp }
    }
}

impl fmt::Display for PortKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.transport {
            Transport::Tcp => write!(f, "{}", self.port),
            Transport::Udp => write!(f, "{}/udp", self.port),
        }
    }
}

/// A service port and its protocol, written `80` or `80/http`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[display("{port}/{protocol}")]
pub struct ServicePort {
    /// The port that clients connect to, never 0.
    pub port: u16,
    /// The protocol.
    pub protocol: Protocol,
}

impl ServicePort {
    /// The port number and transport.
    pub fn key(self) -> PortKey {
        PortKey { port: self.port, transport: self.protocol.transport() }
    }
}

impl FromStr for ServicePort {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        const RULE: &str = "expected PORT or PORT/PROTOCOL, for example 80 or 80/http";
        let (port, protocol) =
            s.split_once('/').map_or((s, None), |(port, protocol)| (port, Some(protocol)));
        let port = port
            .parse()
            .ok()
            .filter(|&port| port != 0)
            .ok_or_else(|| ParseError::new("port", s, RULE))?;
        Ok(Self { port, protocol: protocol.map(str::parse).transpose()?.unwrap_or_default() })
    }
}

/// The ports of a service: at most [`PortSet::MAX`], with each number at most once per transport.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<ServicePort>", into = "Vec<ServicePort>")]
pub struct PortSet(BTreeMap<PortKey, Protocol>);

impl PortSet {
    /// Maximum number of ports per service.
    pub const MAX: usize = 64;

    /// True when no port is declared.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The protocol of `port`, if it is in the set.
    pub fn protocol(&self, port: PortKey) -> Option<Protocol> {
        self.0.get(&port).copied()
    }

    /// Returns these ports, with plain `tcp` replaced by the protocol in `declared` where it has
    /// one.
    #[must_use]
    pub fn as_declared(&self, declared: &Self) -> Self {
        let resolve = |(key, &protocol): (&PortKey, &Protocol)| {
            let open = protocol == Protocol::default();
            let resolved =
                if open { declared.protocol(*key).unwrap_or(protocol) } else { protocol };
            (*key, resolved)
        };
        Self(self.0.iter().map(resolve).collect())
    }

    /// The ports in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = ServicePort> + '_ {
        self.0.iter().map(|(key, &protocol)| ServicePort { port: key.port, protocol })
    }
}

impl TryFrom<Vec<ServicePort>> for PortSet {
    type Error = ParseError;

    fn try_from(ports: Vec<ServicePort>) -> Result<Self, ParseError> {
        let count = ports.len();
        let map: BTreeMap<PortKey, Protocol> =
            ports.into_iter().map(|p| (p.key(), p.protocol)).collect();
        if map.len() != count || map.keys().any(|key| key.port == 0) || count > Self::MAX {
            let text = format!("{count} ports");
            return Err(ParseError::new(
                "port set",
                &text,
                "expected at most 64 ports, none of them 0, each at most once for TCP and once for \
                 UDP",
            ));
        }
        Ok(Self(map))
    }
}

impl From<PortSet> for Vec<ServicePort> {
    fn from(set: PortSet) -> Self {
        set.iter().collect()
    }
}

impl fmt::Display for PortSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, port) in self.iter().enumerate() {
            write!(f, "{}{port}", if i == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

/// Whether an endpoint accepts new requests.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    Display,
)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// It accepts new requests.
    #[default]
    #[display("healthy")]
    Healthy,
    /// It finishes existing requests but accepts no new ones.
    #[display("draining")]
    Draining,
    /// Its health checks fail.
    #[display("unhealthy")]
    Unhealthy,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_without_a_protocol_uses_the_declared_one() {
        let set = |ports: &str| {
            let ports: Vec<ServicePort> =
                ports.split(' ').map(|port| port.parse().unwrap()).collect();
            PortSet::try_from(ports).unwrap()
        };
        let declared = set("80/http 443/opaque 53/udp");
        for (given, meant) in [
            ("80 443 53/udp", "53/udp,80/http,443/opaque"),
            ("80/grpc 443", "80/grpc,443/opaque"),
            ("53 81", "53/tcp,81/tcp"),
        ] {
            assert_eq!(set(given).as_declared(&declared).to_string(), meant);
        }
    }

    #[test]
    fn a_port_set_has_each_port_once() {
        let ports: Vec<ServicePort> =
            ["80/http", "53/udp"].iter().map(|s| s.parse().unwrap()).collect();
        assert_eq!(PortSet::try_from(ports.clone()).unwrap().to_string(), "53/udp,80/http");
        assert!(PortSet::try_from([ports.clone(), ports].concat()).is_err());
        let both: Vec<ServicePort> =
            ["53/udp", "53/tcp"].iter().map(|s| s.parse().unwrap()).collect();
        let both = PortSet::try_from(both).unwrap();
        assert_eq!(both.to_string(), "53/tcp,53/udp");
        assert_eq!(both.protocol(PortKey::udp(53)), Some(Protocol::Udp));
        assert_eq!(both.protocol(PortKey::tcp(53)), Some(Protocol::Tcp));
        for twice in [["53/http", "53/tcp"], ["53/opaque", "53"]] {
            let twice = twice.map(|s| s.parse().unwrap());
            assert!(PortSet::try_from(twice.to_vec()).is_err());
        }
        for bad in ["0", "", "80/", "80/ftp", "65536", "x"] {
            assert!(bad.parse::<ServicePort>().is_err(), "{bad}");
        }
    }
}
