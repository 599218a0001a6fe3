//! The order in which services last changed, so that a watch finds those to read again.

use causeway_model::ServiceName;
use std::collections::{BTreeMap, HashMap};

/// When a link goes stale all its services change, up to 10,000 by default.
const MAX_SERVICES: usize = 32_768;

/// Numbers the changes from 1, and keeps only the last one of each service.
#[derive(Debug, Default)]
pub(super) struct ServiceChangeLog {
    names: BTreeMap<u64, ServiceName>,
    numbers: HashMap<ServiceName, u64>,
    latest: u64,
    /// The number of the newest change that was dropped for lack of room.
    evicted: u64,
}

impl ServiceChangeLog {
    pub(super) fn record(&mut self, name: &ServiceName) {
        self.latest += 1;
        self.names.insert(self.latest, name.clone());
        if let Some(previous) = self.numbers.insert(name.clone(), self.latest) {
            self.names.remove(&previous);
        }
        if self.names.len() > MAX_SERVICES
            && let Some((number, oldest)) = self.names.pop_first()
        {
            self.numbers.remove(&oldest);
            self.evicted = number;
        }
    }

    pub(super) fn latest(&self) -> u64 {
        self.latest
    }

    /// The services that changed after the change `seen`. `None` if one of them was evicted, or
    /// `seen` is in the future.
    pub(super) fn since(&self, seen: u64) -> Option<impl Iterator<Item = &ServiceName>> {
        let is_known = (self.evicted..=self.latest).contains(&seen);
        is_known.then(|| self.names.range(seen + 1..).map(|(_, name)| name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(number: usize) -> ServiceName {
        format!("service-{number}.shop").parse().unwrap()
    }

    fn since(log: &ServiceChangeLog, seen: u64) -> Option<Vec<ServiceName>> {
        log.since(seen).map(|names| names.cloned().collect())
    }

    #[test]
    fn a_service_that_keeps_changing_takes_one_entry() {
        let mut log = ServiceChangeLog::default();
        log.record(&name(0));
        log.record(&name(1));
        let seen = log.latest();
        (0..2 * MAX_SERVICES).for_each(|_| log.record(&name(0)));
        assert_eq!(since(&log, 0), Some(vec![name(1), name(0)]));
        assert_eq!(since(&log, seen), Some(vec![name(0)]));
    }

    #[test]
    fn the_oldest_services_are_evicted() {
        let mut log = ServiceChangeLog::default();
        (0..MAX_SERVICES + 3).for_each(|number| log.record(&name(number)));
        let latest = log.latest();
        assert_eq!(since(&log, latest - 1), Some(vec![name(MAX_SERVICES + 2)]));
        assert_eq!(since(&log, latest), Some(Vec::new()));
        assert_eq!([2, latest + 1, u64::MAX].map(|seen| since(&log, seen)), [None, None, None]);
        assert_eq!(since(&log, 3).unwrap().len(), MAX_SERVICES);
        assert_eq!(log.numbers.len(), MAX_SERVICES);
    }
}
