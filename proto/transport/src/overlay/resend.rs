//! Sends the latest small packets again after a failover, or with a loss probe.
//!
//! QUIC needs a round trip on the new path to learn which packets were lost on the old one. A
//! second copy of each saves that round trip, and the peer discards those that it already has.

use super::Inner;
use super::next_hop::NextHop;
use crate::redundancy::ResendMark;
use causeway_wire::Cid;
use quinn_udp::{EcnCodepoint, Transmit};
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::{MutexGuard, PoisonError};
use std::time::Instant;

/// The memory limit of all kept transmits. The oldest are dropped first.
const MAX_KEPT_BYTES: usize = 512 << 10;

/// A transmit that may be sent again.
struct KeptTransmit {
    destination: Cid,
    ecn: Option<EcnCodepoint>,
    datagram_size: usize,
    contents: Box<[u8]>,
    sent: Instant,
    expires: Instant,
}

impl KeptTransmit {
    fn memory(&self) -> usize {
        size_of::<Self>() + self.contents.len()
    }
}

/// The kept transmits, oldest first.
#[derive(Default)]
pub(super) struct KeptTransmits {
    queue: VecDeque<KeptTransmit>,
    memory: usize,
}

impl KeptTransmits {
    fn push(&mut self, transmit: KeptTransmit) {
        self.memory += transmit.memory();
        self.queue.push_back(transmit);
        while self.memory > MAX_KEPT_BYTES
            && let Some(oldest) = self.queue.pop_front()
        {
            self.memory -= oldest.memory();
        }
    }

    /// Drops the oldest transmits if they have expired at `now`.
    pub(super) fn expire(&mut self, now: Instant) {
        while let Some(oldest) = self.queue.pop_front_if(|oldest| oldest.expires <= now) {
            self.memory -= oldest.memory();
        }
        if self.queue.is_empty() {
            self.queue.shrink_to_fit();
        }
    }
}

impl Inner {
    /// Keeps the marked part of `transmit`, whose datagrams have `datagram_size` bytes.
    pub(super) fn keep(
        &self,
        transmit: &Transmit<'_>,
        destination: Cid,
        datagram_size: usize,
        ResendMark { bytes, sent, expires }: ResendMark,
    ) {
        let marked = usize::try_from(bytes).map(|bytes| bytes.next_multiple_of(datagram_size));
        let length = transmit.contents.len().min(marked.unwrap_or(usize::MAX));
        let ecn = transmit.ecn;
        let contents = transmit.contents[..length].into();
        let kept = KeptTransmit { destination, ecn, datagram_size, contents, sent, expires };
        self.kept().push(kept);
    }

    /// Repeats the transmits from the times `sent`, like TCP's tail loss probe (RFC 8985). quinn's
    /// probes carry no stream data, so the repair would take another round trip.
    pub(super) fn repeat_overdue(
        &self,
        id: Cid,
        sent: &RangeInclusive<Instant>,
        hop: &NextHop,
        dscp: u8,
    ) {
        let all = self.kept();
        for kept in &all.queue {
            if kept.destination != id || !sent.contains(&kept.sent) {
                continue;
            }
            let KeptTransmit { ecn, datagram_size, contents, .. } = kept;
            let copy = Transmit {
                destination: hop.addr,
                ecn: *ecn,
                contents,
                segment_size: None,
                src_ip: None,
            };
            if self.redundancy.try_take(contents.len(), Instant::now())
                && let Ok(true) = self.send_to_hop(&copy, hop, *datagram_size, dscp)
            {
                let datagrams = contents.len().div_ceil(*datagram_size) as u64;
                self.count_sent(hop, datagrams, contents.len());
            }
        }
    }

    /// Sends the kept transmits again, and reports the failover. They stay kept, because a gateway
    /// may report a failover before this sidecar has noticed that its own next hop is dead.
    pub(super) fn on_failover(&self) {
        let now = Instant::now();
        let table = self.table.load();
        for kept in self.kept().queue.iter().filter(|kept| now < kept.expires) {
            let Some(hop) = table.select_hop(&kept.destination) else { continue };
            let contents = &kept.contents[..];
            let size = kept.datagram_size;
            let datagrams = contents.len().div_ceil(size) as u64;
            if !self.redundancy.try_take(contents.len(), now) {
                self.metrics.redundancy_skipped.inc_by(datagrams);
                continue;
            }
            let destination = hop.addr;
            let ecn = kept.ecn;
            let copy = Transmit { destination, ecn, contents, segment_size: None, src_ip: None };
            self.count_cross_zone(hop, contents.len());
            let is_sent = match &hop.tunnel {
                Some(tunnel) => tunnel.send(contents, size),
                None => self.send_batch(&copy, destination, size).unwrap_or(false),
            };
            if is_sent {
                self.metrics.failover_copies.inc_by(datagrams);
            }
        }
        self.failovers.send_replace(());
    }

    pub(super) fn kept(&self) -> MutexGuard<'_, KeptTransmits> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn kept_transmits_are_bounded_and_expire() {
        let mut kept = KeptTransmits::default();
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        for millis in 1..=100 {
            kept.push(KeptTransmit {
                destination: Cid(Default::default()),
                ecn: None,
                datagram_size: 1000,
                contents: vec![0; 10_000].into(),
                sent: start,
                expires: at(millis),
            });
        }
        assert_eq!((kept.queue.len(), kept.queue[0].expires), (52, at(49)));
        kept.expire(at(90));
        assert_eq!(kept.queue.len(), 10);
        kept.expire(at(100));
        assert_eq!((kept.memory, kept.queue.capacity()), (0, 0));
    }
}
