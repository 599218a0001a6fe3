//! Sidecars that keep failing to connect or register because they know a later registry.

use causeway_model::{ServiceName, SpiffeId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// How long a failure is remembered. Sidecars try again more often.
const RETENTION: Duration = Duration::from_secs(10);
/// Maximum number of entries of each kind. Anyone can fail a handshake.
const MAX_ENTRIES: usize = 256;

/// The recent failures at this gateway.
#[derive(Default)]
pub struct RefusedSidecars {
    /// The hosts with which handshakes fail because the roots differ.
    pub other_roots: RecentKeys<IpAddr>,
    /// What sidecars serve although a restored registry does not allow it.
    pub lost_services: RecentKeys<(ServiceName, SpiffeId)>,
}

/// A bounded set whose keys expire.
pub struct RecentKeys<K>(Mutex<BTreeMap<K, Instant>>);

impl<K> Default for RecentKeys<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord + Clone> RecentKeys<K> {
    /// Adds or renews `key`, unless the set is full.
    pub fn record(&self, key: K, now: Instant) {
        let mut keys = self.0.lock();
        keys.retain(|_, seen| now.saturating_duration_since(*seen) < RETENTION);
        if keys.len() < MAX_ENTRIES || keys.contains_key(&key) {
            keys.insert(key, now);
        }
    }

    /// Whether `key` has been recorded and has not expired.
    pub fn contains(&self, key: &K, now: Instant) -> bool {
        self.0.lock().get(key).is_some_and(|seen| now.saturating_duration_since(*seen) < RETENTION)
    }

    /// The keys that have not expired, in order.
    pub fn list(&self, now: Instant) -> Vec<K> {
        let keys = self.0.lock();
        let recent = keys.iter().filter(|(_, at)| now.saturating_duration_since(**at) < RETENTION);
        recent.map(|(key, _)| key.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_bounded_and_expire_unless_they_are_renewed() {
        let (keys, start) = (RecentKeys::default(), Instant::now());
        (0..1000).for_each(|key| keys.record(key, start));
        assert_eq!(keys.list(start).len(), MAX_ENTRIES);
        keys.record(7, start + RETENTION / 2);
        keys.record(1000, start + RETENTION);
        assert_eq!(keys.list(start + RETENTION), [7, 1000]);
        assert!(
            keys.contains(&1000, start + RETENTION) && !keys.contains(&7, start + 2 * RETENTION)
        );
    }
}
