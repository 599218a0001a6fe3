//! Forwarder counters: packets in, packets out and drops by reason.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::MetricType;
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

/// Counters of one thread, or of the gateway's own transit traffic. A thread updates its counters
/// once per batch; any thread may read them.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct ForwarderCounters {
    /// Packets received.
    pub packets_in: AtomicU64,
    /// Bytes received.
    pub bytes_in: AtomicU64,
    /// Packets forwarded.
    pub packets_out: AtomicU64,
    /// Socket messages sent. With GSO, one message holds several packets.
    pub messages_out: AtomicU64,
    /// Packets for the gateway itself.
    pub own: AtomicU64,
    /// Packets wrapped in an envelope here and passed to a socket.
    pub wrapped: AtomicU64,
    /// Envelopes relayed to another cluster.
    pub relayed: AtomicU64,
    /// Probes answered.
    pub probes_answered: AtomicU64,
    /// Probes sent.
    pub probes_sent: AtomicU64,
    /// Packets dropped, by reason.
    pub drops: [AtomicU64; DROP_REASON_COUNT],
}

/// Counts accumulated during one batch.
#[derive(Debug, Default)]
pub(super) struct BatchCounters {
    pub(super) packets_in: u64,
    pub(super) bytes_in: u64,
    pub(super) packets_out: u64,
    pub(super) messages_out: u64,
    pub(super) own: u64,
    pub(super) wrapped: u64,
    pub(super) relayed: u64,
    pub(super) probes_answered: u64,
    pub(super) probes_sent: u64,
    drops: [u64; DROP_REASON_COUNT],
}

impl BatchCounters {
    pub(super) fn record_drop(&mut self, reason: DropReason, packets: u64) {
        self.drops[reason as usize] += packets;
    }

    /// Adds all counts to `counters` and resets them.
    pub(super) fn flush_to(&mut self, counters: &ForwarderCounters) {
        let pairs = [
            (&counters.packets_in, &mut self.packets_in),
            (&counters.bytes_in, &mut self.bytes_in),
            (&counters.packets_out, &mut self.packets_out),
            (&counters.messages_out, &mut self.messages_out),
            (&counters.own, &mut self.own),
            (&counters.wrapped, &mut self.wrapped),
            (&counters.relayed, &mut self.relayed),
            (&counters.probes_answered, &mut self.probes_answered),
            (&counters.probes_sent, &mut self.probes_sent),
        ];
        for (shared, local) in pairs.into_iter().chain(counters.drops.iter().zip(&mut self.drops)) {
            if *local > 0 {
                shared.fetch_add(std::mem::take(local), Relaxed);
            }
        }
    }
}

/// A snapshot of the counters, summed over all threads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForwarderTotals {
    /// Packets received.
    pub packets_in: u64,
    /// Bytes received.
    pub bytes_in: u64,
    /// Packets forwarded.
    pub packets_out: u64,
    /// Socket messages sent. With GSO, one message holds several packets.
    pub messages_out: u64,
    /// Packets for the gateway itself.
    pub own: u64,
    /// Packets wrapped in an envelope here and passed to a socket.
    pub wrapped: u64,
    /// Envelopes relayed to another cluster.
    pub relayed: u64,
    /// Probes answered.
    pub probes_answered: u64,
    /// Probes sent.
    pub probes_sent: u64,
    /// Packets dropped, by reason, in the order of [`DropReason::ALL`].
    pub drops: [u64; DROP_REASON_COUNT],
}

impl ForwarderTotals {
    /// Sums the counters of `threads`.
    pub fn sum<'a>(threads: impl IntoIterator<Item = &'a ForwarderCounters>) -> Self {
        let mut sum = Self::default();
        for c in threads {
            sum.packets_in += c.packets_in.load(Relaxed);
            sum.bytes_in += c.bytes_in.load(Relaxed);
            sum.packets_out += c.packets_out.load(Relaxed);
            sum.messages_out += c.messages_out.load(Relaxed);
            sum.own += c.own.load(Relaxed);
            sum.wrapped += c.wrapped.load(Relaxed);
            sum.relayed += c.relayed.load(Relaxed);
            sum.probes_answered += c.probes_answered.load(Relaxed);
            sum.probes_sent += c.probes_sent.load(Relaxed);
            for (sum, drops) in sum.drops.iter_mut().zip(&c.drops) {
                *sum += drops.load(Relaxed);
            }
        }
        sum
    }

    /// The number of packets dropped for `reason`.
    pub fn dropped(&self, reason: DropReason) -> u64 {
        self.drops[reason as usize]
    }
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct DropReasonLabel {
    reason: &'static str,
}

/// Exports the counters as metrics. They are read at scrape time, which keeps metrics off the
/// packet path.
#[derive(Debug)]
pub struct ForwarderCollector(pub super::Forwarder);

impl prometheus_client::collector::Collector for ForwarderCollector {
    fn encode(
        &self,
        mut encoder: prometheus_client::encoding::DescriptorEncoder<'_>,
    ) -> Result<(), std::fmt::Error> {
        use prometheus_client::encoding::EncodeMetric;
        use prometheus_client::metrics::counter::ConstCounter;
        use prometheus_client::metrics::gauge::ConstGauge;
        let totals = self.0.totals();
        for (name, help, value) in [
            (
                "forwarder_packets_received",
                "Packets received on the overlay port",
                totals.packets_in,
            ),
            ("forwarder_bytes_received", "Bytes received on the overlay port", totals.bytes_in),
            ("forwarder_packets_forwarded", "Packets forwarded", totals.packets_out),
            (
                "forwarder_messages_sent",
                "Socket messages used to forward packets",
                totals.messages_out,
            ),
            ("forwarder_own_packets", "Packets for the gateway itself", totals.own),
            ("forwarder_transit_sent", "Packets sent through transit clusters", totals.wrapped),
            ("forwarder_transit_relayed", "Packets relayed between other clusters", totals.relayed),
            ("forwarder_probes_answered", "Probes answered", totals.probes_answered),
            ("forwarder_probes_sent", "Probes sent to other gateways", totals.probes_sent),
            ("forwarder_receive_errors", "Receive calls that failed", self.0.receive_errors()),
            (
                "forwarder_probes_missed",
                "Probes to known gateways that timed out",
                self.0.probes_missed(),
            ),
        ] {
            ConstCounter::new(value).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Counter,
            )?)?;
        }
        let mut family = encoder.encode_descriptor(
            "forwarder_packets_dropped",
            "Packets dropped, by reason",
            None,
            MetricType::Counter,
        )?;
        for &reason in DropReason::ALL {
            let label = DropReasonLabel { reason: reason.reason() };
            ConstCounter::new(totals.dropped(reason)).encode(family.encode_family(&label)?)?;
        }
        let admitted = i64::try_from(self.0.admitted_workloads()).unwrap_or(i64::MAX);
        ConstGauge::new(admitted).encode(encoder.encode_descriptor(
            "forwarder_workloads_admitted",
            "Workloads whose source address is admitted",
            None,
            MetricType::Gauge,
        )?)
    }
}
