//! Sidecar metrics. The overlay's metrics (datagrams, probes, gateway switches) are in
//! `causeway-transport`.

mod balance;
mod compression;
mod direction;
mod udp;

pub(crate) use balance::{BalanceMetrics, PortBalancerMetrics};
pub(crate) use compression::CompressionMetrics;
pub(crate) use direction::TrafficDirection;
pub(crate) use udp::{FlowCounters, UdpDirectionMetrics, UdpDropReason, UdpMetrics};

use crate::log_sampling::AccessLogSampler;
use crate::trace::Tracer;
use causeway_control::{ClusterNames, DryRunBuffer};
use causeway_jwks::JwksMetrics;
use causeway_model::ReasonCode;
use causeway_runtime::metric_set;
use causeway_telemetry::TrafficSink;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use std::sync::{Arc, OnceLock};

type SingleLabelFamily<M> = Family<[(&'static str, &'static str); 1], M>;

/// Cached metric handles for one direction.
#[derive(Clone, Debug)]
pub(crate) struct DirectionMetrics {
    /// Application connections started.
    pub(crate) connections: Counter,
    /// Open application connections.
    pub(crate) open: Gauge,
    /// HTTP requests started.
    pub(crate) requests: Counter,
    /// HTTP requests in flight.
    pub(crate) requests_open: Gauge,
    /// Application bytes sent to the mesh.
    pub(crate) bytes_to_mesh: Counter,
    /// Application bytes received from the mesh.
    pub(crate) bytes_from_mesh: Counter,
    /// Open QUIC connections to peers.
    pub(crate) peers: Gauge,
}

metric_set! {
    /// The metrics of connections, requests and peers.
    pub(crate) struct ProxyMetrics {
        /// Application connections.
        connections: SingleLabelFamily<Counter>,
        /// Open application connections.
        connections_open: SingleLabelFamily<Gauge>,
        /// Application HTTP requests.
        requests: SingleLabelFamily<Counter>,
        /// HTTP requests in flight.
        requests_open: SingleLabelFamily<Gauge>,
        /// Application bytes sent to the mesh.
        to_mesh_bytes: SingleLabelFamily<Counter>,
        /// Application bytes received from the mesh.
        from_mesh_bytes: SingleLabelFamily<Counter>,
        /// Open QUIC connections to peers.
        peers_open: SingleLabelFamily<Gauge>,
        /// Application connections, by how they ended.
        outcomes: Family<[(&'static str, &'static str); 2], Counter>,
        /// Connection and request retries.
        pub(crate) retries: Counter,
        /// Failed connections to peers.
        connect_failures: SingleLabelFamily<Counter>,
        // with the hello; from 1 ms (a peer in the same rack) to 8 s (above the default timeout)
        /// Time to connect to a peer.
        pub(crate) connect_seconds: Histogram = Histogram::new(exponential_buckets(0.001, 2.0, 14)),
        /// Time until the local application accepted a connection.
        pub(crate) upstream_seconds: Histogram =
            Histogram::new(exponential_buckets(0.0001, 4.0, 9)),
        /// Refused peer connections.
        peers_refused: SingleLabelFamily<Counter>,
        /// Connections to peers that were resumed with 0-RTT data.
        pub(crate) peers_resumed: Counter,
        /// Connections that access policies in dry-run mode would refuse.
        pub(crate) dry_run_refusals: Counter,
        /// Captured connections from callers without a sidecar.
        pub(crate) plaintext_connections: Counter,
        /// Failed or slow requests whose spans exceeded the rate limit.
        pub(crate) spans_skipped: Counter,
    }
}

/// The metrics of a sidecar. Clones share their values and are cheap, since each connection holds
/// one.
pub(crate) type SidecarMetrics = Arc<SidecarMetricHandles>;

/// The shared contents of [`SidecarMetrics`].
#[derive(Debug)]
pub(crate) struct SidecarMetricHandles {
    pub(crate) proxy: ProxyMetrics,
    pub(crate) udp: UdpMetrics,
    pub(crate) balance: BalanceMetrics,
    pub(crate) compression: CompressionMetrics,
    directions: [Arc<DirectionMetrics>; 2],
    /// Key fetches from end-user token issuers.
    pub(crate) keys: JwksMetrics,
    /// Dry-run refusals not yet reported to a gateway.
    pub(crate) dry_runs: DryRunBuffer,
    /// Cluster names for the access log.
    pub(crate) cluster_names: ClusterNames,
    /// Turns records into traffic metrics, reports and tap events.
    pub(crate) traffic: TrafficSink,
    /// Selects the access log lines to write.
    pub(crate) access_log: AccessLogSampler,
    /// Set if spans are exported.
    pub(crate) tracer: OnceLock<Tracer>,
}

impl Default for SidecarMetricHandles {
    fn default() -> Self {
        let proxy = ProxyMetrics::default();
        let directions = TrafficDirection::ALL.map(|direction| {
            let label = [("direction", direction.as_str())];
            Arc::new(DirectionMetrics {
                connections: proxy.connections.get_or_create_owned(&label),
                open: proxy.connections_open.get_or_create_owned(&label),
                requests: proxy.requests.get_or_create_owned(&label),
                requests_open: proxy.requests_open.get_or_create_owned(&label),
                bytes_to_mesh: proxy.to_mesh_bytes.get_or_create_owned(&label),
                bytes_from_mesh: proxy.from_mesh_bytes.get_or_create_owned(&label),
                peers: proxy.peers_open.get_or_create_owned(&label),
            })
        });
        Self {
            proxy,
            udp: UdpMetrics::default(),
            balance: BalanceMetrics::default(),
            compression: CompressionMetrics::default(),
            directions,
            keys: JwksMetrics::default(),
            dry_runs: DryRunBuffer::default(),
            cluster_names: ClusterNames::default(),
            traffic: TrafficSink::default(),
            access_log: AccessLogSampler::default(),
            tracer: OnceLock::new(),
        }
    }
}

impl SidecarMetricHandles {
    /// Adds the metrics to `registry`, most under `sidecar_`.
    pub(crate) fn register(&self, registry: &mut Registry) {
        self.compression.register(registry);
        let r = registry.sub_registry_with_prefix("sidecar");
        self.proxy.register(r);
        self.keys.register(r);
        self.access_log.register(r);
        self.udp.register(r);
        self.balance.register(r);
    }

    /// The metrics of `direction`.
    pub(crate) fn direction(&self, direction: TrafficDirection) -> Arc<DirectionMetrics> {
        Arc::clone(&self.directions[direction as usize])
    }

    pub(crate) fn record_outcome(&self, direction: TrafficDirection, reason: ReasonCode) {
        let labels = [("direction", direction.as_str()), ("reason", reason.as_str())];
        self.proxy.outcomes.get_or_create(&labels).inc();
    }

    pub(crate) fn connect_failed(&self, reason: ReasonCode) {
        self.proxy.connect_failures.get_or_create(&[("reason", reason.as_str())]).inc();
    }

    pub(crate) fn peer_refused(&self, reason: ReasonCode) {
        self.proxy.peers_refused.get_or_create(&[("reason", reason.as_str())]).inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access_log::AccessLogEntry;
    use causeway_runtime::{Drain, Metrics};

    #[test]
    fn a_log_entry_counts_as_open_until_dropped() {
        let metrics = SidecarMetrics::default();
        let all = Metrics::new();
        all.registry(|registry| metrics.register(registry));
        let (_trigger, drain) = Drain::new();
        let mut access =
            AccessLogEntry::for_connection(TrafficDirection::Inbound, &metrics, drain.guard());
        access.meter.add_to_mesh(5);
        access.set_reason(ReasonCode::Done);
        assert_eq!((drain.live(), metrics.direction(TrafficDirection::Inbound).open.get()), (1, 1));
        drop(access);
        assert_eq!(drain.live(), 0);
        let text = all.encode();
        for line in [
            "causeway_sidecar_connections_total{direction=\"inbound\"} 1",
            "causeway_sidecar_connections_open{direction=\"inbound\"} 0",
            "causeway_sidecar_to_mesh_bytes_total{direction=\"inbound\"} 5",
            "causeway_sidecar_outcomes_total{direction=\"inbound\",reason=\"done\"} 1",
        ] {
            assert!(text.contains(line), "{text}");
        }
    }
}
