//! Counts the endpoints of each service that were healthy when they fell silent.

use causeway_model::ServiceName;
use std::collections::HashMap;

#[derive(Debug, Default)]
pub(super) struct SilentServices(HashMap<ServiceName, usize>);

impl SilentServices {
    pub(super) fn contains(&self, service: &ServiceName) -> bool {
        self.0.contains_key(service)
    }

    pub(super) fn add(&mut self, services: &[ServiceName]) {
        for service in services {
            *self.0.entry(service.clone()).or_default() += 1;
        }
    }

    pub(super) fn remove(&mut self, services: &[ServiceName]) {
        for service in services {
            if let Some((service, count @ 2..)) = self.0.remove_entry(service) {
                self.0.insert(service, count - 1);
            }
        }
    }
}
