//! Metrics for key set fetches.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Key set fetch metrics. Clones share the values.
#[derive(Clone, Debug, Default)]
pub struct JwksMetrics {
    fetches: Family<[(&'static str, &'static str); 1], Counter>,
    /// The number of issuers whose last fetch failed.
    pub failing: Gauge,
}

impl JwksMetrics {
    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "key_fetches",
            "Attempts to fetch the keys of token issuers",
            self.fetches.clone(),
        );
        registry.register(
            "keys_failing",
            "Token issuers whose last key fetch failed",
            self.failing.clone(),
        );
    }

    /// Counts a fetch that ended with `reason`.
    pub(crate) fn record_fetch(&self, reason: &'static str) {
        self.fetches.get_or_create(&[("reason", reason)]).inc();
    }
}
