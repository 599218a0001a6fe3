//! Derives a service's health from the health of its ports.

use super::metrics::HealthMetrics;
use causeway_model::{Health, ServiceName};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Notify;

/// Called when a service's health changes.
pub(crate) type HealthCallback = Arc<dyn Fn(&ServiceName, Health) + Send + Sync>;

/// The health of one checked port.
#[derive(Debug)]
pub(super) struct PortHealth {
    pub(super) service: ServiceName,
    pub(super) healthy: bool,
    /// The check is configured, so the service is unhealthy if it fails.
    pub(super) required: bool,
    /// Triggers an immediate check.
    pub(super) check_now: Arc<Notify>,
}

/// Tracks the health of all checked ports and reports changes.
pub(super) struct HealthReporter {
    ports: Mutex<Vec<PortHealth>>,
    on_change: HealthCallback,
    pub(super) metrics: HealthMetrics,
}

impl HealthReporter {
    /// Starts from the initial port states, without calling `on_change`.
    pub(super) fn new(
        ports: impl Iterator<Item = PortHealth>,
        on_change: HealthCallback,
        metrics: HealthMetrics,
    ) -> Self {
        let ports: Vec<PortHealth> = ports.collect();
        for PortHealth { service, .. } in &ports {
            metrics.set_state(service, service_health(&ports, service));
        }
        Self { ports: Mutex::new(ports), on_change, metrics }
    }

    /// Sets the health of the port at `index` and reports any change to its service. If a passively
    /// checked port fails, rechecks the service's other passive ports, since the whole application
    /// may be down.
    pub(super) fn set(&self, index: usize, healthy: bool) {
        // held during the callback to keep changes in order
        let mut ports = self.ports.lock();
        let Some((service, required)) =
            ports.get(index).map(|port| (port.service.clone(), port.required))
        else {
            return;
        };
        let before = service_health(&ports, &service);
        if let Some(port) = ports.get_mut(index) {
            port.healthy = healthy;
        }
        let now = service_health(&ports, &service);
        if !healthy && !required {
            let others = ports
                .iter()
                .filter(|port| port.service == service && port.healthy && !port.required);
            others.for_each(|port| port.check_now.notify_one());
        }
        if now != before {
            self.metrics.transitions(&service, now);
            (self.on_change)(&service, now);
        }
    }
}

/// A service is healthy if all required ports are healthy and at least one port is. Clients eject a
/// single failing port themselves, while the others keep serving.
pub(super) fn service_health(ports: &[PortHealth], service: &ServiceName) -> Health {
    let mut of_service = ports.iter().filter(|port| port.service == *service);
    let complete = of_service.clone().all(|port| port.healthy || !port.required);
    if complete && of_service.any(|port| port.healthy) {
        Health::Healthy
    } else {
        Health::Unhealthy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a reporter for `ports`. The closure sets port health in order and returns the service
    /// changes that were reported.
    fn changes(ports: &[(&str, bool)]) -> impl Fn(&[(usize, bool)]) -> Vec<(String, Health)> {
        let told: Arc<Mutex<Vec<(String, Health)>>> = Arc::default();
        let note = Arc::clone(&told);
        let on_change: HealthCallback = Arc::new(move |service, service_health| {
            note.lock().push((service.to_string(), service_health))
        });
        let port = |(name, required): &(&str, bool)| PortHealth {
            service: name.parse().unwrap(),
            healthy: true,
            required: *required,
            check_now: Arc::default(),
        };
        let report =
            HealthReporter::new(ports.iter().map(port), on_change, HealthMetrics::default());
        move |sets| {
            sets.iter().for_each(|&(index, healthy)| report.set(index, healthy));
            std::mem::take(&mut *told.lock())
        }
    }

    #[test]
    fn a_service_needs_every_port_with_a_configured_check() {
        let changes = changes(&[("pay.shop", true), ("pay.shop", true), ("web.shop", true)]);
        assert_eq!(changes(&[(0, false)]), [("pay.shop".to_owned(), Health::Unhealthy)]);
        assert_eq!(changes(&[(1, false), (0, true), (0, true), (9, false)]), []);
        assert_eq!(changes(&[(1, true)]), [("pay.shop".to_owned(), Health::Healthy)]);
        assert_eq!(changes(&[(2, false)]), [("web.shop".to_owned(), Health::Unhealthy)]);
    }

    #[test]
    fn an_unchecked_port_counts_only_if_no_other_is_healthy() {
        let passive = changes(&[("pay.shop", false), ("pay.shop", false)]);
        assert_eq!(passive(&[(0, false), (0, true), (1, false)]), []);
        assert_eq!(passive(&[(0, false)]), [("pay.shop".to_owned(), Health::Unhealthy)]);
        assert_eq!(passive(&[(1, true)]), [("pay.shop".to_owned(), Health::Healthy)]);
        let mixed = changes(&[("pay.shop", true), ("pay.shop", false)]);
        assert_eq!(mixed(&[(1, false)]), [], "the port that is checked is well");
        assert_eq!(mixed(&[(0, false), (1, true)]), [("pay.shop".to_owned(), Health::Unhealthy)]);
    }
}
