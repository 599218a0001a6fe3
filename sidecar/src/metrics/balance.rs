//! Load balancing metrics.

use super::SingleLabelFamily;
use causeway_model::{PortKey, ReasonCode, ServiceName};
use causeway_runtime::metric_set;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use std::sync::atomic::AtomicU64;

/// Labeled by service and port.
type FamilyByPort<M> = Family<[(&'static str, String); 2], M>;
type ShareGauge = Gauge<f64, AtomicU64>;

metric_set! {
    /// The metrics of all balancers.
    pub(crate) struct BalanceMetrics in "balance" {
        /// Endpoint picks, by locality tier.
        picks: SingleLabelFamily<Counter>,
        /// Trial picks of previously ejected endpoints.
        pub(crate) trials: Counter,
        /// Endpoint ejections.
        ejections: SingleLabelFamily<Counter>,
        /// Endpoints that are ejected or awaiting a trial.
        ejected: FamilyByPort<Gauge>,
        /// Share of new connections sent outside the nearest locality.
        spilled_share: FamilyByPort<ShareGauge>,
        /// Retries, by the reason the previous attempt failed.
        retries: SingleLabelFamily<Counter>,
        /// Times a cluster became suspect.
        pub(crate) suspicions: Counter,
        /// Clusters that are currently suspect.
        pub(crate) suspected: Gauge,
    }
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
    pub(crate) fn record_pick(&self, tier: &'static str) {
        self.picks.get_or_create(&[("tier", tier)]).inc();
    }

    pub(crate) fn record_ejection(&self, reason: &'static str) {
        self.ejections.get_or_create(&[("reason", reason)]).inc();
    }

    /// Counts a retry after an attempt that failed with `reason`.
    pub(crate) fn record_retry(&self, reason: ReasonCode) {
        self.retries.get_or_create(&[("reason", reason.as_str())]).inc();
    }

    pub(crate) fn for_port(&self, service: &ServiceName, port: PortKey) -> PortBalancerMetrics {
        let labels = [("service", service.to_string()), ("port", port.to_string())];
        PortBalancerMetrics {
            ejected: self.ejected.get_or_create_owned(&labels),
            spilled: self.spilled_share.get_or_create_owned(&labels),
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
        self.totals.spilled_share.remove(&self.labels);
    }
}
