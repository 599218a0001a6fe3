//! Fragments: the datagrams that carry a QUIC packet of up to 32 KB between two sidecars.
//!
//! ```text
//!  0      1                21      25       29       31              33      34
//!  +------+----------------+-------+--------+--------+---------------+-------+---------+
//!  | 0x40 | destination ID | magic | packet | length | datagram size | index | payload |
//!  +------+----------------+-------+--------+--------+---------------+-------+---------+
//! ```
//!
//! A fragment starts like a short header, so the gateways of every release forward it. One in 2^32
//! normal packets has the magic number by chance, and is lost. The header is not authenticated: a
//! forged fragment yields a packet that QUIC cannot decrypt.

mod reassembly;
#[cfg(test)]
mod tests;

pub use reassembly::{MAX_PARTIAL_PACKETS, Reassembler, reassemble_in_place};

use crate::cid::Cid;
use bytes::{Buf, BufMut};

/// The size of a fragment's header, in bytes.
pub const FRAGMENT_HEADER: usize = 34;
/// The limit of a packet with its fragments' headers, in bytes. Two fit in one system call.
pub const MAX_LARGE_PACKET: u16 = 32_500;

const FIRST_BYTE: u8 = 0x40;
const MAGIC: [u8; 4] = *b"cwfr";
const MAGIC_AT: usize = 21;
/// Gateways drop shorter datagrams as truncated.
const MIN_FRAGMENT: usize = 41;
/// The datagram size that every path supports.
const BASE_DATAGRAM: u16 = 1200;

/// The largest packet that fills all of its datagrams of `datagram_size` bytes.
pub fn large_packet_size(datagram_size: u16) -> u16 {
    let size = datagram_size.clamp(BASE_DATAGRAM, MAX_LARGE_PACKET);
    let payload = usize::from(MAX_LARGE_PACKET / size) * (usize::from(size) - FRAGMENT_HEADER);
    u16::try_from(payload).unwrap_or(BASE_DATAGRAM)
}

/// Whether `datagram` is marked as a fragment. It may still be malformed.
#[inline]
pub fn is_fragment(datagram: &[u8]) -> bool {
    datagram.first() == Some(&FIRST_BYTE) && datagram.get(MAGIC_AT..MAGIC_AT + 4) == Some(&MAGIC)
}

/// What all fragments of a packet have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FragmentedPacket {
    /// The packet's destination connection ID.
    pub destination: Cid,
    /// Differs between a sender's recent packets.
    pub number: u32,
    /// The packet's size in bytes.
    pub length: u16,
    /// The datagram size of its connection, at least 1,200 bytes.
    pub datagram_size: u16,
}

impl FragmentedPacket {
    /// The size of each fragment but the last. QUIC's smallest packets get the smallest datagrams,
    /// so that they still arrive after the path's MTU has dropped.
    pub fn stride(&self) -> usize {
        let size = if self.length <= BASE_DATAGRAM { 0 } else { self.datagram_size };
        size.max(BASE_DATAGRAM).into()
    }

    /// The number of fragments.
    pub fn count(&self) -> usize {
        usize::from(self.length).div_ceil(self.payload_size())
    }

    fn payload_size(&self) -> usize {
        self.stride() - FRAGMENT_HEADER
    }

    /// Appends the fragments of `packet` to `out`. Padding may follow the last one.
    pub fn split(&self, packet: &[u8], out: &mut Vec<u8>) {
        let mut header = [0; FRAGMENT_HEADER];
        let mut fields = &mut header[..];
        fields.put_u8(FIRST_BYTE);
        fields.put_slice(&self.destination.0);
        fields.put_slice(&MAGIC);
        fields.put_u32(self.number);
        fields.put_u16(self.length);
        fields.put_u16(self.datagram_size);
        for (index, payload) in (0..=u8::MAX).zip(packet.chunks(self.payload_size())) {
            header[FRAGMENT_HEADER - 1] = index;
            out.extend_from_slice(&header);
            out.extend_from_slice(payload);
            out.put_bytes(0, MIN_FRAGMENT.saturating_sub(FRAGMENT_HEADER + payload.len()));
        }
    }
}

/// A valid fragment.
#[derive(Clone, Copy, Debug)]
pub struct Fragment<'a> {
    packet: FragmentedPacket,
    index: usize,
    payload: &'a [u8],
}

impl<'a> Fragment<'a> {
    /// Returns `None` unless `datagram` is a fragment with its whole payload.
    #[inline]
    pub fn parse(datagram: &'a [u8]) -> Option<Self> {
        let (header, rest) = datagram.split_first_chunk::<FRAGMENT_HEADER>()?;
        let mut fields = &header[MAGIC_AT + 4..];
        let packet = FragmentedPacket {
            destination: Cid::from_slice(&header[1..MAGIC_AT])?,
            number: fields.get_u32(),
            length: fields.get_u16(),
            datagram_size: fields.get_u16(),
        };
        let index = usize::from(fields.get_u8());
        let left = usize::from(packet.length).saturating_sub(index * packet.payload_size());
        let payload = rest.get(..left.min(packet.payload_size()))?;
        let is_valid = is_fragment(header)
            && left > 0
            && packet.length <= MAX_LARGE_PACKET
            && (BASE_DATAGRAM..=MAX_LARGE_PACKET).contains(&packet.datagram_size);
        is_valid.then_some(Self { packet, index, payload })
    }

    /// The packet that it belongs to.
    pub fn packet(&self) -> &FragmentedPacket {
        &self.packet
    }
}
