//! Health check metrics, labeled by service. A workload serves only a few.

use causeway_model::{Health, ServiceName};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use std::time::Duration;

type ServiceLabel = [(&'static str, String); 1];

/// Health check metrics. Clones share their values.
#[derive(Clone, Debug)]
pub(crate) struct HealthMetrics {
    healthy: Family<ServiceLabel, Gauge>,
    transitions: Family<Vec<(&'static str, String)>, Counter>,
    checks: Family<Vec<(&'static str, String)>, Counter>,
    seconds: Family<ServiceLabel, Histogram>,
}

impl Default for HealthMetrics {
    fn default() -> Self {
        Self {
            healthy: Family::default(),
            transitions: Family::default(),
            checks: Family::default(),
            // from 100 us (a local connection) to 6.5 s (above the default timeout)
            seconds: Family::new_with_constructor(|| {
                Histogram::new(exponential_buckets(0.0001, 4.0, 9))
            }),
        }
    }
}

impl HealthMetrics {
    /// Adds the metrics to `registry`, under `sidecar_health_`.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let r = registry.sub_registry_with_prefix("sidecar_health");
        r.register(
            "state",
            "1 if the service's application is healthy, otherwise 0",
            self.healthy.clone(),
        );
        r.register(
            "transitions",
            "Health transitions of a service, by new state",
            self.transitions.clone(),
        );
        r.register("checks", "Health checks of a service, by result", self.checks.clone());
        r.register("check_seconds", "Duration of a service's health checks", self.seconds.clone());
    }

    pub(super) fn set_state(&self, service: &ServiceName, health: Health) {
        let healthy = i64::from(health == Health::Healthy);
        self.healthy.get_or_create(&[("service", service.to_string())]).set(healthy);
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
        self.seconds.get_or_create(&[("service", service.to_string())]).observe(took.as_secs_f64());
    }
}
