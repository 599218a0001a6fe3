//! Metrics of a process's tunnels.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The metrics of all tunnels. Clones share their values.
#[derive(Clone, Debug, Default)]
pub struct TunnelMetrics {
    /// Open tunnels.
    pub connections: Gauge,
    /// Bytes of datagrams sent, including probes.
    pub sent_bytes: Counter,
    /// Bytes of datagrams received, including probes.
    pub received_bytes: Counter,
    /// Datagrams dropped because a tunnel was full or closed.
    pub dropped_datagrams: Counter,
    /// Attempts to open a tunnel that failed.
    pub connect_failures: Counter,
}

/// Counts a tunnel until dropped.
pub(super) struct CountedTunnel(Gauge);

impl TunnelMetrics {
    /// Adds the metrics to `registry`, under `tcp_fallback_`.
    pub fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("tcp_fallback");
        registry.register(
            "connections",
            "Open TCP connections that replace UDP",
            self.connections.clone(),
        );
        for (name, help, counter) in [
            ("sent_bytes", "Bytes of datagrams sent over TCP", &self.sent_bytes),
            ("received_bytes", "Bytes of datagrams received over TCP", &self.received_bytes),
            (
                "dropped_datagrams",
                "Datagrams dropped because a TCP connection was full",
                &self.dropped_datagrams,
            ),
            (
                "connect_failures",
                "Failed attempts to reach a gateway over TCP",
                &self.connect_failures,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
    }

    pub(super) fn count_connection(&self) -> CountedTunnel {
        self.connections.inc();
        CountedTunnel(self.connections.clone())
    }
}

impl Drop for CountedTunnel {
    fn drop(&mut self) {
        self.0.dec();
    }
}
