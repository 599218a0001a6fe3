//! Captures a pod's datagrams to chosen addresses that are not virtual.
//!
//! Without a capability, the sidecar can neither learn nor reply from the destination that NAT has
//! replaced. So the rules derive a local *alias* from it, and conntrack translates the replies.

use crate::closed_set::{Closable, ClosedSet};
use causeway_model::Vip;
use std::fmt;
use std::net::{AddrParseError, IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

/// The TTLs of the markers that add and delete their own destination.
pub(crate) const CAPTURE_TTL: u32 = 4;
pub(crate) const RELEASE_TTL: u32 = 5;
/// The bits that an alias keeps of its address.
pub(crate) const ALIAS_MASK: u32 = 0x00ff_ffff;
pub(crate) const ALIAS_NET_V4: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 0);
/// Within the local route for virtual addresses, but above all of them.
pub(crate) const ALIAS_NET_V6: Ipv6Addr = Ipv6Addr::from_bits(Vip::V6_NET.0.to_bits() | 1 << 64);

/// The destinations whose datagrams reach the sidecar. A change also applies to open sockets.
pub type CapturedUdpSockets = ClosedSet<CapturedUdp>;

/// A destination whose datagrams reach the sidecar.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CapturedUdp(pub SocketAddr);

impl CapturedUdp {
    /// The destination that the sidecar sees. Addresses in different networks can have one alias.
    pub fn alias(self) -> SocketAddr {
        let ip: IpAddr = match self.0.ip() {
            IpAddr::V4(ip) => (ip & Ipv4Addr::from(ALIAS_MASK) | ALIAS_NET_V4).into(),
            IpAddr::V6(ip) => (ip & Ipv6Addr::from(u128::from(ALIAS_MASK)) | ALIAS_NET_V6).into(),
        };
        SocketAddr::new(ip, self.0.port())
    }
}

impl FromStr for CapturedUdp {
    type Err = AddrParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

impl fmt::Display for CapturedUdp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Closable for CapturedUdp {
    const JOURNAL: &str = "captured-udp";
    const CLOSING_TTL: u32 = CAPTURE_TTL;
    const OPENING_TTL: u32 = RELEASE_TTL;

    fn closing_marker(self) -> SocketAddr {
        self.0
    }

    fn opening_marker(self) -> SocketAddr {
        self.0
    }
}
