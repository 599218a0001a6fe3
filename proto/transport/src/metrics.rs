//! Metrics of the overlay socket.

use crate::tunnel::TunnelMetrics;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The overlay socket's metrics. Clones share their values.
#[derive(Clone, Debug, Default)]
pub struct OverlayMetrics {
    /// QUIC datagrams handed to the kernel.
    pub sent_datagrams: Counter,
    /// UDP payload bytes sent.
    pub sent_bytes: Counter,
    /// The bytes sent to and received from gateways in other zones.
    pub cross_zone_bytes: Counter,
    /// Datagrams sent directly to a peer in the local cluster.
    pub direct_datagrams: Counter,
    /// Datagrams sent for connections with large packets.
    pub sent_fragments: Counter,
    /// Returns from large packets to normal ones because of loss.
    pub large_packet_fallbacks: Counter,
    /// Second copies of datagrams, for services that request redundancy.
    pub redundant_datagrams: Counter,
    /// Second copies of the first datagrams of connections to other clusters.
    pub first_flight_copies: Counter,
    /// Datagrams sent again after a failover.
    pub failover_copies: Counter,
    /// Second copies that the budget did not allow.
    pub redundancy_skipped: Counter,
    /// QUIC datagrams received from gateways and direct peers.
    pub received_datagrams: Counter,
    /// UDP payload bytes received.
    pub received_bytes: Counter,
    /// Outgoing datagrams dropped because no gateway is known or the connection ID is invalid.
    pub unrouted: Counter,
    /// Datagrams dropped because the source is neither a gateway nor a direct peer.
    pub foreign_source: Counter,
    /// Sends that found the socket's buffer full.
    pub send_would_block: Counter,
    /// Batches split because they exceeded the limit of one system call.
    pub send_split: Counter,
    /// Receive calls that failed with an error other than `WouldBlock`.
    pub receive_errors: Counter,
    /// Probes sent to gateways and direct peers.
    pub probes_sent: Counter,
    /// Verified probe replies.
    pub probes_answered: Counter,
    /// Probes that timed out.
    pub probes_missed: Counter,
    /// Probes and replies dropped because they were malformed or had a wrong tag.
    pub probes_refused: Counter,
    /// Failovers from a gateway in use that stopped responding.
    pub gateway_switches: Counter,
    /// Responsive gateways.
    pub gateways_alive: Gauge,
    /// Responsive direct peers.
    pub direct_alive: Gauge,
    /// The tunnels to gateways.
    pub tunnels: TunnelMetrics,
}

impl OverlayMetrics {
    /// Adds the metrics to `registry`, under `overlay_`.
    pub fn register(&self, registry: &mut Registry) {
        self.tunnels.register(registry);
        let registry = registry.sub_registry_with_prefix("overlay");
        for (name, help, counter) in [
            ("sent_datagrams", "QUIC datagrams sent", &self.sent_datagrams),
            ("sent_bytes", "Bytes of QUIC datagrams sent", &self.sent_bytes),
            (
                "cross_zone_bytes",
                "Bytes to and from gateways in other zones",
                &self.cross_zone_bytes,
            ),
            ("direct_datagrams", "QUIC datagrams sent directly to a peer", &self.direct_datagrams),
            (
                "redundant_datagrams",
                "Second copies of QUIC datagrams sent for services with redundancy",
                &self.redundant_datagrams,
            ),
            (
                "first_flight_copies",
                "Second copies of the first QUIC datagrams of connections to other clusters",
                &self.first_flight_copies,
            ),
            (
                "failover_copies",
                "QUIC datagrams sent again after a failover",
                &self.failover_copies,
            ),
            (
                "redundancy_skipped",
                "Second copies not sent because of the redundancy budget",
                &self.redundancy_skipped,
            ),
            (
                "sent_fragments",
                "Datagrams sent as fragments of large packets",
                &self.sent_fragments,
            ),
            (
                "large_packet_fallbacks",
                "Returns to normal packets because large ones were lost",
                &self.large_packet_fallbacks,
            ),
            ("received_datagrams", "QUIC datagrams received", &self.received_datagrams),
            ("received_bytes", "Bytes of QUIC datagrams received", &self.received_bytes),
            ("unrouted", "Outgoing datagrams dropped for lack of a next hop", &self.unrouted),
            (
                "foreign_source",
                "Datagrams dropped because of an unknown source address",
                &self.foreign_source,
            ),
            ("send_would_block", "Sends that found the socket buffer full", &self.send_would_block),
            ("send_split", "Batches split to fit in a system call", &self.send_split),
            ("receive_errors", "Failed receive calls", &self.receive_errors),
            ("probes_sent", "Probes sent", &self.probes_sent),
            ("probes_answered", "Probe replies received", &self.probes_answered),
            ("probes_missed", "Probes that timed out", &self.probes_missed),
            (
                "probes_refused",
                "Probes and replies dropped as malformed or forged",
                &self.probes_refused,
            ),
            (
                "gateway_switches",
                "Times a gateway in use stopped responding",
                &self.gateway_switches,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        registry.register("gateways_alive", "Responsive gateways", self.gateways_alive.clone());
        registry.register("direct_alive", "Responsive direct peers", self.direct_alive.clone());
    }
}
