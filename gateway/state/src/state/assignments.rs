//! Service assignments that the platform controller sent to this gateway.
//!
//! This is soft state: the platform is the source of truth, and its controller sends every gateway
//! the full set at startup. While the controller is unresponsive nothing is sent to sidecars, and
//! they keep their last assignment.

use causeway_wire::control::{Assigned, AssignedService};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long assignments stay valid. The controller sends an update every few seconds.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(30);

/// The services assigned to each instance. An absent instance serves nothing.
#[derive(Debug, Default)]
pub struct AssignmentTable {
    last_update: Option<Instant>,
    /// The platform revision of the last update.
    revision: u64,
    by_instance: HashMap<String, Arc<Assigned>>,
}

impl AssignmentTable {
    /// Replaces all assignments, as of `revision`.
    pub fn replace(
        &mut self,
        now: Instant,
        revision: u64,
        all: impl Iterator<Item = (String, Assigned)>,
    ) {
        self.last_update = Some(now);
        self.revision = revision;
        self.by_instance.clear();
        self.set(revision, all);
    }

    /// Applies an incremental update. Returns `false` if there is no fresh full set to apply it to.
    #[must_use]
    pub fn update(
        &mut self,
        now: Instant,
        revision: u64,
        changed: impl Iterator<Item = (String, Assigned)>,
    ) -> bool {
        if !self.is_fresh(now) {
            return false;
        }
        self.last_update = Some(now);
        self.revision = revision;
        self.set(revision, changed);
        true
    }

    fn set(&mut self, revision: u64, instances: impl Iterator<Item = (String, Assigned)>) {
        for (instance, assigned) in instances {
            if assigned.has_same_content(&Assigned::default()) {
                self.by_instance.remove(&instance);
            } else {
                self.by_instance.insert(instance, Arc::new(Assigned { revision, ..assigned }));
            }
        }
    }

    pub(super) fn is_fresh(&self, now: Instant) -> bool {
        self.last_update.is_some_and(|last_update| {
            now.saturating_duration_since(last_update) < CONTROLLER_TIMEOUT
        })
    }

    /// The platform revision of the last update.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The services last assigned to `instance`, however long ago.
    pub(super) fn last_services(&self, instance: &str) -> &[AssignedService] {
        self.by_instance.get(instance).map_or(&[], |assigned| &assigned.services)
    }

    /// Number of instances with an assignment.
    pub fn len(&self) -> usize {
        self.by_instance.len()
    }

    /// The assignment of `instance`, or `None` while the controller is unresponsive.
    pub fn get(&self, now: Instant, instance: &str) -> Option<Arc<Assigned>> {
        let nothing = || Arc::new(Assigned { revision: self.revision, ..Assigned::default() });
        self.is_fresh(now).then(|| self.by_instance.get(instance).cloned().unwrap_or_else(nothing))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::Health;

    fn one(instance: &str, service: &str) -> (String, Assigned) {
        let service = AssignedService {
            name: service.parse().unwrap(),
            ports: Vec::new(),
            health: Health::Healthy,
        };
        (instance.to_owned(), Assigned { services: vec![service], ..Assigned::default() })
    }

    #[test]
    fn assignments_of_an_unresponsive_controller_expire() {
        let mut assignments = AssignmentTable::default();
        let now = Instant::now();
        assert!(
            !assignments.update(now, 1, std::iter::once(one("a", "web.shop"))),
            "the rest is not known"
        );
        assert_eq!(assignments.get(now, "a"), None);
        assignments.replace(now, 2, [one("a", "web.shop"), one("b", "pay.shop")].into_iter());
        let of = |at, instance| {
            assignments.get(at, instance).map(|told| (told.revision, told.services.len()))
        };
        assert_eq!((of(now, "a"), of(now, "c")), (Some((2, 1)), Some((2, 0))));
        assert_eq!(of(now + CONTROLLER_TIMEOUT, "a"), None);
        assert!(assignments.update(now, 3, std::iter::once(("a".to_owned(), Assigned::default()))));
        assert_eq!(assignments.get(now, "a").unwrap().revision, 3);
        assert_eq!(assignments.len(), 1);
        assignments.replace(now, 4, std::iter::empty());
        assert_eq!(assignments.get(now, "b").unwrap().services.len(), 0);
    }
}
