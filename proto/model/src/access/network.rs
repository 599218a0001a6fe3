//! Callers without an identity, which are known only by their address.
//!
//! Released encodings have no field for an address. Addresses and networks are therefore stored and
//! sent as SPIFFE IDs in a reserved trust domain. Earlier releases read them, and match no caller,
//! because their paths are not those of workloads.

use crate::text::text_form;
use crate::{ParseError, SpiffeId};
use derive_more::Display;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::str::FromStr;

/// A network, such as `10.0.0.0/8`.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
pub struct IpNetwork(IpNet);

impl IpNetwork {
    /// Whether `ip` is in the network.
    pub fn contains(&self, ip: IpAddr) -> bool {
        self.0.contains(&ip.to_canonical())
    }

    /// Whether it has every address of its family.
    pub fn is_everything(&self) -> bool {
        self.0.prefix_len() == 0
    }

    pub(super) fn to_id(self) -> SpiffeId {
        encode(&self.to_string())
    }

    pub(super) fn from_id(id: &SpiffeId) -> Option<Self> {
        decode(id).filter(|network: &Self| network.to_id() == *id)
    }
}

impl FromStr for IpNetwork {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let error = |rule| Err(ParseError::new("cidr", text, rule));
        match text.parse::<IpNet>() {
            Err(_) => error("expected ADDRESS/LENGTH, such as 10.0.0.0/8, 10.1.2.3/32 or fd00::/8"),
            Ok(network) if network != network.trunc() => {
                error("it has bits set beyond its length: clear them, or increase the length")
            }
            Ok(network) if network.addr() != network.addr().to_canonical() => {
                error("it is an IPv4-mapped network: write it as IPv4")
            }
            Ok(network) => Ok(Self(network)),
        }
    }
}

text_form!(IpNetwork);

impl SpiffeId {
    /// The ID that represents the unauthenticated caller at `ip` in reports.
    pub fn unauthenticated(ip: IpAddr) -> Self {
        encode(&ip.to_canonical().to_string())
    }

    /// The address, if this ID is from [`Self::unauthenticated`].
    pub fn unauthenticated_ip(&self) -> Option<IpAddr> {
        decode(self)
    }

    /// The caller as operators see it: its address if it is unauthenticated, or else its ID.
    pub fn caller_text(&self) -> String {
        self.unauthenticated_ip().map_or_else(|| self.to_string(), |ip| ip.to_string())
    }
}

/// The top-level domain `invalid` is reserved (RFC 6761 section 6.4).
const DOMAIN: &str = "unauthenticated.invalid";

/// Paths cannot contain colons.
fn encode(address: &str) -> SpiffeId {
    SpiffeId::from_valid_parts(DOMAIN, &format!("/{}", address.replace(':', "-")))
}

fn decode<T: FromStr>(id: &SpiffeId) -> Option<T> {
    if id.trust_domain().as_str() != DOMAIN {
        return None;
    }
    let path = id.path().strip_prefix('/')?;
    path.replace('-', ":").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SpiffeRole;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn addresses_and_networks_are_valid_ids_of_no_workload(ip: IpAddr, length in 0..=32_u8) {
            let network = IpNetwork(IpNet::new(ip.to_canonical(), length).unwrap().trunc());
            let ids = [SpiffeId::unauthenticated(ip), network.to_id()];
            let [caller, stored] = ids.map(|id| id.to_string().parse::<SpiffeId>().unwrap());
            prop_assert_eq!(caller.unauthenticated_ip(), Some(ip.to_canonical()));
            prop_assert_eq!(IpNetwork::from_id(&stored), Some(network));
            prop_assert_eq!(stored.role(), SpiffeRole::Other);
            prop_assert!(network.contains(ip));
        }
    }
}
