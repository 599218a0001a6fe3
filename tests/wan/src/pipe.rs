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

/// Maximum bytes in flight per direction, regardless of the settings: 2 s at 1 Gbit/s.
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

/// A packet in flight. The order is reversed, so that `BinaryHeap` pops the earliest first.
#[derive(Debug)]
struct Due {
    at: Instant,
    sequence: u64,
    packet: Packet,
}

impl Ord for Due {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.sequence).cmp(&(self.at, self.sequence))
    }
}

impl PartialOrd for Due {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Due {
    fn eq(&self, other: &Self) -> bool {
        self.sequence == other.sequence
    }
}

impl Eq for Due {}

/// One direction.
#[derive(Debug)]
pub(crate) struct Pipe {
    impairment: Impairment,
    random: StdRng,
    /// When the bottleneck finishes sending its queue.
    busy_until: Option<Instant>,
    heap: BinaryHeap<Due>,
    in_flight: u64,
    sequence: u64,
    counters: Counters,
}

impl Pipe {
    pub(crate) fn new(impairment: Impairment, seed: u64) -> Self {
        Self {
            impairment,
            random: StdRng::seed_from_u64(seed),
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

    /// Takes a datagram that arrived at `now`.
    pub(crate) fn offer(&mut self, now: Instant, packet: Packet) {
        self.counters.received += 1;
        // Draw for every datagram, so that the result for the n-th does not depend on earlier
        // settings.
        let (loss, jitter) = (self.random.random::<f64>(), self.random.random::<f64>());
        let size = packet.data.len() as u64;
        if self.impairment.cut {
            self.counters.cut += 1;
        } else if loss < self.impairment.loss {
            self.counters.lost += 1;
        } else if self.in_flight + size > MAX_IN_FLIGHT {
            self.counters.queue_dropped += 1;
        } else if let Some(departure) = self.pass_bottleneck(now, size + HEADERS) {
            let at = departure + self.impairment.delay + self.impairment.jitter.mul_f64(jitter);
            self.in_flight += size;
            self.sequence += 1;
            self.heap.push(Due { at, sequence: self.sequence, packet });
        } else {
            self.counters.queue_dropped += 1;
        }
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
    pub(crate) fn poll(&mut self, now: Instant) -> Option<Packet> {
        while self.heap.peek().is_some_and(|due| due.at <= now) {
            let packet = self.heap.pop()?.packet;
            self.in_flight -= packet.data.len() as u64;
            if self.impairment.cut {
                self.counters.cut += 1;
                continue;
            }
            self.counters.forwarded += 1;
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

#[cfg(test)]
mod tests;
