//! Metrics of the control client.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The metrics of a sidecar's control connections. Clones share their values.
#[derive(Clone, Debug, Default)]
pub struct ClientMetrics {
    /// Established control connections.
    pub connections: Gauge,
    /// Control connections that were lost rather than closed locally.
    pub reconnects: Counter,
    /// Successful SVID renewals.
    pub renewals: Counter,
    /// Failed SVID renewals.
    pub renewals_failed: Counter,
    /// Expiry time of the current SVID, in Unix seconds.
    pub svid_expires_at: Gauge,
    /// Services in use.
    pub subscriptions: Gauge,
    /// Subscriptions refused because of the limit.
    pub subscriptions_refused: Counter,
    /// Cached virtual addresses.
    pub vips: Gauge,
    /// Failed lookups of virtual addresses or their names.
    pub vip_failures: Counter,
    /// Watched instances.
    pub watched: Gauge,
    /// Watches refused because of the limit.
    pub watches_refused: Counter,
    /// Watched instances that were reported gone.
    pub instances_gone: Counter,
    /// Published service updates.
    pub service_updates: Counter,
    /// Gateway messages dropped because they were invalid or exceeded a limit.
    pub refused_messages: Counter,
    /// Gateways of the local cluster that respond to probes.
    pub gateways_alive: Gauge,
    /// 1 while no gateway is reachable and the sidecar runs on cached state, otherwise 0.
    pub alone: Gauge,
    /// Failed writes to the state directory.
    pub save_errors: Counter,
}

impl ClientMetrics {
    /// Adds the metrics to `registry`, under `control_`.
    pub fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("control");
        for (name, help, gauge) in [
            (
                "connections",
                "Open control connections between sidecars and gateways",
                &self.connections,
            ),
            ("svid_expires_at", "Expiry time of the SVID, in Unix seconds", &self.svid_expires_at),
            ("subscriptions", "Services in use", &self.subscriptions),
            ("vips", "Cached virtual addresses", &self.vips),
            ("watched", "Watched instances", &self.watched),
            (
                "gateways_alive",
                "Gateways of the local cluster that respond to probes",
                &self.gateways_alive,
            ),
            ("alone", "1 while no gateway is reachable", &self.alone),
        ] {
            registry.register(name, help, gauge.clone());
        }
        for (name, help, counter) in [
            ("reconnects", "Lost control connections", &self.reconnects),
            ("renewals", "SVIDs renewed", &self.renewals),
            ("renewals_failed", "Failed SVID renewals", &self.renewals_failed),
            (
                "subscriptions_refused",
                "Subscriptions over the limit, which receive no updates",
                &self.subscriptions_refused,
            ),
            (
                "watches_refused",
                "Watches over the limit, which receive no updates",
                &self.watches_refused,
            ),
            ("vip_failures", "Failed virtual address lookups", &self.vip_failures),
            ("instances_gone", "Watched instances reported gone", &self.instances_gone),
            ("service_updates", "Updates to services in use", &self.service_updates),
            (
                "refused_messages",
                "Invalid gateway messages that were dropped",
                &self.refused_messages,
            ),
            ("save_errors", "Failed writes to the state directory", &self.save_errors),
        ] {
            registry.register(name, help, counter.clone());
        }
    }
}
