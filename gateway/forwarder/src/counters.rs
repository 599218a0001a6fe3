//! Forwarder counters: packets in, packets out and drops by reason.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// Why a packet was not forwarded.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[repr(usize)]
        pub enum DropReason {
            $($(#[$doc])* $name,)*
        }

        impl DropReason {
            /// All reasons.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The stable metric label value.
            pub const fn reason(self) -> &'static str {
                match self { $(Self::$name => $text),* }
            }
        }
    };
}

reasons! {
    /// The source address was not admitted by a probe, and the packet is not for this gateway.
    UnknownSource = "unknown-source",
    /// Not a QUIC packet with a mesh connection ID.
    Malformed = "malformed",
    /// The cluster in the connection ID is not linked.
    UnknownCluster = "unknown-cluster",
    /// No live workload in this cluster has this ID.
    UnknownWorkload = "unknown-workload",
    /// No service in this cluster has this handle.
    UnknownService = "unknown-service",
    /// The cluster has no such gateway.
    UnknownGateway = "unknown-gateway",
    /// The source connection ID does not match the workload or cluster that owns the source
    /// address.
    ForeignSourceId = "foreign-source-id",
    /// The service is not exported to the source cluster.
    NotExported = "not-exported",
    /// The service has no healthy endpoint.
    NoEndpoint = "no-endpoint",
    /// The packet came from another cluster and is not for this one, exceeded its hop limit, or
    /// would be sent back to where it came from.
    Loop = "loop",
    /// The envelope came from a source or link without transit enabled.
    NoTransit = "no-transit",
    /// The envelope's origin is not reachable through the link it arrived on.
    ForeignOrigin = "foreign-origin",
    /// The source exceeded its packet rate limit.
    RateLimit = "rate-limit",
    /// The source exceeded its handshake rate limit.
    HandshakeLimit = "handshake-limit",
    /// No gateway of the destination cluster or of a transit cluster responds.
    NoPath = "no-path",
    /// The socket send failed.
    SendFailed = "send-failed",
    /// The gateway's own queue is full.
    QueueFull = "queue-full",
    /// The probe is malformed, has an unknown sender or has an invalid tag.
    BadProbe = "bad-probe",
    /// The forwarding tables are not loaded yet.
    NotReady = "not-ready",
}

pub(super) const DROP_REASON_COUNT: usize = DropReason::ALL.len();

/// The forwarder's counters, each of type `T`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForwarderCounters<T> {
    /// Packets received.
    pub packets_in: T,
    /// Bytes received.
    pub bytes_in: T,
    /// Packets forwarded.
    pub packets_out: T,
    /// Socket messages sent. With GSO, one message holds several packets.
    pub messages_out: T,
    /// Packets for the gateway itself.
    pub own: T,
    /// Packets wrapped in an envelope here and passed to a socket.
    pub wrapped: T,
    /// Envelopes relayed to another cluster.
    pub relayed: T,
    /// Probes answered.
    pub probes_answered: T,
    /// Probes sent.
    pub probes_sent: T,
    /// Packets dropped, by reason, in the order of [`DropReason::ALL`].
    pub drops: [T; DROP_REASON_COUNT],
}

/// A snapshot of the counters, summed over all threads.
pub type ForwarderTotals = ForwarderCounters<u64>;

/// Counts accumulated during one batch.
pub(super) type BatchCounters = ForwarderCounters<u64>;

/// Counters of one thread, or of the gateway's own transit traffic, in cache lines of their own. A
/// thread updates them once per batch; any thread may read them.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct SharedCounters(ForwarderCounters<AtomicU64>);

impl ForwarderCounters<u64> {
    /// The number of packets dropped for `reason`.
    pub fn dropped(&self, reason: DropReason) -> u64 {
        self.drops[reason as usize]
    }

    pub(super) fn record_drop(&mut self, reason: DropReason, packets: u64) {
        self.drops[reason as usize] += packets;
    }

    /// Adds all counts to `counters` and resets them.
    pub(super) fn flush_to(&mut self, counters: &SharedCounters) {
        for (shared, local) in self.pair_with(counters) {
            if *local > 0 {
                shared.fetch_add(std::mem::take(local), Relaxed);
            }
        }
    }

    /// Sums the counters of `threads`.
    pub(super) fn sum<'a>(threads: impl IntoIterator<Item = &'a SharedCounters>) -> Self {
        let mut sum = Self::default();
        for counters in threads {
            sum.pair_with(counters).for_each(|(shared, sum)| *sum += shared.load(Relaxed));
        }
        sum
    }

    /// Each shared counter with the local one of the same name.
    fn pair_with<'a>(
        &'a mut self,
        SharedCounters(shared): &'a SharedCounters,
    ) -> impl Iterator<Item = (&'a AtomicU64, &'a mut u64)> {
        let pairs = [
            (&shared.packets_in, &mut self.packets_in),
            (&shared.bytes_in, &mut self.bytes_in),
            (&shared.packets_out, &mut self.packets_out),
            (&shared.messages_out, &mut self.messages_out),
            (&shared.own, &mut self.own),
            (&shared.wrapped, &mut self.wrapped),
            (&shared.relayed, &mut self.relayed),
            (&shared.probes_answered, &mut self.probes_answered),
            (&shared.probes_sent, &mut self.probes_sent),
        ];
        pairs.into_iter().chain(shared.drops.iter().zip(&mut self.drops))
    }
}
