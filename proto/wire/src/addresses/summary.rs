//! An exact, compact record of which addresses are in the mesh: four bits per address, in blocks
//! of 64 neighbors.

use crate::codec::at_most;
use causeway_model::inventory::MAX_ADDRESSES;
use causeway_model::{ServiceName, Since};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;

/// Maximum number of blocks in a summary.
const MAX_BLOCKS: usize = 1 << 20;
/// Maximum number of blocks in one message.
const MAX_UPDATE_BLOCKS: usize = 8192;
/// The bits of an address that are its position in a block.
const POSITION: u8 = 63;
/// The ports of nodes that Kubernetes gives to services by default.
const NODE_PORTS: RangeInclusive<u16> = 30_000..=32_767;

/// The UDP ports that access policies close to plaintext, by the address of their service.
pub type RestrictedUdp = BTreeMap<SocketAddr, ServiceName>;

/// What a summary says about a destination. If summaries differ, the greatest applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AddressListing {
    /// It is reserved for services, but no known service has it.
    Unassigned,
    /// It belongs to a service outside the mesh that has no endpoints.
    Closed,
    /// It is outside the mesh.
    Outside,
    /// It must be looked up.
    Meshed,
}

/// What the summary says about one address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AddressFlags {
    /// Connections to it must be looked up.
    pub meshed: bool,
    /// It belongs to a service without endpoints, which refuses connections.
    pub closed: bool,
    /// It belongs to a node, so connections to node ports must be looked up.
    pub node: bool,
    /// It belongs to a service, in the mesh or not.
    pub service: bool,
}

/// The [`AddressFlags`] of 64 consecutive addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressBlock {
    meshed: u64,
    closed: u64,
    node: u64,
    service: u64,
}

/// Changes to a gateway's summary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SummaryUpdate {
    /// A new summary starts with this message.
    pub is_first: bool,
    /// No further message is needed to complete it.
    pub is_last: bool,
    /// Replaces blocks, by their first address.
    #[serde(deserialize_with = "at_most::<_, _, MAX_UPDATE_BLOCKS>")]
    pub blocks: Vec<(IpAddr, AddressBlock)>,
    /// Replaces the ports of nodes that lead to services or instances.
    pub node_ports: Option<BTreeMap<u16, AddressListing>>,
    /// In the first message, the networks from which services get their addresses.
    #[serde(deserialize_with = "at_most::<_, _, MAX_ADDRESSES>")]
    pub service_networks: Vec<IpNet>,
    /// Ports of instances that have begun to refuse connections.
    #[serde(with = "Since::<5>")]
    pub closed_sockets: Vec<SocketAddr>,
    /// Those that no longer do.
    #[serde(with = "Since::<5>")]
    pub opened_sockets: Vec<SocketAddr>,
    /// Replaces the destinations whose datagrams must go through the mesh.
    #[serde(with = "Since::<5>")]
    pub restricted_udp: Option<RestrictedUdp>,
}

/// The flags of all addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressSummary {
    blocks: BTreeMap<IpAddr, AddressBlock>,
    node_ports: BTreeMap<u16, AddressListing>,
    service_networks: Vec<IpNet>,
    /// Not saved, because datagrams are only served once a gateway has responded.
    #[serde(skip)]
    restricted_udp: RestrictedUdp,
}

/// The first address of the block of `ip`, and its bit there.
fn locate(ip: IpAddr) -> (IpAddr, u64) {
    let last = match ip {
        IpAddr::V4(ip) => ip.octets()[3],
        IpAddr::V6(ip) => ip.octets()[15],
    };
    (at_position(ip, 0), 1 << (last & POSITION))
}

fn at_position(block: IpAddr, position: u8) -> IpAddr {
    match block {
        IpAddr::V4(ip) => {
            Ipv4Addr::from(ip.to_bits() & !u32::from(POSITION) | u32::from(position)).into()
        }
        IpAddr::V6(ip) => {
            Ipv6Addr::from(ip.to_bits() & !u128::from(POSITION) | u128::from(position)).into()
        }
    }
}

impl AddressSummary {
    /// The flags of `ip`.
    pub fn flags(&self, ip: IpAddr) -> AddressFlags {
        let (first, bit) = locate(ip);
        let AddressBlock { meshed, closed, node, service } = self.block(first);
        let [meshed, closed, node, service] =
            [meshed, closed, node, service].map(|bits| bits & bit != 0);
        AddressFlags { meshed, closed, node, service }
    }

    /// Where a TCP connection to `addr` belongs.
    pub fn listing(&self, addr: SocketAddr) -> AddressListing {
        let is_reserved = match self.flags(addr.ip()) {
            AddressFlags { meshed: true, .. } => return AddressListing::Meshed,
            AddressFlags { node: true, .. } => match self.node_ports.get(&addr.port()) {
                Some(listing) => return *listing,
                None => NODE_PORTS.contains(&addr.port()),
            },
            AddressFlags { closed: true, .. } => return AddressListing::Closed,
            AddressFlags { service: true, .. } => false,
            _ => self.service_networks.iter().any(|network| network.contains(&addr.ip())),
        };
        if is_reserved { AddressListing::Unassigned } else { AddressListing::Outside }
    }

    /// Whether a TCP connection to `addr` may belong in the mesh.
    pub fn is_meshed(&self, addr: SocketAddr) -> bool {
        self.listing(addr) == AddressListing::Meshed
    }

    /// The addresses that refuse connections.
    pub fn closed(&self) -> impl Iterator<Item = IpAddr> {
        self.blocks.iter().filter(|(_, block)| block.closed != 0).flat_map(|(first, block)| {
            let positions = (0..=POSITION).filter(|position| block.closed >> position & 1 != 0);
            positions.map(|position| at_position(*first, position))
        })
    }

    /// Sets the flags of `ip`. Returns the first address of its block if that changed.
    pub fn set(&mut self, ip: IpAddr, flags: AddressFlags) -> Option<IpAddr> {
        let (first, bit) = locate(ip);
        let with = |bits: u64, is_set| if is_set { bits | bit } else { bits & !bit };
        let before = self.block(first);
        let block = AddressBlock {
            meshed: with(before.meshed, flags.meshed),
            closed: with(before.closed, flags.closed),
            node: with(before.node, flags.node),
            service: with(before.service, flags.service),
        };
        self.set_block(first, block);
        (block != before).then_some(first)
    }

    /// Replaces the node ports. Returns whether they changed.
    pub fn set_node_ports(&mut self, ports: BTreeMap<u16, AddressListing>) -> bool {
        std::mem::replace(&mut self.node_ports, ports) != self.node_ports
    }

    /// Replaces the networks of services, which only a snapshot carries. Returns whether they
    /// changed.
    pub fn set_service_networks(&mut self, networks: Vec<IpNet>) -> bool {
        std::mem::replace(&mut self.service_networks, networks) != self.service_networks
    }

    /// The destinations whose datagrams must go through the mesh.
    pub fn restricted_udp(&self) -> &RestrictedUdp {
        &self.restricted_udp
    }

    /// Replaces those destinations. Returns whether they changed.
    pub fn set_restricted_udp(&mut self, all: RestrictedUdp) -> bool {
        std::mem::replace(&mut self.restricted_udp, all) != self.restricted_udp
    }

    /// The messages that carry the whole summary.
    pub fn snapshot(&self) -> Vec<SummaryUpdate> {
        let mut updates = self.changes(self.blocks.keys().copied(), true);
        if let Some(first) = updates.first_mut() {
            first.is_first = true;
            first.service_networks.clone_from(&self.service_networks);
        }
        updates
    }

    /// The messages that carry the given blocks, and the node and UDP ports if asked for.
    pub fn changes(
        &self,
        blocks: impl Iterator<Item = IpAddr>,
        with_ports: bool,
    ) -> Vec<SummaryUpdate> {
        let blocks: Vec<_> = blocks.map(|first| (first, self.block(first))).collect();
        let mut updates: Vec<_> = blocks
            .chunks(MAX_UPDATE_BLOCKS)
            .map(|blocks| SummaryUpdate { blocks: blocks.to_vec(), ..SummaryUpdate::default() })
            .collect();
        if with_ports {
            let node_ports = Some(self.node_ports.clone());
            let restricted_udp = Some(self.restricted_udp.clone());
            updates.push(SummaryUpdate { node_ports, restricted_udp, ..SummaryUpdate::default() });
        }
        if let Some(last) = updates.last_mut() {
            last.is_last = true;
        }
        updates
    }

    /// Applies the contents of `update`. Returns false if the summary would get too large.
    #[must_use]
    pub fn apply(&mut self, update: SummaryUpdate) -> bool {
        if self.blocks.len() + update.blocks.len() > MAX_BLOCKS {
            return false;
        }
        update.blocks.into_iter().for_each(|(first, block)| self.set_block(first, block));
        if update.is_first {
            self.service_networks = update.service_networks;
        }
        if let Some(ports) = update.node_ports {
            self.node_ports = ports;
        }
        if let Some(all) = update.restricted_udp {
            self.restricted_udp = all;
        }
        true
    }

    fn block(&self, first: IpAddr) -> AddressBlock {
        self.blocks.get(&first).copied().unwrap_or_default()
    }

    fn set_block(&mut self, first: IpAddr, block: AddressBlock) {
        if block == AddressBlock::default() {
            self.blocks.remove(&first);
        } else {
            self.blocks.insert(first, block);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Message;
    use crate::control::ToSidecar;
    use proptest::prelude::*;

    fn address(n: u16) -> IpAddr {
        match n % 2 {
            0 => Ipv4Addr::from(0x0a00_0000 + u32::from(n / 2)).into(),
            _ => Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, n / 2).into(),
        }
    }

    proptest! {
        #[test]
        fn a_copy_that_follows_the_changes_equals_a_plain_map(
            writes in prop::collection::vec((0..300_u16, any::<[bool; 4]>()), 0..200),
        ) {
            let mut source = AddressSummary::default();
            let mut copy = AddressSummary::default();
            let mut plain = BTreeMap::new();
            for (n, [meshed, closed, node, service]) in writes {
                let flags = AddressFlags { meshed, closed, node, service };
                plain.insert(address(n), flags);
                let changed = source.set(address(n), flags);
                for update in source.changes(changed.into_iter(), false) {
                    prop_assert!(copy.apply(update));
                }
            }
            for ip in (0..300).map(address) {
                prop_assert_eq!(copy.flags(ip), plain.get(&ip).copied().unwrap_or_default());
            }
            plain.retain(|_, flags| flags.closed);
            prop_assert!(copy.closed().eq(plain.into_keys()));
        }
    }

    #[test]
    fn scattered_addresses_are_split_into_frames() {
        let mut source = AddressSummary::default();
        let mut copy = AddressSummary::default();
        let flags = AddressFlags { meshed: true, closed: true, node: true, service: true };
        for n in 0..50_000_u128 {
            source.set(Ipv6Addr::from(u128::MAX - (n << 6)).into(), flags);
        }
        source.set_node_ports((0..=u16::MAX).map(|port| (port, AddressListing::Meshed)).collect());
        source.set_service_networks(vec!["fd00::/108".parse().unwrap(); MAX_ADDRESSES]);
        let longest: ServiceName = format!("{0}.{0}", "a".repeat(63)).parse().unwrap();
        let ports = (1..).take(crate::addresses::MAX_RESTRICTED_UDP);
        source.set_restricted_udp(
            ports.map(|port| (SocketAddr::new(address(1), port), longest.clone())).collect(),
        );
        for update in source.snapshot() {
            ToSidecar::from(update.clone()).to_frame().unwrap();
            assert!(copy.apply(update));
        }
        assert_eq!(copy, source);
    }
}
