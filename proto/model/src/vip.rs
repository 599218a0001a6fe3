//! Virtual addresses (VIPs), which applications connect to in order to reach a service.

use crate::{ClusterName, MemberName, ParseError, ServiceName};
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// A virtual address: a number that forms the low 24 bits of both an IPv4 and an IPv6 address. VIPs
/// are local to a cluster, so a name may have a different one elsewhere.
///
/// The networks are a [`VipRange`], which is reserved (RFC 1112 section 4), and the mesh's own
/// Unique Local IPv6 prefix (RFC 4193).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(try_from = "u32", into = "u32")]
#[display("{}", self.v4())]
pub struct Vip(u32);

impl Vip {
    /// The IPv6 network and prefix length of all virtual addresses.
    pub const V6_NET: (Ipv6Addr, u8) = (Ipv6Addr::new(0xfd9c, 0x43a6, 0x77c1, 0, 0, 0, 0, 0), 48);
    /// The largest number. 240.255.255.255 and 240.0.0.0 are not used.
    pub const MAX: u32 = (1 << 24) - 2;

    /// The virtual address with this number, 1 to [`Vip::MAX`].
    pub fn new(number: u32) -> Option<Self> {
        (1..=Self::MAX).contains(&number).then_some(Self(number))
    }

    /// Its number.
    pub fn get(self) -> u32 {
        self.0
    }

    /// Its IPv4 address in the default range.
    pub fn v4(self) -> Ipv4Addr {
        VipRange::default().v4(self)
    }

    /// Its IPv6 address.
    pub fn v6(self) -> Ipv6Addr {
        Ipv6Addr::from_bits(Self::V6_NET.0.to_bits() | u128::from(self.0))
    }
}

/// Where a sidecar puts virtual addresses: a /8 within 240.0.0.0/4, and [`Vip::V6_NET`]. Only the
/// numbers are shared, so sidecars with different ranges work together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display)]
#[display("{_0}.0.0.0/8")]
pub struct VipRange(u8);

impl VipRange {
    /// The IPv4 prefix length.
    pub const PREFIX_LEN: u8 = 8;

    /// Every possible range. 255.0.0.0/8 contains the broadcast address.
    pub fn all() -> impl Iterator<Item = Self> {
        (240..=254).map(Self)
    }

    /// The first IPv4 address.
    pub fn network(self) -> Ipv4Addr {
        Ipv4Addr::new(self.0, 0, 0, 0)
    }

    /// The IPv4 address of `vip`.
    pub fn v4(self, vip: Vip) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.network().to_bits() | vip.0)
    }

    /// Whether `ip` is in the IPv4 or the IPv6 network, allocated or not.
    pub fn contains(self, ip: IpAddr) -> bool {
        match ip {
            IpAddr::V4(ip) => ip.octets()[0] == self.0,
            IpAddr::V6(ip) => ip.segments()[..3] == Vip::V6_NET.0.segments()[..3],
        }
    }

    /// Converts `ip` to a virtual address, if it is a valid one.
    pub fn vip(self, ip: IpAddr) -> Option<Vip> {
        let number = match ip {
            IpAddr::V4(ip) => ip.to_bits() ^ self.network().to_bits(),
            IpAddr::V6(ip) => u32::try_from(ip.to_bits() ^ Vip::V6_NET.0.to_bits()).ok()?,
        };
        Vip::new(number)
    }
}

impl Default for VipRange {
    fn default() -> Self {
        Self(240)
    }
}

impl FromStr for VipRange {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        let rule = "expected a network from 240.0.0.0/8 to 254.0.0.0/8";
        let found = Self::all().find(|range| range.to_string() == s);
        found.ok_or_else(|| ParseError::new("virtual address range", s, rule))
    }
}

impl Serialize for VipRange {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl TryFrom<u32> for Vip {
    type Error = ParseError;

    fn try_from(number: u32) -> Result<Self, ParseError> {
        let rule = "expected a number from 1 to 16777214";
        Self::new(number)
            .ok_or_else(|| ParseError::new("virtual address", &number.to_string(), rule))
    }
}

impl From<Vip> for u32 {
    fn from(vip: Vip) -> Self {
        vip.0
    }
}

impl fmt::Debug for Vip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Vip({self})")
    }
}

/// The target of a virtual address: a service in any cluster (`payments.shop`) or in one cluster
/// (`payments.shop@phx`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VipName {
    /// The service.
    pub service: ServiceName,
    /// The cluster that the name is pinned to, if any.
    pub cluster: Option<ClusterName>,
}

impl VipName {
    /// The name of the exported endpoints of `service`, in all clusters.
    pub fn clusterset(service: ServiceName) -> Self {
        Self { service, cluster: Some(ClusterName::clusterset()) }
    }

    /// Whether it is from [`Self::clusterset`].
    pub fn is_clusterset(&self) -> bool {
        self.cluster.as_ref().is_some_and(ClusterName::is_clusterset)
    }

    /// The name of one member of `service`. Earlier releases can store it, so a lookup does not
    /// prevent a rollback.
    pub fn member(service: ServiceName, member: &MemberName) -> Self {
        Self { service, cluster: Some(member.cluster.member(&member.host)) }
    }

    /// Whether it is from [`Self::member`].
    pub fn is_member(&self) -> bool {
        self.cluster.as_ref().is_some_and(ClusterName::is_member)
    }

    /// The only cluster that it leads to, if it names one.
    pub fn pinned_cluster(&self) -> Option<&ClusterName> {
        self.cluster.as_ref().filter(|cluster| !cluster.is_clusterset() && !cluster.is_member())
    }
}

impl From<ServiceName> for VipName {
    fn from(service: ServiceName) -> Self {
        Self { service, cluster: None }
    }
}

impl FromStr for VipName {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        let (service, cluster) =
            s.split_once('@').map_or((s, None), |(service, cluster)| (service, Some(cluster)));
        Ok(Self { service: service.parse()?, cluster: cluster.map(str::parse).transpose()? })
    }
}

impl fmt::Display for VipName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cluster {
            Some(cluster) => write!(f, "{}@{cluster}", self.service),
            None => self.service.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vip_round_trips_through_ipv4_and_ipv6() {
        for number in [1, 0x0001_0203, Vip::MAX] {
            let vip = Vip::new(number).unwrap();
            for ip in [IpAddr::from(vip.v4()), vip.v6().into()] {
                assert_eq!(VipRange::default().vip(ip), Some(vip));
                assert!(VipRange::default().contains(ip));
            }
        }
        let vip = Vip::new(0x0001_0203).unwrap();
        assert_eq!(vip.v4().to_string(), "240.1.2.3");
        assert_eq!(vip.v6().to_string(), "fd9c:43a6:77c1::1:203");
    }

    #[test]
    fn other_addresses_are_not_vips() {
        for ip in [
            "240.0.0.0",
            "240.255.255.255",
            "241.0.0.1",
            "10.0.0.1",
            "fd9c:43a6:77c1::",
            "fd9c:43a6:77c1:1::1",
            "::1",
        ] {
            assert_eq!(VipRange::default().vip(ip.parse().unwrap()), None, "{ip}");
        }
        assert!(VipRange::default().contains("240.255.255.255".parse().unwrap()));
        assert!(
            !VipRange::default().contains("241.0.0.1".parse().unwrap())
                && !VipRange::default().contains("fd9c:43a6:77c2::1".parse().unwrap())
        );
        assert!(
            Vip::new(0).is_none()
                && Vip::new(1 << 24).is_none()
                && Vip::try_from(Vip::MAX + 1).is_err()
        );
    }

    #[test]
    fn another_range_leaves_the_default_one_to_real_hosts() {
        let range = "250.0.0.0/8".parse::<VipRange>().unwrap();
        let vip = Vip::new(7).unwrap();
        assert_eq!(range.v4(vip).to_string(), "250.0.0.7");
        assert_eq!(range.vip(range.v4(vip).into()), Some(vip));
        assert!(!range.contains(vip.v4().into()) && range.vip(vip.v4().into()).is_none());
        for wrong in ["", "10.0.0.0/8", "255.0.0.0/8", "240.0.0.0/4", "240.1.0.0/8"] {
            assert!(wrong.parse::<VipRange>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_name_round_trips() {
        for text in ["payments.shop", "payments.shop@phx"] {
            assert_eq!(text.parse::<VipName>().unwrap().to_string(), text);
        }
        for bad in ["payments", "payments.shop@", "payments.shop@a.b"] {
            assert!(bad.parse::<VipName>().is_err(), "{bad}");
        }
    }
}
