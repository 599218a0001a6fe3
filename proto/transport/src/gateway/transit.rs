//! Synthetic addresses and the send path for peers reached through other clusters.

use crate::udp::canonical;
use causeway_model::ClusterId;
use causeway_wire::envelope::EnvelopeScope;
use std::fmt::Debug;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The first byte of a [`transit_addr`]. It is a multicast address, which no real peer has. The
/// other three bytes hold the cluster id.
const TRANSIT_PREFIX: u8 = 238;
/// An arbitrary port, because quinn requires one.
const PORT: u16 = 7443;
const NEIGHBOR_PORT: u16 = 7444;

/// The synthetic address of the gateways of `cluster` when they are reached through transit. It is
/// independent of the path, so a path change is not a QUIC migration. It never appears on the wire,
/// and packets from it are not accepted.
pub fn transit_addr(cluster: ClusterId) -> SocketAddr {
    let [_, a, b, c] = cluster.get().to_be_bytes();
    SocketAddr::new(Ipv4Addr::new(TRANSIT_PREFIX, a, b, c).into(), PORT)
}

/// Like [`transit_addr`], for envelopes of either scope.
pub fn envelope_addr(scope: EnvelopeScope, cluster: ClusterId) -> SocketAddr {
    let port = if scope == EnvelopeScope::Neighbor { NEIGHBOR_PORT } else { PORT };
    SocketAddr::new(transit_addr(cluster).ip(), port)
}

/// The scope of an [`envelope_addr`]. `None` for other addresses.
pub fn envelope_scope(addr: SocketAddr) -> Option<EnvelopeScope> {
    transit_cluster(addr)?;
    Some(if addr.port() == NEIGHBOR_PORT {
        EnvelopeScope::Neighbor
    } else {
        EnvelopeScope::Transit
    })
}

/// The cluster of an [`envelope_addr`], plain or IPv4-mapped. `None` for other addresses.
pub fn transit_cluster(addr: SocketAddr) -> Option<ClusterId> {
    match canonical(addr).ip() {
        IpAddr::V4(ip) => match ip.octets() {
            [TRANSIT_PREFIX, a, b, c] => ClusterId::new(u32::from_be_bytes([0, a, b, c])),
            _ => None,
        },
        IpAddr::V6(_) => None,
    }
}

/// Sends packets of the gateway's own connections that cannot go directly over UDP.
pub trait TransitExit: Debug + Send + Sync {
    /// Sends `datagrams` toward `cluster`. Each has `stride` bytes except the last. They are
    /// dropped if there is no path.
    fn send(&self, scope: EnvelopeScope, cluster: ClusterId, datagrams: &[u8], stride: usize);

    /// Sends `datagrams` through a tunnel if `to` is one, or if only a tunnel reaches the gateway
    /// that they are for. Returns whether it did.
    fn send_tunneled(&self, to: SocketAddr, datagrams: &[u8], stride: usize) -> bool;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transit_address_encodes_its_cluster() {
        for id in [1, 0x0a_0b0c, ClusterId::MAX] {
            let cluster = ClusterId::new(id).unwrap();
            let addr = transit_addr(cluster);
            assert_eq!(transit_cluster(addr), Some(cluster));
            let IpAddr::V4(ip) = addr.ip() else { panic!("{addr}") };
            let mapped = SocketAddr::new(ip.to_ipv6_mapped().into(), addr.port());
            assert_eq!(transit_cluster(mapped), Some(cluster));
        }
        for other in ["192.0.2.1:7443", "238.0.0.0:7443", "241.0.0.1:7443", "[::1]:7443"] {
            assert_eq!(transit_cluster(other.parse().unwrap()), None, "{other}");
        }
    }
}
