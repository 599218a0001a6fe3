//! Negative cache for mesh names, so that an application that queries in a loop does not load the
//! gateways.

use causeway_model::VipName;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Further names are not cached.
const MAX_ENTRIES: usize = 4096;

/// Nonexistent names with their expiry times.
#[derive(Debug)]
pub(crate) struct NegativeCache {
    names: Mutex<HashMap<VipName, Instant>>,
    ttl: Duration,
}

impl NegativeCache {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self { names: Mutex::default(), ttl }
    }

    pub(crate) fn contains(&self, name: &VipName, now: Instant) -> bool {
        let names = self.names.lock();
        names.get(name).is_some_and(|&until| now < until)
    }

    pub(crate) fn insert(&self, name: VipName, now: Instant) {
        let mut names = self.names.lock();
        if names.len() >= MAX_ENTRIES {
            names.retain(|_, &mut until| now < until);
        }
        if names.len() < MAX_ENTRIES {
            names.insert(name, now + self.ttl);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_expire_and_are_bounded() {
        let absent = NegativeCache::new(Duration::from_secs(5));
        let now = Instant::now();
        let name = |n: usize| format!("s{n}.shop").parse::<VipName>().unwrap();
        for n in 0..MAX_ENTRIES + 10 {
            absent.insert(name(n), now);
        }
        assert!(absent.contains(&name(0), now) && !absent.contains(&name(MAX_ENTRIES), now));
        let later = now + Duration::from_secs(5);
        assert!(!absent.contains(&name(0), later));
        absent.insert(name(MAX_ENTRIES), later);
        assert!(absent.contains(&name(MAX_ENTRIES), later));
        assert_eq!(absent.names.lock().len(), 1);
    }
}
