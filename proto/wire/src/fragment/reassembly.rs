//! Joins fragments into packets, with bounded memory.

use super::{FRAGMENT_HEADER, Fragment, FragmentedPacket};
use std::collections::VecDeque;

/// The most packets that wait for fragments: 2 MB. Another one replaces the oldest.
pub const MAX_PARTIAL_PACKETS: usize = 64;

#[derive(Debug)]
struct PartialPacket {
    packet: FragmentedPacket,
    /// One bit for each missing fragment. A packet has at most 28.
    missing: u32,
    bytes: Vec<u8>,
}

/// Collects fragments that arrive in any order, and any number of times.
#[derive(Debug, Default)]
pub struct Reassembler {
    /// Oldest first.
    partial: VecDeque<PartialPacket>,
}

impl Reassembler {
    /// Returns the packet that `fragment` completes, if any.
    pub fn push(&mut self, fragment: &Fragment<'_>) -> Option<Vec<u8>> {
        let Fragment { packet, index, payload } = *fragment;
        if payload.len() == usize::from(packet.length) {
            return Some(payload.to_vec());
        }
        let known = self.partial.iter().rposition(|partial| partial.packet == packet);
        let at = known.unwrap_or_else(|| self.begin(packet));
        let partial = &mut self.partial[at];
        partial.bytes[index * packet.payload_size()..][..payload.len()].copy_from_slice(payload);
        partial.missing &= !(1 << index);
        (partial.missing == 0).then(|| self.partial.remove(at))?.map(|whole| whole.bytes)
    }

    fn begin(&mut self, packet: FragmentedPacket) -> usize {
        if self.partial.len() == MAX_PARTIAL_PACKETS {
            self.partial.pop_front();
        }
        let missing = (1 << packet.count()) - 1;
        let bytes = vec![0; packet.length.into()];
        self.partial.push_back(PartialPacket { packet, missing, bytes });
        self.partial.len() - 1
    }

    /// The bytes held for incomplete packets.
    pub fn memory(&self) -> usize {
        self.partial.iter().map(|partial| partial.bytes.capacity()).sum()
    }
}

/// Removes the headers from a `batch` of datagrams of `stride` bytes. Returns the first packet's
/// description and the bytes of all packets.
///
/// Changes nothing and returns `None` unless the batch has only whole packets, in order, that form
/// a batch again: only the last one may be shorter.
pub fn reassemble_in_place(batch: &mut [u8], stride: usize) -> Option<(FragmentedPacket, usize)> {
    let first = Fragment::parse(batch.get(..stride).unwrap_or(batch))?.packet;
    let mut datagrams = batch.chunks(stride).peekable();
    let mut total = 0usize;
    let length = usize::from(first.length);
    let payload_size = first.payload_size();
    while let Some(datagram) = datagrams.peek() {
        let packet = Fragment::parse(datagram)?.packet;
        let is_alike = (packet.datagram_size, packet.stride())
            == (first.datagram_size, first.stride())
            && packet.length <= first.length;
        let is_next = |index| {
            let next = datagrams.next().and_then(Fragment::parse);
            next.is_some_and(|next| next.packet == packet && next.index == index)
        };
        if !is_alike || !total.is_multiple_of(length) || !(0..packet.count()).all(is_next) {
            return None;
        }
        total += usize::from(packet.length);
    }
    let mut from = FRAGMENT_HEADER;
    for start in (0..total).step_by(length) {
        let end = total.min(start + length);
        for to in (start..end).step_by(payload_size) {
            batch.copy_within(from..from + payload_size.min(end - to), to);
            from += stride;
        }
    }
    Some((first, total))
}
