//! Delay, loss and rate settings of one direction.

use std::num::NonZeroU64;
use std::time::Duration;

/// A direction of a relay or link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Direction {
    /// From the clients to the target, or from the first namespace to the second.
    Forward,
    /// The opposite direction.
    Back,
}

/// The impairments of one direction, applied in this order: cut, blocked UDP, MTU, loss,
/// bottleneck, delay.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Impairment {
    /// One-way delay, added after the bottleneck.
    pub delay: Duration,
    /// Maximum extra delay, uniformly distributed. It can reorder datagrams.
    pub jitter: Duration,
    /// The share of datagrams lost at random: 0 none, 1 all.
    pub loss: f64,
    /// The mean number of consecutive losses (Gilbert model). 1 makes losses independent.
    pub burst: f64,
    /// The share of packets that are held back by `reorder_delay`.
    pub reorder: f64,
    /// The extra delay of those packets.
    pub reorder_delay: Duration,
    /// The largest IP packet in bytes. Larger ones are dropped without an ICMP error.
    pub mtu: Option<u16>,
    /// Drops UDP and passes other protocols.
    pub block_udp: bool,
    /// The bottleneck rate in bits per second, including 28 header bytes per datagram. `None` means
    /// unlimited.
    pub rate: Option<NonZeroU64>,
    /// The size of the bottleneck's queue in bytes. Datagrams that do not fit are dropped. Ignored
    /// without a rate.
    pub queue: u64,
    /// Drops everything, including datagrams in flight when they become due.
    pub cut: bool,
}

impl Impairment {
    /// No impairment at all; the queue is 4 MiB if a rate is set later.
    pub const CLEAR: Self = Self {
        delay: Duration::ZERO,
        jitter: Duration::ZERO,
        loss: 0.0,
        burst: 1.0,
        reorder: 0.0,
        reorder_delay: Duration::from_millis(1),
        mtu: None,
        block_udp: false,
        rate: None,
        queue: 4 << 20,
        cut: false,
    };

    /// Nothing gets through.
    pub const CUT: Self = Self { cut: true, ..Self::CLEAR };

    /// Sets the one-way delay.
    #[must_use]
    pub const fn with_delay(mut self, delay: Duration) -> Self {
        self.delay = delay;
        self
    }

    /// Sets the maximum extra delay.
    #[must_use]
    pub const fn with_jitter(mut self, jitter: Duration) -> Self {
        self.jitter = jitter;
        self
    }

    /// Sets the random loss, as a fraction from 0 to 1.
    #[must_use]
    pub const fn with_loss(mut self, loss: f64) -> Self {
        self.loss = loss;
        self
    }

    /// Sets a bottleneck of `rate` bits per second with a queue of `queue` bytes.
    #[must_use]
    pub const fn with_rate(mut self, rate: NonZeroU64, queue: u64) -> Self {
        self.rate = Some(rate);
        self.queue = queue;
        self
    }
}

impl Default for Impairment {
    fn default() -> Self {
        Self::CLEAR
    }
}
