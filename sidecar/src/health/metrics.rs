//! Health check metrics, labeled by service. A workload serves only a few.

use causeway_model::{Health, ServiceName};
use causeway_runtime::metric_set;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use std::time::Duration;

type ServiceLabel = [(&'static str, String); 1];

metric_set! {
    /// Health check metrics.
    pub(crate) struct HealthMetrics in "sidecar_health" {
        /// 1 if the service's application is healthy, otherwise 0.
        state: Family<ServiceLabel, Gauge>,
        /// Health transitions of a service, by new state.
        transitions: Family<Vec<(&'static str, String)>, Counter>,
        /// Health checks of a service, by result.
        checks: Family<Vec<(&'static str, String)>, Counter>,
        // from 100 us (a local connection) to 6.5 s (above the default timeout)
        /// Duration of a service's health checks.
        check_seconds: Family<ServiceLabel, Histogram> =
            Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.0001, 4.0, 9))),
    }
}

impl HealthMetrics {
    pub(super) fn set_state(&self, service: &ServiceName, health: Health) {
        let healthy = i64::from(health == Health::Healthy);
        self.state.get_or_create(&[("service", service.to_string())]).set(healthy);
    }

    pub(super) fn transitions(&self, service: &ServiceName, to: Health) {
        self.set_state(service, to);
        self.transitions
            .get_or_create(&vec![("service", service.to_string()), ("to", to.to_string())])
            .inc();
    }

    pub(super) fn record_check(&self, service: &ServiceName, result: &'static str, took: Duration) {
        let labels = vec![("service", service.to_string()), ("result", result.to_owned())];
        self.checks.get_or_create(&labels).inc();
        self.check_seconds
            .get_or_create(&[("service", service.to_string())])
            .observe(took.as_secs_f64());
    }
}
