//! One direction as a pure state machine: it takes datagrams and the time, and returns the
//! datagrams that are due. It uses no socket or clock, so it is tested in virtual time.

use crate::Impairment;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::time::{Duration, Instant};

/// Bytes of IPv4 and UDP headers, which count against a real bottleneck too.
const HEADERS: u64 = 28;

/// A direction with this many bytes in flight takes no more, whatever the settings: 2 s at 1
/// Gbit/s.
const MAX_IN_FLIGHT: u64 = 256 << 20;

/// Datagram counts of one direction since the relay started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    /// Received, including those that were dropped later.
    pub received: u64,
    /// Forwarded to the destination.
    pub forwarded: u64,
    /// Lost at random.
    pub lost: u64,
    /// Dropped because the bottleneck's queue was full, or 256 MiB were in flight.
    pub queue_dropped: u64,
    /// Dropped because the direction was cut.
    pub cut: u64,
    /// Dropped because UDP was blocked or the packet exceeded the MTU.
    pub filtered: u64,
    /// Dropped because the send failed, the flow was evicted, or the flow table was full.
    pub failed: u64,
}

/// A datagram and the flow that it belongs to.
#[derive(Debug)]
pub(crate) struct Packet {
    /// The sender's flow number in `Flows`.
    pub(crate) flow: u64,
    /// The payload.
    pub(crate) data: Box<[u8]>,
}

/// What a pipe holds until it is due: one packet, or several that are delivered together.
pub(crate) trait Delayed {
    /// Its size in bytes.
    fn size(&self) -> u64;

    /// The number of packets.
    fn packets(&self) -> u64;
}

impl Delayed for Packet {
    fn size(&self) -> u64 {
        self.data.len() as u64
    }

    fn packets(&self) -> u64 {
        1
    }
}

/// The protocol in an IP packet, as far as impairments distinguish it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IpProtocol {
    Udp,
    Other,
}

/// A packet in flight. The order is reversed, so that `BinaryHeap` pops the earliest first.
#[derive(Debug)]
struct Due<T> {
    at: Instant,
    sequence: u64,
    packet: T,
}

impl<T> Ord for Due<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.sequence).cmp(&(self.at, self.sequence))
    }
}

impl<T> PartialOrd for Due<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> PartialEq for Due<T> {
    fn eq(&self, other: &Self) -> bool {
        self.sequence == other.sequence
    }
}

impl<T> Eq for Due<T> {}

/// One direction.
#[derive(Debug)]
pub(crate) struct Pipe<T = Packet> {
    impairment: Impairment,
    random: StdRng,
    /// Whether the previous packet was lost at random.
    in_burst: bool,
    /// When the bottleneck finishes sending its queue.
    busy_until: Option<Instant>,
    heap: BinaryHeap<Due<T>>,
    in_flight: u64,
    sequence: u64,
    counters: Counters,
}

impl<T: Delayed> Pipe<T> {
    pub(crate) fn new(impairment: Impairment, seed: u64) -> Self {
        Self {
            impairment,
            random: StdRng::seed_from_u64(seed),
            in_burst: false,
            busy_until: None,
            heap: BinaryHeap::new(),
            in_flight: 0,
            sequence: 0,
            counters: Counters::default(),
        }
    }

    pub(crate) fn impairment(&self) -> Impairment {
        self.impairment
    }

    /// Replaces the settings. Datagrams in flight keep their due times, and only a cut affects
    /// them.
    pub(crate) fn set(&mut self, impairment: Impairment) {
        self.impairment = impairment;
    }

    pub(crate) fn counters(&self) -> Counters {
        self.counters
    }

    /// Applies the impairments to an IP packet of `size` bytes that arrived at `now`. Returns when
    /// it is due, or `None` if it is dropped.
    pub(crate) fn admit(
        &mut self,
        now: Instant,
        size: u64,
        protocol: IpProtocol,
    ) -> Option<Instant> {
        self.counters.received += 1;
        // Draw for every packet, so that the result for the n-th does not depend on earlier
        // settings.
        let [loss, jitter, reorder] = self.random.random::<[f64; 3]>();
        let Impairment { mtu, block_udp, cut, .. } = self.impairment;
        self.in_burst = loss < self.loss_probability();
        if cut {
            self.counters.cut += 1;
        } else if (block_udp && protocol == IpProtocol::Udp)
            || mtu.is_some_and(|mtu| size > mtu.into())
        {
            self.counters.filtered += 1;
        } else if self.in_burst {
            self.counters.lost += 1;
        } else if self.in_flight < MAX_IN_FLIGHT
            && let Some(departure) = self.pass_bottleneck(now, size)
        {
            let is_held = reorder < self.impairment.reorder;
            let held = if is_held { self.impairment.reorder_delay } else { Duration::ZERO };
            return Some(
                departure + self.impairment.delay + self.impairment.jitter.mul_f64(jitter) + held,
            );
        } else {
            self.counters.queue_dropped += 1;
        }
        None
    }

    /// The probability that the next packet is lost, such that the long-run share is `loss`.
    fn loss_probability(&self) -> f64 {
        let Impairment { loss, burst, .. } = self.impairment;
        if burst <= 1.0 || loss <= 0.0 || loss >= 1.0 {
            loss
        } else if self.in_burst {
            1.0 - 1.0 / burst
        } else {
            loss / (burst * (1.0 - loss))
        }
    }

    /// Holds admitted packets until `at`.
    pub(crate) fn schedule(&mut self, at: Instant, packet: T) {
        self.in_flight += packet.size();
        self.sequence += 1;
        self.heap.push(Due { at, sequence: self.sequence, packet });
    }

    /// Queues `size` bytes at the bottleneck and returns their departure time, or `None` if they do
    /// not fit.
    fn pass_bottleneck(&mut self, now: Instant, size: u64) -> Option<Instant> {
        let Some(rate) = self.impairment.rate else { return Some(now) };
        let start = self.busy_until.map_or(now, |busy| busy.max(now));
        let waiting = (start - now).as_nanos() * u128::from(rate.get()) / 8_000_000_000;
        if waiting + u128::from(size) > u128::from(self.impairment.queue) {
            return None;
        }
        let nanos = u128::from(size) * 8_000_000_000 / u128::from(rate.get());
        let departure = start + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX >> 8));
        self.busy_until = Some(departure);
        Some(departure)
    }

    /// The next datagram that is due at `now`. It counts as forwarded unless `send_failed` is
    /// called for it.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<T> {
        while self.heap.peek().is_some_and(|due| due.at <= now) {
            let packet = self.heap.pop()?.packet;
            self.in_flight -= packet.size();
            if self.impairment.cut {
                self.counters.cut += packet.packets();
                continue;
            }
            self.counters.forwarded += packet.packets();
            return Some(packet);
        }
        None
    }

    /// When the next datagram in flight is due.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.heap.peek().map(|due| due.at)
    }

    /// Records that `count` datagrams from `poll` could not be sent.
    pub(crate) fn send_failed(&mut self, count: u64) {
        self.counters.forwarded -= count;
        self.counters.failed += count;
    }

    /// Records `count` received datagrams for which no flow could be created.
    pub(crate) fn no_flow(&mut self, count: u64) {
        self.counters.received += count;
        self.counters.failed += count;
    }
}

impl Pipe {
    /// Takes a datagram that arrived at `now`.
    pub(crate) fn offer(&mut self, now: Instant, packet: Packet) {
        if let Some(at) = self.admit(now, packet.size() + HEADERS, IpProtocol::Udp) {
            self.schedule(at, packet);
        }
    }
}

#[cfg(test)]
mod tests;
