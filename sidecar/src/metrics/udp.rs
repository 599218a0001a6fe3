//! UDP flow metrics.

use super::SingleLabelFamily;
use super::direction::TrafficDirection;
use causeway_runtime::metric_set;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident = $word:literal,)*) => {
        /// Why a payload was dropped.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum UdpDropReason {
            $($(#[$doc])* $name,)*
        }

        impl UdpDropReason {
            const ALL: &[Self] = &[$(Self::$name),*];

            /// The stable label value for metrics.
            pub(crate) fn as_str(self) -> &'static str {
                match self { $(Self::$name => $word),* }
            }
        }
    };
}

reasons! {
    /// The flow id is unknown because the flow has ended.
    FlowUnknown = "flow-unknown",
    /// The flow's queue, or the budget of all queues, is full.
    QueueFull = "queue-full",
    /// The QUIC send buffer was full and dropped its oldest datagrams.
    SendBuffer = "send-buffer",
    /// The socket buffer toward the application is full.
    SocketFull = "socket-full",
    /// The send to the application failed: the payload is too long for IPv4, or nothing is
    /// listening.
    SocketRefused = "socket-refused",
    /// The flow limit is reached.
    MaxFlows = "max-flows",
    /// The flow recently failed to open.
    FlowRefused = "flow-refused",
    /// The sidecar is draining and starts no new flows.
    Draining = "draining",
}

/// Cached UDP metric handles for one direction.
#[derive(Clone, Debug)]
pub(crate) struct UdpDirectionMetrics {
    flows: Counter,
    open: Gauge,
    datagrams: [Counter; 2],
    bytes: [Counter; 2],
    streamed: Counter,
    drops: Arc<[Counter]>,
}

impl UdpDirectionMetrics {
    pub(crate) fn dropped(&self, reason: UdpDropReason) {
        if let Some(counter) = self.drops.get(reason as usize) {
            counter.inc();
        }
    }
}

metric_set! {
    /// The families behind [`UdpMetrics`].
    struct UdpFamilies in "udp" {
        /// UDP flows started.
        flows: SingleLabelFamily<Counter>,
        /// Open UDP flows.
        flows_open: SingleLabelFamily<Gauge>,
        /// UDP payloads sent to the mesh.
        to_mesh_datagrams: SingleLabelFamily<Counter>,
        /// UDP payloads received from the mesh.
        from_mesh_datagrams: SingleLabelFamily<Counter>,
        /// UDP payload bytes sent to the mesh.
        to_mesh_bytes: SingleLabelFamily<Counter>,
        /// UDP payload bytes received from the mesh.
        from_mesh_bytes: SingleLabelFamily<Counter>,
        /// UDP payloads sent on a stream because they were too large or the flow was not yet
        /// accepted.
        streamed_datagrams: SingleLabelFamily<Counter>,
        /// Dropped UDP payloads, by reason.
        dropped_datagrams: Family<[(&'static str, &'static str); 2], Counter>,
    }
}

/// UDP flow metrics. Clones share their values.
#[derive(Clone, Debug)]
pub(crate) struct UdpMetrics {
    all: UdpFamilies,
    directions: [Arc<UdpDirectionMetrics>; 2],
}

impl Default for UdpMetrics {
    fn default() -> Self {
        let all = UdpFamilies::default();
        let directions = TrafficDirection::ALL.map(|direction| {
            let label = ("direction", direction.as_str());
            let of = |family: &SingleLabelFamily<Counter>| family.get_or_create_owned(&[label]);
            let drop = |reason: &UdpDropReason| {
                all.dropped_datagrams.get_or_create_owned(&[label, ("reason", reason.as_str())])
            };
            Arc::new(UdpDirectionMetrics {
                flows: of(&all.flows),
                open: all.flows_open.get_or_create_owned(&[label]),
                datagrams: [of(&all.to_mesh_datagrams), of(&all.from_mesh_datagrams)],
                bytes: [of(&all.to_mesh_bytes), of(&all.from_mesh_bytes)],
                streamed: of(&all.streamed_datagrams),
                drops: UdpDropReason::ALL.iter().map(drop).collect(),
            })
        });
        Self { all, directions }
    }
}

impl UdpMetrics {
    /// Registers the metrics under `udp_`.
    pub(crate) fn register(&self, registry: &mut Registry) {
        self.all.register(registry);
    }

    /// The metrics of `direction`.
    pub(crate) fn direction(&self, direction: TrafficDirection) -> &Arc<UdpDirectionMetrics> {
        &self.directions[direction as usize]
    }
}

/// The counters of one flow. The flow counts as open until this is dropped.
#[derive(Debug)]
pub(crate) struct FlowCounters {
    datagrams: [AtomicU64; 2],
    bytes: [AtomicU64; 2],
    dropped: AtomicU64,
    /// Bytes already reported to the access log entry.
    reported: [AtomicU64; 2],
    totals: Arc<UdpDirectionMetrics>,
}

impl FlowCounters {
    pub(crate) fn new(totals: &Arc<UdpDirectionMetrics>) -> Self {
        totals.flows.inc();
        totals.open.inc();
        let zeros = || [const { AtomicU64::new(0) }; 2];
        Self {
            datagrams: zeros(),
            bytes: zeros(),
            dropped: AtomicU64::new(0),
            reported: zeros(),
            totals: Arc::clone(totals),
        }
    }

    /// Counts a payload sent to the mesh.
    pub(crate) fn add_to_mesh(&self, bytes: usize) {
        self.count(0, bytes);
    }

    /// Counts a payload delivered to the application.
    pub(crate) fn add_from_mesh(&self, bytes: usize) {
        self.count(1, bytes);
    }

    fn count(&self, way: usize, bytes: usize) {
        self.datagrams[way].fetch_add(1, Relaxed);
        self.bytes[way].fetch_add(bytes as u64, Relaxed);
        self.totals.datagrams[way].inc();
        self.totals.bytes[way].inc_by(bytes as u64);
    }

    /// Counts a payload sent on the stream.
    pub(crate) fn streamed(&self) {
        self.totals.streamed.inc();
    }

    pub(crate) fn dropped(&self, reason: UdpDropReason) {
        self.dropped.fetch_add(1, Relaxed);
        self.totals.dropped(reason);
    }

    /// Whether any payload was received from the mesh.
    pub(crate) fn has_reply(&self) -> bool {
        self.datagrams[1].load(Relaxed) > 0
    }

    /// Payload counts: to the mesh, from the mesh, dropped.
    pub(crate) fn datagrams(&self) -> [u64; 3] {
        let [up, down] = &self.datagrams;
        [up, down, &self.dropped].map(|count| count.load(Relaxed))
    }

    /// The bytes to and from the mesh since the last call.
    pub(crate) fn take_unreported(&self) -> [usize; 2] {
        [0, 1].map(|way| {
            let now = self.bytes[way].load(Relaxed);
            let before = self.reported[way].swap(now, Relaxed);
            usize::try_from(now.saturating_sub(before)).unwrap_or(usize::MAX)
        })
    }
}

impl Drop for FlowCounters {
    fn drop(&mut self) {
        self.totals.open.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_runtime::Metrics;

    #[test]
    fn every_reason_has_a_counter_of_its_own() {
        let metrics = UdpMetrics::default();
        let all = Metrics::new();
        all.registry(|registry| metrics.register(registry));
        let counts = FlowCounters::new(metrics.direction(TrafficDirection::Outbound));
        for reason in UdpDropReason::ALL {
            counts.dropped(*reason);
        }
        counts.add_to_mesh(7);
        assert_eq!(counts.datagrams(), [1, 0, UdpDropReason::ALL.len() as u64]);
        assert!(!counts.has_reply());
        drop(counts);
        let text = all.encode();
        for reason in UdpDropReason::ALL {
            let word = reason.as_str();
            let line = format!(
                "udp_dropped_datagrams_total{{direction=\"outbound\",reason=\"{word}\"}} 1"
            );
            assert!(text.contains(&line), "{text}");
        }
        assert!(text.contains("udp_to_mesh_bytes_total{direction=\"outbound\"} 7"), "{text}");
        assert!(text.contains("udp_flows_open{direction=\"outbound\"} 0"), "{text}");
    }
}
