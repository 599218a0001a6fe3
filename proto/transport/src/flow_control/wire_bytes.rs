//! The size of a connection's packets on the network, from the counters that QUIC keeps anyway.

use causeway_wire::fragment::FRAGMENT_HEADER;
use quinn::{Connection, UdpStats};

/// The IPv4 and UDP headers of a datagram, in bytes.
const DATAGRAM_HEADERS: u64 = 28;

/// Bytes of IPv4 packets, including handshakes, acknowledgments and retransmissions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WireBytes {
    /// To the peer.
    pub sent: u64,
    /// From the peer.
    pub received: u64,
}

impl WireBytes {
    /// Adds a connection with normal packets.
    pub(super) fn add_datagrams(&mut self, connection: &Connection) {
        self.add_with(connection, |udp| udp.bytes + udp.datagrams * DATAGRAM_HEADERS);
    }

    /// Adds a connection whose packets are split into datagrams of `datagram_size` bytes. QUIC does
    /// not see those, so this assumes the fewest that can hold the packets.
    pub(super) fn add_fragments(&mut self, connection: &Connection, datagram_size: u16) {
        let header = FRAGMENT_HEADER as u64;
        let payload = u64::from(datagram_size).saturating_sub(header).max(1);
        self.add_with(connection, |udp| {
            let fragments = udp.bytes.div_ceil(payload).max(udp.datagrams);
            udp.bytes + fragments * (header + DATAGRAM_HEADERS)
        });
    }

    fn add_with(&mut self, connection: &Connection, size: impl Fn(UdpStats) -> u64) {
        let stats = connection.stats();
        self.sent += size(stats.udp_tx);
        self.received += size(stats.udp_rx);
    }
}
