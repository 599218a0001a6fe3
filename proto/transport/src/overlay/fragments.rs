//! Splits large packets into datagrams, and reassembles them.
//!
//! The socket needs no connection state for that. A connection with large packets has its own
//! virtual peer address, whose port is the datagram size, and all its packets travel as fragments.

use super::Inner;
use super::next_hop::NextHop;
use causeway_wire::Cid;
use causeway_wire::fragment::{
    FRAGMENT_HEADER, Fragment, FragmentedPacket, Reassembler, is_fragment, reassemble_in_place,
};
use quinn_udp::{RecvMeta, Transmit};
use std::collections::VecDeque;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{MutexGuard, PoisonError};

const FRAGMENTING_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 255, 255, 253));

/// The peer address of a connection whose packets are split into datagrams of `size` bytes.
pub(crate) fn fragmenting_addr(size: u16) -> SocketAddr {
    SocketAddr::new(FRAGMENTING_IP, size)
}

/// The datagram size, if `addr` is such an address.
#[inline]
pub(crate) fn fragment_size(addr: SocketAddr) -> Option<u16> {
    (addr.ip() == FRAGMENTING_IP).then(|| addr.port())
}

/// The packets that did not arrive within one batch, or were taken out of theirs.
#[derive(Default)]
pub(super) struct ReceivedFragments {
    partial: Reassembler,
    /// Emptied before the socket is read again.
    complete: VecDeque<(RecvMeta, Vec<u8>)>,
}

impl ReceivedFragments {
    /// Turns a batch of fragments into packets, or else takes its fragments out.
    #[inline]
    pub(super) fn reassemble(&mut self, meta: &mut RecvMeta, batch: &mut [u8]) {
        let batch = &mut batch[..meta.len];
        let stride = meta.stride.max(1);
        if !batch.chunks(stride).any(is_fragment) {
            return;
        }
        // overtaking the waiting packets would make them look lost
        if self.complete.is_empty()
            && let Some((first, len)) = reassemble_in_place(batch, stride)
        {
            *meta = RecvMeta { len, ..packet_meta(&first, meta) };
            return;
        }
        meta.len = 0;
        for at in (0..batch.len()).step_by(stride) {
            let range = at..batch.len().min(at + stride);
            if let Some(fragment) = Fragment::parse(&batch[range.clone()]) {
                let packet = self.partial.push(&fragment);
                self.complete
                    .extend(packet.map(|packet| (packet_meta(fragment.packet(), meta), packet)));
            } else {
                batch.copy_within(range.clone(), meta.len);
                meta.len += range.len();
            }
        }
    }

    /// Takes the packets out of `batch`, to be delivered one by one. quinn keeps a whole batch
    /// allocated as long as any stream has unread data in it.
    pub(super) fn separate(&mut self, meta: &mut RecvMeta, batch: &[u8]) {
        if meta.len > meta.stride || !self.complete.is_empty() {
            let packets = batch[..meta.len].chunks(meta.stride.max(1));
            self.complete.extend(packets.map(|packet| (*meta, packet.to_vec())));
            meta.len = 0;
        }
    }

    /// Copies complete packets, and returns their number.
    #[inline]
    pub(super) fn deliver(&mut self, bufs: &mut [IoSliceMut<'_>], meta: &mut [RecvMeta]) -> usize {
        let count = self.complete.len().min(bufs.len()).min(meta.len());
        for (at, (own, packet)) in self.complete.drain(..count).enumerate() {
            let len = packet.len().min(bufs[at].len());
            bufs[at][..len].copy_from_slice(&packet[..len]);
            meta[at] = RecvMeta { len, ..own };
        }
        count
    }

    pub(super) fn drop_partial(&mut self) {
        self.partial = Reassembler::default();
    }
}

/// Describes a `packet` whose last fragment arrived in `batch`.
fn packet_meta(packet: &FragmentedPacket, batch: &RecvMeta) -> RecvMeta {
    let len = packet.length.into();
    RecvMeta { addr: fragmenting_addr(packet.datagram_size), len, stride: len, ..*batch }
}

impl Inner {
    /// Sends the packets of `transmit` as fragments. Returns `WouldBlock` if none was taken.
    pub(super) fn send_fragments(
        &self,
        transmit: &Transmit<'_>,
        destination: Cid,
        hop: &NextHop,
        datagram_size: u16,
    ) -> io::Result<()> {
        let size = transmit.segment_size.unwrap_or(transmit.contents.len()).max(1);
        let mut batch = self.open_batch()?;
        for packet in transmit.contents.chunks(size) {
            let Ok(length) = u16::try_from(packet.len()) else { continue };
            let number = self.fragmented.fetch_add(1, Relaxed);
            let header = FragmentedPacket { destination, number, length, datagram_size };
            if let Some(tunnel) = &hop.tunnel {
                let mut fragments = Vec::with_capacity(header.count() * header.stride());
                header.split(packet, &mut fragments);
                tunnel.send(&fragments, header.stride());
            } else {
                let key = (hop.addr, transmit.ecn, header.stride());
                batch.push(key, header.count(), |bytes| header.split(packet, bytes));
            }
            let bytes = packet.len() + header.count() * FRAGMENT_HEADER;
            self.count_sent(hop, header.count() as u64, bytes);
            self.metrics.sent_fragments.inc_by(header.count() as u64);
        }
        self.record_use(hop, transmit.contents);
        Ok(())
    }

    pub(super) fn fragments(&self) -> MutexGuard<'_, ReceivedFragments> {
        self.fragments.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
