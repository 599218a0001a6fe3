//! What a watch has told.

use crate::admin::api::{ServiceEvent, ServiceInfo};
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

/// The print of a service that was told to be no more.
const REMOVED: u64 = 0;

/// The fingerprint of each service that was told, 16 bytes a service. The hashes are keyed at random, so nobody can choose names
/// or states that meet.
#[derive(Debug, Default)]
pub(super) struct SentServices {
    fingerprints: HashMap<u64, u64>,
    /// What is not in it was not told, by nobody: the watch began with everything.
    complete: bool,
    keys: RandomState,
}

impl SentServices {
    /// Nothing yet of a watch that tells everything; by default something before it may have told what is not here.
    pub(super) fn for_snapshot() -> Self {
        Self { complete: true, ..Self::default() }
    }

    /// What is to be told of `name`, which now is `now`.
    pub(super) fn update(&mut self, name: &str, current: Option<ServiceInfo>) -> Option<ServiceEvent> {
        let key = self.keys.hash_one(name);
        match current {
            Some(service) => {
                let fingerprint = self.fingerprint(&service);
                let previous = self.fingerprints.insert(key, fingerprint);
                (previous != Some(fingerprint)).then_some(ServiceEvent::Set { service })
            }
            None if self.complete => self.fingerprints.remove(&key).map(|_| removed(name)),
            None => (self.fingerprints.insert(key, REMOVED) != Some(REMOVED)).then(|| removed(name)),
        }
    }

    /// What tells two states of a service apart; never [`REMOVED`].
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
    use crate::admin::api::OfferInfo;

    const NAME: &str = "payments.shop";

    fn with(stale_for: Option<u64>, healthy: u32) -> ServiceInfo {
        service(NAME, vec![OfferInfo { stale_for, healthy, ..offer("phx", "us-phoenix-1") }])
    }

    fn is_set(event: &Option<ServiceEvent>) -> bool {
        matches!(event, Some(ServiceEvent::Set { .. }))
    }

    #[test]
    fn only_differences_are_told() {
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
    fn what_another_watch_may_have_told_is_removed_once() {
        let mut previous = SentServices::default();
        assert_eq!(previous.update(NAME, None), Some(removed(NAME)));
        assert!(previous.update(NAME, None).is_none());
        assert!(is_set(&previous.update(NAME, Some(with(None, 2)))));
        assert_eq!(previous.update(NAME, None), Some(removed(NAME)));
    }

    #[test]
    fn growing_staleness_is_no_change_but_its_beginning_and_end_are() {
        let mut previous = SentServices::for_snapshot();
        let mut events = 0;
        for stale_for in [None, Some(3), Some(4), Some(5), Some(600), None, None] {
            events += usize::from(previous.update(NAME, Some(with(stale_for, 1))).is_some());
        }
        assert_eq!(events, 3);
    }
}
