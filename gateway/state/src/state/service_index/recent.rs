//! When each service's endpoints, health or remote offers last changed.

use causeway_model::ServiceName;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// How long a change is remembered.
pub(crate) const RETENTION: Duration = Duration::from_secs(24 * 3600);
/// How often expired entries are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);
/// Maximum number of services tracked. Linked clusters could keep offering new ones.
const MAX_SERVICES: usize = 1 << 18;

/// The services that changed within [`RETENTION`].
#[derive(Debug, Default)]
pub(super) struct RecentChanges {
    changed: HashMap<ServiceName, Instant>,
    swept: Option<Instant>,
}

impl RecentChanges {
    /// Records that `name` changed at `now`.
    pub(super) fn record(&mut self, now: Instant, name: &ServiceName) {
        if now.duration_since(*self.swept.get_or_insert(now)) >= SWEEP_INTERVAL {
            self.swept = Some(now);
            self.changed.retain(|_, at| now.duration_since(*at) < RETENTION);
        }
        if let Some(at) = self.changed.get_mut(name) {
            *at = now;
        } else if self.changed.len() < MAX_SERVICES {
            self.changed.insert(name.clone(), now);
        }
    }

    /// Whether `name` changed within [`RETENTION`].
    pub(super) fn contains(&self, now: Instant, name: &ServiceName) -> bool {
        self.changed.get(name).is_some_and(|at| now.saturating_duration_since(*at) < RETENTION)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_remembered_for_a_day() {
        let mut recent = RecentChanges::default();
        let start = Instant::now();
        let [first, second]: [ServiceName; 2] = ["a.b", "c.d"].map(|name| name.parse().unwrap());
        recent.record(start, &first);
        assert!(
            recent.contains(start + RETENTION - SWEEP_INTERVAL, &first)
                && !recent.contains(start, &second)
        );
        assert!(!recent.contains(start + RETENTION, &first));
        recent.record(start + RETENTION, &second);
        assert_eq!(recent.changed.len(), 1, "the first one is forgotten");
    }
}
