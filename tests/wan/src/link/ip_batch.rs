//! IP packets as a TUN device delivers them: one packet, or a GSO batch of TCP or UDP packets that
//! share one header. Splits a batch into smaller ones without copying the payload.

use crate::pipe::{Delayed, IpProtocol};
use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;

/// The size of `virtio_net_hdr`: flags, GSO type, header length, segment size, and the start and
/// offset of the checksum.
const VNET: usize = 10;
/// The largest read from a device.
pub(super) const MAX_READ: usize = VNET + 65_536;
/// The largest IPv4 and TCP headers together.
const MAX_HEADERS: usize = 120;
const TCP: u8 = 6;
const UDP: u8 = 17;
/// The TCP flags that only the last segment of a batch has.
const FIN_AND_PSH: u8 = 0x09;

/// One read from a device.
#[derive(Debug)]
pub(super) struct IpBatch {
    /// The `virtio_net_hdr` and the IP packet.
    bytes: Box<[u8]>,
    protocol: u8,
    /// The length of the IP header.
    transport_at: usize,
    /// The length of the headers that each packet repeats; 0 for a single packet.
    headers: usize,
    /// The payload size of each packet but the last.
    segment: usize,
}

impl IpBatch {
    /// Returns `None` for anything but IPv4, such as IPv6 router solicitations.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let packet =
            bytes.get(VNET..).filter(|packet| packet.len() >= 20 && packet[0] >> 4 == 4)?;
        let protocol = packet[9];
        let transport_at = usize::from(packet[0] & 0x0f) * 4;
        let gso_size = usize::from(u16::from_ne_bytes([bytes[4], bytes[5]]));
        let (headers, segment) = match protocol {
            _ if bytes[1] == 0 || gso_size == 0 => (0, packet.len()),
            TCP => (transport_at + usize::from(packet.get(transport_at + 12)? >> 4) * 4, gso_size),
            _ => (transport_at + 8, gso_size),
        };
        (headers < packet.len()).then(|| Self {
            bytes: bytes.into(),
            protocol,
            transport_at,
            headers,
            segment,
        })
    }

    pub(super) fn protocol(&self) -> IpProtocol {
        if self.protocol == UDP { IpProtocol::Udp } else { IpProtocol::Other }
    }

    /// The number of packets on the wire.
    pub(super) fn count(&self) -> usize {
        (self.bytes.len() - VNET - self.headers).div_ceil(self.segment)
    }

    /// The size of packet `index` on the wire.
    pub(super) fn packet_size(&self, index: usize) -> u64 {
        (self.headers + self.payload(&(index..index + 1)).len()) as u64
    }

    fn payload(&self, range: &Range<usize>) -> &[u8] {
        let all = &self.bytes[VNET + self.headers..];
        &all[range.start * self.segment..all.len().min(range.end * self.segment)]
    }

    /// Adapts a copy of the headers to the packets in `range`.
    fn rewrite(&self, copy: &mut [u8], range: &Range<usize>) {
        let (vnet, headers) = copy.split_at_mut(VNET);
        if range.len() == 1 {
            (vnet[1], vnet[4], vnet[5]) = (0, 0, 0);
        }
        let total = self.headers + self.payload(range).len();
        let (ip, transport) = headers.split_at_mut(self.transport_at);
        put(ip, 2, total);
        put(ip, 10, 0);
        put(ip, 10, !fold(sum(ip)));
        let length = total - self.transport_at;
        // With checksum offload, the field holds only the sum of the pseudo header.
        let pseudo = fold(sum(&ip[12..20]) + usize::from(self.protocol) + length);
        if self.protocol == UDP {
            put(transport, 4, length);
            put(transport, 6, pseudo);
            return;
        }
        let sequence = u32::from_be_bytes([transport[4], transport[5], transport[6], transport[7]]);
        let skipped = u32::try_from(range.start * self.segment).unwrap_or(0);
        transport[4..8].copy_from_slice(&sequence.wrapping_add(skipped).to_be_bytes());
        if range.end < self.count() {
            transport[13] &= !FIN_AND_PSH;
        }
        put(transport, 16, pseudo);
    }
}

/// Consecutive packets of a batch.
#[derive(Debug)]
pub(super) struct IpBatchPart {
    pub(super) batch: Arc<IpBatch>,
    pub(super) range: Range<usize>,
}

impl IpBatchPart {
    /// Calls `write` with the part in the format of a device.
    pub(super) fn with_slices<R>(&self, write: impl FnOnce(&[IoSlice<'_>]) -> R) -> R {
        let Self { batch, range } = self;
        if range.len() == batch.count() {
            return write(&[IoSlice::new(&batch.bytes)]);
        }
        let mut copy = [0; VNET + MAX_HEADERS];
        let copy = &mut copy[..VNET + batch.headers];
        copy.copy_from_slice(&batch.bytes[..VNET + batch.headers]);
        batch.rewrite(copy, range);
        write(&[IoSlice::new(copy), IoSlice::new(batch.payload(range))])
    }
}

impl Delayed for IpBatchPart {
    fn size(&self) -> u64 {
        self.batch.payload(&self.range).len() as u64
    }

    fn packets(&self) -> u64 {
        self.range.len() as u64
    }
}

/// Writes the low 16 bits of `value` in network byte order.
fn put(header: &mut [u8], at: usize, value: usize) {
    header[at..at + 2].copy_from_slice(&(value as u64).to_be_bytes()[6..]);
}

/// The sum of 16-bit words (RFC 1071).
fn sum(bytes: &[u8]) -> usize {
    bytes.as_chunks().0.iter().map(|word| usize::from(u16::from_be_bytes(*word))).sum()
}

fn fold(sum: usize) -> usize {
    let once = (sum & 0xffff) + (sum >> 16);
    (once & 0xffff) + (once >> 16)
}
