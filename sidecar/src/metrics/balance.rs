//! Load balancing metrics.

use causeway_model::{PortKey, ServiceName};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;

type CounterByLabel = Family<[(&'static str, &'static str); 1], Counter>;
/// Labeled by service and port.
type FamilyByPort<M> = Family<[(&'static str, String); 2], M>;
type ShareGauge = Gauge<f64, AtomicU64>;

/// The metrics of all balancers. Clones share their values.
#[derive(Clone, Debug, Default)]
pub(crate) struct BalanceMetrics {
    picks: CounterByLabel,
    ejections: CounterByLabel,
    pub(crate) trials: Counter,
    ejected: FamilyByPort<Gauge>,
    spilled: FamilyByPort<ShareGauge>,
    pub(crate) suspicions: Counter,
    pub(crate) suspected: Gauge,
    retries: CounterByLabel,
}

/// The gauges of one service port. Dropping this removes them.
#[derive(Debug)]
pub(crate) struct PortBalancerMetrics {
    totals: BalanceMetrics,
    labels: [(&'static str, String); 2],
    ejected: Gauge,
    spilled: ShareGauge,
}

impl BalanceMetrics {
    /// Registers the metrics. `registry` already has the sidecar's prefix.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let r = registry.sub_registry_with_prefix("balance");
        r.register("picks", "Endpoint picks, by locality tier", self.picks.clone());
        r.register("trials", "Trial picks of previously ejected endpoints", self.trials.clone());
        r.register("ejections", "Endpoint ejections", self.ejections.clone());
        r.register(
            "ejected",
            "Endpoints that are ejected or awaiting a trial",
            self.ejected.clone(),
        );
        r.register(
            "spilled_share",
            "Share of new connections sent outside the nearest locality",
            self.spilled.clone(),
        );
        r.register(
            "retries",
            "Retries, by the reason the previous attempt failed",
            self.retries.clone(),
        );
        r.register("suspicions", "Times a cluster became suspect", self.suspicions.clone());
        r.register("suspected", "Clusters that are currently suspect", self.suspected.clone());
    }

    pub(crate) fn record_pick(&self, tier: &'static str) {
        self.picks.get_or_create(&[("tier", tier)]).inc();
    }

    pub(crate) fn record_ejection(&self, reason: &'static str) {
        self.ejections.get_or_create(&[("reason", reason)]).inc();
    }

    /// Counts a retry after an attempt that failed with `reason`.
    pub(crate) fn record_retry(&self, reason: &'static str) {
        self.retries.get_or_create(&[("reason", reason)]).inc();
    }

    pub(crate) fn for_port(&self, service: &ServiceName, port: PortKey) -> PortBalancerMetrics {
        let labels = [("service", service.to_string()), ("port", port.to_string())];
        PortBalancerMetrics {
            ejected: self.ejected.get_or_create_owned(&labels),
            spilled: self.spilled.get_or_create_owned(&labels),
            totals: self.clone(),
            labels,
        }
    }
}

impl PortBalancerMetrics {
    pub(crate) fn totals(&self) -> &BalanceMetrics {
        &self.totals
    }

    pub(crate) fn set_ejected(&self, count: usize) {
        self.ejected.set(i64::try_from(count).unwrap_or(i64::MAX));
    }

    pub(crate) fn set_spilled(&self, share: f64) {
        self.spilled.set(share);
    }
}

impl Drop for PortBalancerMetrics {
    fn drop(&mut self) {
        self.totals.ejected.remove(&self.labels);
        self.totals.spilled.remove(&self.labels);
    }
}
