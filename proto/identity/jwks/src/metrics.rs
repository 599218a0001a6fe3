//! What is counted of issuers that are asked for their keys.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Attempts to fetch keys. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct JwksMetrics {
    fetches: Family<[(&'static str, &'static str); 1], Counter>,
    /// Issuers of which the last attempt failed.
    pub failing: Gauge,
}

impl JwksMetrics {
    /// Registers all of them.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "key_fetches",
            "Attempts to fetch the keys of issuers of tokens",
            self.fetches.clone(),
        );
        registry.register(
            "keys_failing",
            "Issuers of tokens whose keys could not be fetched last",
            self.failing.clone(),
        );
    }

    /// An attempt ended for `reason`.
    pub(crate) fn record_fetch(&self, reason: &'static str) {
        self.fetches.get_or_create(&[("reason", reason)]).inc();
    }
}
