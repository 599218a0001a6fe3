//! Tracks what a watch has sent, to suppress duplicate events.

use causeway_api::{ServiceEvent, ServiceInfo};
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

/// Fingerprint of a service that was reported as removed.
const REMOVED: u64 = 0;

/// Fingerprint of each sent service, 16 bytes per service. The hashes are randomly keyed, so
/// collisions cannot be forced.
#[derive(Debug, Default)]
pub(super) struct SentServices {
    fingerprints: HashMap<u64, u64>,
    /// Whether the watch started with a snapshot, so that the client has no service that is missing
    /// here.
    complete: bool,
    keys: RandomState,
}

impl SentServices {
    /// State for a watch that starts with a snapshot. The default is for resumed watches, whose
    /// client may have other services.
    pub(super) fn for_snapshot() -> Self {
        Self { complete: true, ..Self::default() }
    }

    /// Records the `current` state of `name` and returns the event to send, if any.
    pub(super) fn update(
        &mut self,
        name: &str,
        current: Option<ServiceInfo>,
    ) -> Option<ServiceEvent> {
        let key = self.keys.hash_one(name);
        match current {
            Some(service) => {
                let fingerprint = self.fingerprint(&service);
                let previous = self.fingerprints.insert(key, fingerprint);
                (previous != Some(fingerprint)).then_some(ServiceEvent::Set { service })
            }
            None if self.complete => self.fingerprints.remove(&key).map(|_| removed(name)),
            None => {
                (self.fingerprints.insert(key, REMOVED) != Some(REMOVED)).then(|| removed(name))
            }
        }
    }

    /// Hashes the state of a service. Never returns [`REMOVED`].
    fn fingerprint(&self, service: &ServiceInfo) -> u64 {
        let state = serde_json::to_vec(&service.without_ages()).unwrap_or_default();
        self.keys.hash_one(state).max(REMOVED + 1)
    }
}

fn removed(name: &str) -> ServiceEvent {
    ServiceEvent::Removed { name: name.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::super::super::view::tests::{offer, service};
    use super::*;
    use causeway_api::OfferInfo;

    const NAME: &str = "payments.shop";

    fn with(stale_for: Option<u64>, healthy: u32) -> ServiceInfo {
        service(NAME, vec![OfferInfo { stale_for, healthy, ..offer("phx", "us-phoenix-1") }])
    }

    fn is_set(event: &Option<ServiceEvent>) -> bool {
        matches!(event, Some(ServiceEvent::Set { .. }))
    }

    #[test]
    fn only_differences_are_sent() {
        let mut previous = SentServices::for_snapshot();
        assert!(previous.update(NAME, None).is_none(), "what was never there is not removed");
        assert!(is_set(&previous.update(NAME, Some(with(None, 1)))));
        assert!(previous.update(NAME, Some(with(None, 1))).is_none());
        assert!(is_set(&previous.update(NAME, Some(with(None, 2)))));
        assert_eq!(previous.update(NAME, None), Some(removed(NAME)));
        assert!(previous.update(NAME, None).is_none());
        assert!(is_set(&previous.update(NAME, Some(with(None, 2)))));
    }

    #[test]
    fn services_from_an_earlier_watch_are_removed_once() {
        let mut previous = SentServices::default();
        assert_eq!(previous.update(NAME, None), Some(removed(NAME)));
        assert!(previous.update(NAME, None).is_none());
        assert!(is_set(&previous.update(NAME, Some(with(None, 2)))));
        assert_eq!(previous.update(NAME, None), Some(removed(NAME)));
    }

    #[test]
    fn only_the_start_and_end_of_staleness_cause_events() {
        let mut previous = SentServices::for_snapshot();
        let mut events = 0;
        for stale_for in [None, Some(3), Some(4), Some(5), Some(600), None, None] {
            events += usize::from(previous.update(NAME, Some(with(stale_for, 1))).is_some());
        }
        assert_eq!(events, 3);
    }
}
