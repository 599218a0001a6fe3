//! Metrics of the control client.

use causeway_runtime::metric_set;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

metric_set! {
    /// The metrics of a sidecar's control connections.
    pub struct ClientMetrics in "control" {
        /// Open control connections between sidecars and gateways.
        pub connections: Gauge,
        /// Lost control connections.
        pub reconnects: Counter,
        /// SVIDs renewed.
        pub renewals: Counter,
        /// Failed SVID renewals.
        pub renewals_failed: Counter,
        /// Expiry time of the SVID, in Unix seconds.
        pub svid_expires_at: Gauge,
        /// Services in use.
        pub subscriptions: Gauge,
        /// Subscriptions over the limit, which receive no updates.
        pub subscriptions_refused: Counter,
        /// Cached virtual addresses.
        pub vips: Gauge,
        /// Failed virtual address lookups.
        pub vip_failures: Counter,
        /// Watched instances.
        pub watched: Gauge,
        /// Watches over the limit, which receive no updates.
        pub watches_refused: Counter,
        /// Watched instances reported gone.
        pub instances_gone: Counter,
        /// Updates to services in use.
        pub service_updates: Counter,
        /// Invalid gateway messages that were dropped.
        pub refused_messages: Counter,
        /// Gateways of the local cluster that respond to probes.
        pub gateways_alive: Gauge,
        /// 1 while no gateway is reachable.
        pub alone: Gauge,
        /// Failed writes to the state directory.
        pub save_errors: Counter,
    }
}
