//! `--advertise`: an address at which others reach the gateway.

use causeway_model::HostPort;
use derive_more::Display;
use std::str::FromStr;

/// Who an address is advertised to. Displayed as the prefix of the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display)]
pub enum AdvertiseScope {
    /// Sidecars and gateways of this cluster, and gateways of linked clusters.
    #[display("")]
    All,
    /// Sidecars and gateways of this cluster.
    #[display("cluster=")]
    Cluster,
    /// Gateways of linked clusters.
    #[display("link=")]
    Link,
}

/// An address advertised in place of the listen address: `[cluster=|link=]HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq, Display)]
#[display("{scope}{addr}")]
pub struct AdvertisedAddr {
    /// Who it is advertised to.
    pub scope: AdvertiseScope,
    /// The address.
    pub addr: HostPort,
}

impl FromStr for AdvertisedAddr {
    type Err = causeway_model::ParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (scope, addr) = match text.split_once('=') {
            Some(("cluster", addr)) => (AdvertiseScope::Cluster, addr),
            Some(("link", addr)) => (AdvertiseScope::Link, addr),
            Some(_) => {
                let rule = "expected HOST:PORT, cluster=HOST:PORT or link=HOST:PORT";
                return Err(causeway_model::ParseError::new("advertised address", text, rule));
            }
            None => (AdvertiseScope::All, text),
        };
        Ok(Self { scope, addr: addr.parse()? })
    }
}

causeway_runtime::serialize_as_text!(AdvertisedAddr);
