//! Session metrics. `status` has the gauges for the gateway as a whole.

mod link_connections;
mod status;

pub use status::GatewayCollector;

use causeway_jwks::JwksMetrics;
use causeway_model::{ClusterId, NodeId};
use causeway_transport::Connection;
use link_connections::LinkConnectionTable;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// A counter labeled by protocol.
type PerProtocol = Family<[(&'static str, &'static str); 1], Counter>;

/// Metrics for sessions with sidecars, linked clusters and siblings.
#[derive(Clone, Debug, Default)]
pub struct SessionMetrics {
    pub(super) control_connections: Gauge,
    pub(super) stranger_connections: Gauge,
    /// New connections that wait for their handshake.
    pub handshakes_waiting: Gauge,
    /// New connections refused because too many were waiting.
    pub handshakes_shed: Counter,
    delayed: PerProtocol,
    skipped: PerProtocol,
    links: LinkConnectionTable,
    /// Metrics for fetching attestor keys.
    pub attestor_keys: JwksMetrics,
}

impl SessionMetrics {
    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "control_connections",
            "Open control connections between sidecars and gateways",
            self.control_connections.clone(),
        );
        registry.register(
            "stranger_connections",
            "Open connections without a client certificate, on any protocol, such as clients \
             joining with a token",
            self.stranger_connections.clone(),
        );
        registry.register(
            "handshakes_waiting",
            "New control connections that wait for their handshake",
            self.handshakes_waiting.clone(),
        );
        registry.register(
            "handshakes_shed",
            "New control connections refused because the gateway is overloaded",
            self.handshakes_shed.clone(),
        );
        registry.register(
            "messages_delayed",
            "Messages after which a session was paused for exceeding its rate limits",
            self.delayed.clone(),
        );
        registry.register(
            "frames_skipped",
            "Frames skipped because this release does not know their kind or version",
            self.skipped.clone(),
        );
    }

    /// Reports the path of a connection to a linked gateway until the result is dropped.
    pub fn track_link(
        &self,
        cluster: ClusterId,
        node: NodeId,
        connection: &Connection,
    ) -> impl Send + use<> {
        self.links.track((cluster, node), connection)
    }

    /// The meter of one session over `protocol` (`ctl`, `link`, `raft`).
    pub fn meter(&self, protocol: &'static str) -> SessionMeter {
        let label = [("protocol", protocol)];
        SessionMeter {
            delayed: self.delayed.get_or_create(&label).clone(),
            skipped: self.skipped.get_or_create(&label).clone(),
            skipped_so_far: 0,
        }
    }
}

/// The counters of one session.
#[derive(Debug)]
pub struct SessionMeter {
    delayed: Counter,
    skipped: Counter,
    /// Skipped frames already counted.
    skipped_so_far: u64,
}

impl SessionMeter {
    /// Counts a rate-limit delay.
    pub fn delayed(&self) {
        self.delayed.inc();
    }

    /// Updates the skipped-frame counter from the reader's running total.
    pub fn skipped(&mut self, count: u64) {
        self.skipped.inc_by(count.saturating_sub(self.skipped_so_far));
        self.skipped_so_far = count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_session_adds_to_its_protocol() {
        let metrics = SessionMetrics::default();
        let mut first = metrics.meter("ctl");
        let mut second = metrics.meter("ctl");
        first.skipped(3);
        first.skipped(3);
        first.skipped(5);
        second.skipped(1);
        metrics.meter("link").delayed();
        let process = causeway_runtime::Metrics::new();
        process.registry(|registry| metrics.register(registry));
        let text = process.encode();
        for line in [
            "causeway_control_connections 0",
            "causeway_stranger_connections 0",
            "causeway_frames_skipped_total{protocol=\"ctl\"} 6",
            "causeway_frames_skipped_total{protocol=\"link\"} 0",
            "causeway_messages_delayed_total{protocol=\"link\"} 1",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in {text}");
        }
    }
}
