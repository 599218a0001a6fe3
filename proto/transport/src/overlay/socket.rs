//! The overlay's packet path, as a socket for quinn.
//!
//! Sending selects the next hop by destination connection ID. Receiving drops packets from unknown
//! sources, hands probes to the prober and passes the rest to quinn.

use super::addr::normalize_source;
use super::fragments::fragment_size;
use super::gateway_selection::NextHopTable;
use super::next_hop::NextHop;
use super::socket_readiness::WritableWaiter;
use super::{Inner, virtual_addr};
use crate::congestion::is_paced;
use crate::redundancy::{DuplicationReason, take_mark};
use crate::tunnel::{TunnelBatch, is_tunnel_addr};
use causeway_runtime::memory;
use causeway_wire::packet::{DatagramKind, dcid};
use causeway_wire::probe::PROBE_LEN;
use causeway_wire::{Cid, CidKind};
use quinn::{AsyncUdpSocket, UdpPoller};
use quinn_udp::{BATCH_SIZE, RecvMeta, Transmit};
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Instant;

/// Maximum bytes per send: the UDP limit of 65,507, rounded down. A larger batch fails with
/// EMSGSIZE, which quinn-udp silently ignores.
const MAX_BATCH: usize = 65_000;
/// The most bytes in a batch from GRO or a tunnel.
const MAX_RECEIVED_BATCH: usize = 64 << 10;
/// Minimum number of buffers per receive call. Each has a cost, and usually only one is filled.
const MIN_RECEIVE_SLOTS: usize = 4;
/// Number of failed receive calls in one poll before the task yields.
const MAX_FAILURES: u32 = 16;

impl AsyncUdpSocket for Inner {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(WritablePoller { socket: self, waiting: WritableWaiter::default() })
    }

    #[inline]
    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.send(transmit)
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        ready!(self.backlog.poll_empty(cx));
        let mut fragments = self.fragments();
        if let reassembled @ 1.. = fragments.deliver(bufs, meta) {
            return Poll::Ready(Ok(reassembled));
        }
        let received = self.poll_udp(cx, bufs, meta);
        let over_udp = if let Poll::Ready(count) = received { count? } else { 0 };
        let count = over_udp + self.poll_tunnels(cx, &mut bufs[over_udp..], &mut meta[over_udp..]);
        if count == 0 {
            return Poll::Pending;
        }
        let table = self.table.load();
        let clock = self.clock();
        let has_batch = meta[..count].iter().any(|meta| meta.len > meta.stride);
        let is_memory_short = has_batch && memory::is_short();
        for (meta, buf) in meta.iter_mut().zip(bufs).take(count) {
            self.filter_batch(&table, meta, buf, clock);
            fragments.reassemble(meta, buf);
            if is_memory_short {
                fragments.separate(meta, buf);
            }
        }
        Poll::Ready(Ok(count))
    }

    /// Returns a placeholder in the family of [`virtual_addr`], because quinn maps peer addresses
    /// to the local family.
    fn local_addr(&self) -> io::Result<SocketAddr> {
        let mut addr = virtual_addr();
        addr.set_port(addr.port() + 1);
        Ok(addr)
    }

    fn max_transmit_segments(&self) -> usize {
        if is_paced() {
            return 1;
        }
        self.state.max_gso_segments().min(datagrams_per_call(self.max_datagram().into()))
    }

    fn max_receive_segments(&self) -> usize {
        // quinn sizes each buffer for this many of the largest packets
        MAX_RECEIVED_BATCH.div_ceil(self.max_packet.into())
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

impl Inner {
    fn poll_udp(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut failures = 0;
        loop {
            ready!(self.io.poll_readable(cx))?;
            match self.receive(bufs, meta) {
                Ok(count) => {
                    // a tunnel's address is valid only for what arrives through it
                    let forged = meta[..count].iter_mut().filter(|meta| is_tunnel_addr(meta.addr));
                    forged.for_each(|meta| meta.addr = virtual_addr());
                    return Poll::Ready(Ok(count));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => {
                    // UDP errors are transient and affect one packet, but quinn would close every
                    // connection
                    self.metrics.receive_errors.inc();
                    tracing::debug!(%error, "receive failed");
                    failures += 1;
                    if failures == MAX_FAILURES {
                        cx.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                }
            }
        }
    }

    /// Copies the batches that arrived through tunnels, and returns their number.
    fn poll_tunnels(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> usize {
        let mut tunneled = self.tunneled.lock().unwrap_or_else(PoisonError::into_inner);
        let mut count = 0;
        for (buffer, meta) in bufs.iter_mut().zip(meta) {
            let Poll::Ready(Some(TunnelBatch { from, stride, data })) = tunneled.poll_recv(cx)
            else {
                break;
            };
            let len = data.len().min(buffer.len() / stride * stride);
            buffer[..len].copy_from_slice(&data[..len]);
            *meta = RecvMeta { addr: from, len, stride, ecn: None, dst_ip: None };
            count += 1;
        }
        count
    }

    /// Sends a transmit from quinn. The only error is `WouldBlock`, before anything was sent: quinn
    /// would close the connection on any other, and probes detect failed paths.
    #[inline]
    fn send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let contents = transmit.contents;
        let size = transmit.segment_size.unwrap_or(contents.len()).max(1);
        let datagrams = contents.len().div_ceil(size) as u64;
        let table = self.table.load();
        let mark = take_mark();
        if let Some(close) = &mark.close {
            close.store(Some(Arc::new(contents.to_vec())));
        }
        let routed =
            dcid(contents).map(|id| Cid(*id)).and_then(|id| Some((id, table.select_hop(&id)?)));
        let Some((id, hop)) = routed else {
            self.metrics.unrouted.inc_by(datagrams);
            return Ok(());
        };
        if let Some(datagram_size) = fragment_size(transmit.destination) {
            return self.send_fragments(transmit, id, hop, datagram_size);
        }
        if self.send_to_hop(transmit, hop, size, mark.dscp)? {
            self.count_sent(hop, datagrams, contents.len());
        }
        if let Some(sent) = &mark.overdue {
            self.repeat_overdue(id, sent, hop, mark.dscp);
        }
        if let Some(resend) = mark.resend {
            self.keep(transmit, id, size, resend);
        }
        let (hop, copies) = match mark.duplication {
            Some(DuplicationReason::Requested) => {
                (table.second_hop(&id, hop), &self.metrics.redundant_datagrams)
            }
            // another gateway might pick another endpoint for the handshake
            Some(DuplicationReason::FirstFlight) if table.is_remote(&id) => {
                (hop, &self.metrics.first_flight_copies)
            }
            _ => return Ok(()),
        };
        if !self.redundancy.try_take(contents.len(), Instant::now()) {
            self.metrics.redundancy_skipped.inc_by(datagrams);
        } else if let Ok(true) = self.send_to_hop(transmit, hop, size, mark.dscp) {
            copies.inc_by(datagrams);
        }
        Ok(())
    }

    #[inline]
    pub(super) fn send_to_hop(
        &self,
        transmit: &Transmit<'_>,
        hop: &NextHop,
        size: usize,
        dscp: u8,
    ) -> io::Result<bool> {
        self.record_use(hop, transmit.contents);
        match &hop.tunnel {
            Some(tunnel) => Ok(tunnel.send(transmit.contents, size)),
            #[cfg(target_os = "linux")]
            None if dscp != 0 => self.send_marked(transmit, hop.addr, size, dscp),
            None => self.send_batched(transmit, hop.addr, size),
        }
    }

    /// Sends with a DSCP, which quinn-udp cannot set.
    #[cfg(target_os = "linux")]
    fn send_marked(
        &self,
        transmit: &Transmit<'_>,
        to: SocketAddr,
        size: usize,
        dscp: u8,
    ) -> io::Result<bool> {
        use crate::forward::{PacketMarks, send_run};
        let marks = PacketMarks::new(dscp, transmit.ecn);
        match self.io.send(|socket| send_run(socket, to.into(), marks, transmit.contents, size)) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                tracing::trace!(%error, %to, "sending without a DSCP");
                // quinn-udp switches GSO off if that was the cause
                self.send_batch(transmit, to, size)
            }
            sent => sent.map(|()| true),
        }
    }

    /// Records that `contents` go to `hop`, which then needs probes.
    #[inline]
    pub(super) fn record_use(&self, hop: &NextHop, contents: &[u8]) {
        let is_control = dcid(contents).is_some_and(|id| Cid(*id).kind() == Some(CidKind::Gateway));
        let needs_probe = match is_control {
            true => hop.request_probe(self.clock()),
            false => hop.touch(self.clock(), contents.len()),
        };
        if needs_probe {
            self.wake.notify_one();
        }
        self.count_cross_zone(hop, contents.len());
    }

    #[inline]
    pub(super) fn count_sent(&self, hop: &NextHop, datagrams: u64, bytes: usize) {
        self.metrics.sent_datagrams.inc_by(datagrams);
        self.metrics.sent_bytes.inc_by(bytes as u64);
        if hop.is_direct() {
            self.metrics.direct_datagrams.inc_by(datagrams);
        }
    }

    #[inline]
    pub(super) fn count_cross_zone(&self, hop: &NextHop, bytes: usize) {
        if hop.is_far.load(Ordering::Relaxed) {
            self.metrics.cross_zone_bytes.inc_by(bytes as u64);
        }
    }

    /// Sends a batch in as many calls as needed. Returns `false` if part of it was dropped. A full
    /// socket after the first call drops the rest, because a retry would resend the beginning.
    pub(super) fn send_batch(
        &self,
        transmit: &Transmit<'_>,
        to: SocketAddr,
        size: usize,
    ) -> io::Result<bool> {
        let bytes_per_call = datagrams_per_call(size) * size;
        if transmit.contents.len() > bytes_per_call {
            self.metrics.send_split.inc();
        }
        for (call, contents) in transmit.contents.chunks(bytes_per_call).enumerate() {
            let segment_size = (contents.len() > size).then_some(size);
            let part = Transmit {
                destination: to,
                ecn: transmit.ecn,
                contents,
                segment_size,
                src_ip: None,
            };
            match self.io.send(|socket| self.state.send(socket.into(), &part)) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.metrics.send_would_block.inc();
                    return if call == 0 { Err(error) } else { Ok(false) };
                }
                Err(error) => {
                    tracing::debug!(%error, %to, "send failed");
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Receives into a number of buffers that adapts to the previous call.
    ///
    /// A short batch means that the socket is drained, so tokio's readiness is cleared. This saves
    /// an empty system call before connections see their packets. No wakeup is lost, because tokio
    /// keeps the readiness if another event arrived during the call.
    fn receive(&self, bufs: &mut [IoSliceMut<'_>], meta: &mut [RecvMeta]) -> io::Result<usize> {
        let most = bufs.len().min(meta.len()).min(BATCH_SIZE);
        let offered = self.slots.load(Ordering::Relaxed).min(most);
        let mut short = None;
        let result = self.io.receive(|socket| {
            let count =
                self.state.recv(socket.into(), &mut bufs[..offered], &mut meta[..offered])?;
            self.slots.store((count * 2).max(MIN_RECEIVE_SLOTS), Ordering::Relaxed);
            if count < offered {
                short = Some(count);
                return Err(io::ErrorKind::WouldBlock.into());
            }
            Ok(count)
        });
        short.map_or(result, Ok)
    }

    /// Reduces `batch` to the packets for quinn. Setting `meta.len` to 0 makes quinn skip it.
    #[inline]
    fn filter_batch(
        &self,
        table: &NextHopTable,
        meta: &mut RecvMeta,
        batch: &mut [u8],
        clock: u64,
    ) {
        let Some(hop) = table.source(&normalize_source(meta.addr)) else {
            self.metrics.foreign_source.inc_by(meta.len.div_ceil(meta.stride.max(1)) as u64);
            meta.len = 0;
            return;
        };
        if !hop.is_direct() {
            self.gateway_silence.on_packet(clock);
        }
        self.silence.on_packet(clock);
        let len = meta.len.min(batch.len());
        meta.len = take_probes(&mut batch[..len], meta.stride, |bytes| {
            if !self.on_probe(table, hop, bytes, meta.dst_ip) {
                self.metrics.probes_refused.inc();
            }
        });
        if meta.len > 0 {
            self.metrics.received_datagrams.inc_by(meta.len.div_ceil(meta.stride.max(1)) as u64);
            self.metrics.received_bytes.inc_by(meta.len as u64);
            self.count_cross_zone(hop, meta.len);
            if hop.is_direct() {
                hop.record_arrival(clock);
            }
        }
        meta.addr = virtual_addr();
        meta.dst_ip = None;
    }
}

/// The number of datagrams of `size` bytes that fit in one send, at least one.
#[inline]
pub(super) fn datagrams_per_call(size: usize) -> usize {
    (MAX_BATCH / size.max(1)).max(1)
}

/// Passes each probe and probe reply in `batch` to `take` and compacts the rest. Returns the
/// remaining length.
///
/// GRO merges datagrams of one flow by length (`stride`), regardless of content. A probe may
/// therefore be the tail of a batch of packets, and probe-sized packets may be mixed with probes.
#[inline]
fn take_probes(batch: &mut [u8], stride: usize, mut take: impl FnMut(&[u8; PROBE_LEN])) -> usize {
    let len = batch.len();
    let stride = stride.max(1);
    let tail = len.saturating_sub(1) / stride * stride;
    if stride != PROBE_LEN {
        return match probe(&batch[tail..]) {
            Some(probe) => {
                take(probe);
                tail
            }
            None => len,
        };
    }
    let mut kept = 0;
    for at in (0..len).step_by(stride) {
        let end = (at + stride).min(len);
        if let Some(probe) = probe(&batch[at..end]) {
            take(probe);
        } else {
            if kept < at {
                batch.copy_within(at..end, kept);
            }
            kept += end - at;
        }
    }
    kept
}

#[inline]
fn probe(datagram: &[u8]) -> Option<&[u8; PROBE_LEN]> {
    let probe: &[u8; PROBE_LEN] = datagram.try_into().ok()?;
    (DatagramKind::classify(probe[0]) == DatagramKind::Probe).then_some(probe)
}

/// Waits for send buffer space on behalf of one connection.
struct WritablePoller {
    socket: Arc<Inner>,
    waiting: WritableWaiter,
}

impl UdpPoller for WritablePoller {
    fn poll_writable(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.socket.io.poll_writable(cx, &mut this.waiting).map(Ok)
    }
}

impl fmt::Debug for WritablePoller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WritablePoller")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_clamp_keeps_batches_below_64_kib() {
        assert_eq!([1200, 1452, 8900, 70_000, 0].map(datagrams_per_call), [54, 44, 7, 1, 65_000]);
    }

    fn datagram(is_probe: bool, len: usize, tag: u8) -> Vec<u8> {
        let mut bytes = vec![tag; len];
        bytes[0] = if is_probe { 0x02 } else { 0x40 };
        bytes
    }

    proptest! {
        /// Generates what GRO can coalesce: datagrams of equal length, and a last one that may be
        /// shorter.
        #[test]
        fn probes_are_extracted_and_packets_stay_intact(
            stride in prop_oneof![Just(PROBE_LEN), 41usize..200],
            kinds in proptest::collection::vec(any::<bool>(), 0..12),
            tail in proptest::option::of((any::<bool>(), 0usize..200)),
        ) {
            let mut all: Vec<Vec<u8>> = vec![];
            for (tag, probe) in (0u8..).zip(&kinds) {
                all.push(datagram(*probe && stride == PROBE_LEN, stride, tag));
            }
            if let Some((probe, shorter)) = tail && shorter < stride {
                let probe = probe && stride > PROBE_LEN;
                all.push(datagram(probe, if probe { PROBE_LEN } else { shorter.max(1) }, 200));
            }
            let (probes, packets): (Vec<_>, Vec<_>) =
                all.iter().cloned().partition(|d| d[0] == 0x02);
            let mut batch = all.concat();
            let mut taken = vec![];
            let left = take_probes(&mut batch, stride, |probe| taken.push(probe.to_vec()));
            prop_assert_eq!(taken, probes);
            let kept: Vec<Vec<u8>> = batch[..left].chunks(stride).map(<[u8]>::to_vec).collect();
            prop_assert_eq!(kept, packets);
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(
            mut batch in proptest::collection::vec(any::<u8>(), 0..300), stride in 0usize..300
        ) {
            let left = take_probes(&mut batch, stride, |_| ());
            prop_assert!(left <= batch.len());
        }
    }
}
