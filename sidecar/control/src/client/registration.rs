//! The services that this workload registers with gateways. Pure.

use causeway_model::{Health, MaybeKnown, ReasonCode, ServiceName};
use causeway_wire::control::{ReportHealth, ServedService};

/// The services that this workload currently serves.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct LocalRegistration {
    services: Vec<ServedService>,
    pub(super) closed_ports: Vec<(ServiceName, u16)>,
    draining: bool,
}

/// What to send to bring a gateway up to date.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum RegistrationUpdate {
    /// Nothing to send.
    Unchanged,
    /// Health reports for some services.
    Health(Vec<ReportHealth>),
    /// A full registration.
    Register,
}

impl LocalRegistration {
    pub(super) fn new(services: Vec<ServedService>) -> Self {
        Self { services, closed_ports: Vec::new(), draining: false }
    }

    /// The services with their effective health.
    pub(super) fn services(&self) -> Vec<ServedService> {
        let effective = |served: &ServedService| match self.draining {
            true => ServedService { health: Health::Draining, ..served.clone() },
            false => served.clone(),
        };
        self.services.iter().map(effective).collect()
    }

    /// Replaces the services. Returns whether anything changed.
    pub(super) fn serve(&mut self, services: Vec<ServedService>) -> bool {
        let changed = self.services != services;
        self.services = services;
        changed
    }

    /// Sets the health of a service. Returns whether anything changed.
    pub(super) fn set_health(&mut self, service: &ServiceName, health: Health) -> bool {
        let served = self.services.iter_mut().find(|served| served.name == *service);
        served.is_some_and(|served| std::mem::replace(&mut served.health, health) != health)
    }

    /// Marks every service as draining. Returns whether anything changed.
    pub(super) fn drain(&mut self) -> bool {
        !std::mem::replace(&mut self.draining, true)
    }

    /// The update for a gateway that last received `before`.
    pub(super) fn diff(&self, before: &Self) -> RegistrationUpdate {
        let same = |(now, then): (&ServedService, &ServedService)| {
            now.name == then.name && now.ports == then.ports
        };
        let served = (&self.services, &before.services);
        if self.draining != before.draining
            || self.closed_ports != before.closed_ports
            || served.0.len() != served.1.len()
            || !served.0.iter().zip(served.1).all(same)
        {
            return RegistrationUpdate::Register;
        }
        let now = self.services();
        let then = before.services();
        let changed = now.into_iter().zip(then).filter(|(now, then)| now.health != then.health);
        let reports: Vec<ReportHealth> = changed
            .map(|(now, _)| ReportHealth { service: now.name, health: now.health })
            .collect();
        if reports.is_empty() {
            RegistrationUpdate::Unchanged
        } else {
            RegistrationUpdate::Health(reports)
        }
    }
}

/// A gateway refused to register this workload's services.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the gateway refused to register this workload ({reason}): {message}")]
pub struct RegistrationError {
    /// The gateway's stable reason code.
    pub reason: MaybeKnown<ReasonCode>,
    /// The gateway's message for the operator.
    pub message: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::PortSet;

    fn registration() -> LocalRegistration {
        let served = |name: &str| ServedService {
            name: name.parse().unwrap(),
            ports: PortSet::default(),
            health: Health::Healthy,
        };
        LocalRegistration::new(vec![served("web.shop"), served("pay.shop")])
    }

    #[test]
    fn a_change_of_health_is_reported_alone() {
        let before = registration();
        let mut now = before.clone();
        assert_eq!(now.diff(&before), RegistrationUpdate::Unchanged);
        let pay = "pay.shop".parse().unwrap();
        assert!(now.set_health(&pay, Health::Unhealthy));
        assert!(!now.set_health(&pay, Health::Unhealthy));
        assert!(!now.set_health(&"other.shop".parse().unwrap(), Health::Unhealthy));
        let report = ReportHealth { service: pay, health: Health::Unhealthy };
        assert_eq!(now.diff(&before), RegistrationUpdate::Health(vec![report]));
    }

    #[test]
    fn changed_services_or_ports_trigger_registration() {
        let before = registration();
        let mut now = before.clone();
        let mut services = now.services();
        assert!(!now.serve(services.clone()));
        services[1].ports = vec!["80/http".parse().unwrap()].try_into().unwrap();
        assert!(now.serve(services.clone()));
        assert_eq!(now.diff(&before), RegistrationUpdate::Register);
        services.truncate(1);
        now.serve(services);
        assert_eq!(now.diff(&before), RegistrationUpdate::Register);
    }

    #[test]
    fn draining_registers_again_and_hides_later_health_changes() {
        let before = registration();
        let mut now = before.clone();
        assert!(now.drain() && !now.drain());
        assert_eq!(now.diff(&before), RegistrationUpdate::Register);
        assert!(now.services().iter().all(|served| served.health == Health::Draining));
        let drained = now.clone();
        now.set_health(&"pay.shop".parse().unwrap(), Health::Unhealthy);
        assert_eq!(now.diff(&drained), RegistrationUpdate::Unchanged);
    }
}
